//! Creates and registers metric families.

use std::cell::RefCell;

use prometheus::core::Collector;
use prometheus::proto::MetricType;
use prometheus::{
    GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, Result,
};

/// Defines a group of metric families and their registration. The comment of a field is also its help text.
macro_rules! families {
    ($($(#[$about:meta])* $group:ident {
        $(#[doc = $help:literal] $field:ident: $kind:ident($name:literal $(, $more:expr)*);)*
    })*) => {
        $(
            $(#[$about])*
            #[derive(Debug)]
            pub struct $group {
                $(
                    #[doc = concat!($help, ": `", $name, "`.")]
                    pub $field: $crate::metrics::registrar::family!($kind),
                )*
            }

            impl $group {
                pub(super) fn register(
                    r: &$crate::metrics::registrar::Registrar<'_>,
                ) -> prometheus::Result<Self> {
                    Ok(Self { $($field: r.$kind($name, $help.trim_start() $(, $more)*)?,)* })
                }
            }
        )*
    };
}

/// Type of a family that a method of [`Registrar`] returns.
macro_rules! family {
    (counter) => {
        prometheus::IntCounter
    };
    (counters) => {
        prometheus::IntCounterVec
    };
    (gauge) => {
        prometheus::IntGauge
    };
    (float_gauges) => {
        prometheus::GaugeVec
    };
    (gauges) => {
        prometheus::IntGaugeVec
    };
    (histogram) => {
        prometheus::Histogram
    };
    (histograms) => {
        prometheus::HistogramVec
    };
}

pub(super) use {families, family};

/// Description of a metric family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Family {
    /// Name.
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// Names of the labels.
    pub labels: Vec<String>,
    /// Help text.
    pub help: String,
}

/// Registry with a list of the registered families.
pub(super) struct Registrar<'a> {
    registry: &'a Registry,
    families: RefCell<Vec<Family>>,
}

impl<'a> Registrar<'a> {
    pub(super) fn new(registry: &'a Registry) -> Self {
        Self { registry, families: RefCell::default() }
    }

    /// Returns the registered families, ordered by name.
    pub(super) fn families(self) -> Vec<Family> {
        let mut families = self.families.into_inner();
        families.sort();
        families
    }

    /// Registers a collector that provides its own families.
    pub(super) fn collector(&self, collector: impl Collector + 'static) -> Result<()> {
        let described = collector.collect().into_iter().map(|family| Family {
            name: family.name().to_owned(),
            kind: if family.get_field_type() == MetricType::COUNTER { "counter" } else { "gauge" },
            labels: Vec::new(),
            help: family.help().to_owned(),
        });
        self.families.borrow_mut().extend(described);
        self.registry.register(Box::new(collector))
    }

    fn register<C: Collector + Clone + 'static>(&self, kind: &'static str, family: C) -> Result<C> {
        let described = family.desc().into_iter().map(|desc| Family {
            name: desc.fq_name.clone(),
            kind,
            labels: desc.variable_labels.clone(),
            help: desc.help.clone(),
        });
        self.families.borrow_mut().extend(described);
        self.registry.register(Box::new(family.clone()))?;
        Ok(family)
    }

    pub(super) fn counter(&self, name: &str, help: &str) -> Result<IntCounter> {
        self.register("counter", IntCounter::new(name, help)?)
    }

    pub(super) fn counters(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
        self.register("counter", IntCounterVec::new(Opts::new(name, help), labels)?)
    }

    pub(super) fn gauge(&self, name: &str, help: &str) -> Result<IntGauge> {
        self.register("gauge", IntGauge::new(name, help)?)
    }

    pub(super) fn float_gauges(&self, name: &str, help: &str, labels: &[&str]) -> Result<GaugeVec> {
        self.register("gauge", GaugeVec::new(Opts::new(name, help), labels)?)
    }

    pub(super) fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec> {
        self.register("gauge", IntGaugeVec::new(Opts::new(name, help), labels)?)
    }

    pub(super) fn histogram(&self, name: &str, help: &str, buckets: Vec<f64>) -> Result<Histogram> {
        self.register("histogram", Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets))?)
    }

    pub(super) fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        buckets: Vec<f64>,
    ) -> Result<HistogramVec> {
        self.register(
            "histogram",
            HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels)?,
        )
    }
}
