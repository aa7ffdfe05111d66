//! Checks of the load that clients cause, and of the limits file.

use super::finding::{Finding, Severity};
use crate::flows::{Flows, OTHERS, Row};
use crate::text::size;

/// Part of the load from which a client dominates.
const SHARE_MAX: f64 = 0.6;
/// Cost per second from which a load is heavy without a wait: about 30,000 small requests, or 250 MB. Small reads have no queue.
const HEAVY_COST: f64 = 250e6;
/// Part of its limit from which a prefix is reported.
const SIZE_SHARE_MAX: f64 = 0.9;

pub(super) fn check(flows: &Flows) -> Vec<Finding> {
    let mut findings = Vec::from_iter(dominant(flows));
    let limits = |severity, subject: &str, fact: String, remedy| {
        Finding::new(severity, "limits", subject, fact, remedy)
    };
    for (member, error) in &flows.limits_errors {
        let fact = format!("its limits file is not in force, and the previous limits remain: {error}");
        findings.push(limits(
            Severity::Warning,
            member,
            fact,
            "correct the file; the member reads it each second",
        ));
    }
    let severity = if flows.only_counts { Severity::Note } else { Severity::Warning };
    let raise = "raise the limit in the file of --limits-file, or reduce the client's load";
    for row in flows.clients.iter().filter(|row| row.limited_per_second > 0.0) {
        let effect = if flows.only_counts { "would be delayed or refused" } else { "are delayed or refused" };
        let fact = format!("{:.1} requests per second {effect} by the limits file", row.limited_per_second);
        findings.push(limits(severity, &row.client, fact, raise));
    }
    for full in flows.sizes.iter().filter(|one| one.bytes as f64 >= SIZE_SHARE_MAX * one.limit_bytes as f64) {
        let fact = format!("the prefix has {} of its limit of {}", size(full.bytes), size(full.limit_bytes));
        findings.push(limits(
            severity,
            &full.prefix,
            fact,
            "delete keys, or raise its size in the file of --limits-file",
        ));
    }
    findings
}

/// Reports a client with most of a heavy load. The only client of a quiet cluster is normal.
fn dominant(flows: &Flows) -> Option<Finding> {
    let client = flows.clients.first().filter(|row| row.share >= SHARE_MAX && row.client != OTHERS)?;
    // Waits for a rate are intended.
    let is_saturated = client.waited_seconds_per_second >= 1.0 && client.limited_per_second == 0.0;
    if flows.is_partial || !is_saturated && client.cost_per_second < HEAVY_COST {
        return None;
    }
    let Row { prefix, .. } = flows.flows.iter().find(|row| row.client == client.client)?;
    let place = match prefix.as_deref() {
        _ if client.logins_per_second >= client.requests_per_second / 2.0 => ", mostly by logins".to_owned(),
        Some(prefix) if prefix.ends_with('/') => format!(", mostly in {prefix}"),
        _ => String::new(),
    };
    let waits = if is_saturated { "; its requests wait in a queue" } else { "" };
    Some(Finding::new(
        if is_saturated { Severity::Warning } else { Severity::Note },
        "heavy-client",
        &client.client,
        format!(
            "the client causes {:.0} % of the load{place}: {:.0} requests and {} per second{waits}",
            100.0 * client.share,
            client.requests_per_second,
            size((client.received_bytes_per_second + client.sent_bytes_per_second) as u64),
        ),
        "see its prefixes with stanchion ctl top; --limits-file can give it a rate (docs/clients.md)",
    ))
}

#[cfg(test)]
mod tests {
    use stanchion_member::flows::{FlowReport, PrefixSize, Usage};

    use super::*;
    use crate::flows::report;

    fn facts(report: FlowReport) -> Vec<String> {
        let findings = check(&Flows::of([("m1".to_owned(), Ok(Some(report)))]));
        let manual = include_str!("../../../../docs/troubleshooting.md");
        assert!(findings.iter().all(|finding| manual.contains(&format!("| `{}` |", finding.check))));
        findings.iter().map(|one| format!("{:?} {}: {}", one.severity, one.subject, one.fact)).collect()
    }

    #[test]
    fn only_a_client_with_most_of_a_heavy_load_is_named() {
        let quiet = ("kube", Some("/registry/pods/"), Usage { requests: 1000, ..Usage::default() });
        let lists = Usage {
            requests: 100,
            sent_bytes: 3_000_000_000,
            waited_micros: 600_000_000,
            ..Usage::default()
        };
        assert_eq!(facts(report(&[quiet])), [""; 0]);
        assert_eq!(facts(report(&[("a", Some("/big/"), lists), ("b", Some("/big/"), lists)])), [""; 0]);
        let heavy = report(&[quiet, ("batch", Some("/big/"), lists)]);
        assert_eq!(facts(FlowReport { is_partial: true, ..heavy.clone() }), [""; 0]);
        assert_eq!(
            facts(heavy),
            [
                "Warning batch: the client causes 100 % of the load, mostly in /big/: 10 requests and 300 MB per second; \
              its requests wait in a queue"
            ]
        );
    }

    #[test]
    fn a_load_without_waits_is_heavy_only_at_a_high_rate() {
        let burst = Usage { requests: 11_000, received_bytes: 130_000_000, ..Usage::default() };
        assert_eq!(facts(FlowReport { millis: 1, ..report(&[("a", Some("/a/"), burst)]) }), [""; 0]);
        assert_eq!(
            facts(report(&[("a", Some("/a/"), Usage { requests: 400_000, ..Usage::default() })])),
            ["Note a: the client causes 100 % of the load, mostly in /a/: 40000 requests and 0 B per second"]
        );
    }

    #[test]
    fn limits_that_apply_or_fail_are_reported() {
        let size = |prefix: &str, bytes| PrefixSize { prefix: prefix.to_owned(), bytes, limit: 1000 };
        let limited = FlowReport {
            sizes: vec![size("/a/", 950), size("/b/", 100)],
            only_counts: true,
            limits_error: "line 2".to_owned(),
            ..report(&[("batch", Some("/a/"), Usage { requests: 50, limited: 25, ..Usage::default() })])
        };
        assert_eq!(
            facts(limited),
            [
                "Warning m1: its limits file is not in force, and the previous limits remain: line 2",
                "Note batch: 2.5 requests per second would be delayed or refused by the limits file",
                "Note /a/: the prefix has 950 B of its limit of 1.0 kB",
            ]
        );
    }
}
