#![doc = include_str!("../README.md")]
//!
//! The crate contains only the macro and the switch. The crates that use it declare the faults and the tests.

/// Declares the deliberate faults of a crate, each with a description. Use it in a separate module.
///
/// The macro generates the enum `Mutant`, with `Mutant::ALL` in the order of declaration, and `active(mutant)` for the
/// code with the fault. If the calling crate has the feature `mutants` enabled, it also generates
/// `set(Option<Mutant>)` for tests.
#[macro_export]
macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate fault: one wrong comparison, order or omission.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(unreachable_pub, reason = "public only with the feature")]
        pub enum Mutant { $($(#[doc = $doc])+ $name,)+ }

        #[allow(unreachable_pub, reason = "public only with the feature")]
        impl Mutant {
            /// All faults in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];
        }

        #[cfg(feature = "mutants")]
        ::std::thread_local! {
            static ACTIVE: ::std::cell::Cell<Option<Mutant>> = const { ::std::cell::Cell::new(None) };
        }

        /// Enables `mutant` for this thread, or disables all faults.
        #[cfg(feature = "mutants")]
        pub fn set(mutant: Option<Mutant>) {
            ACTIVE.set(mutant);
        }

        /// Whether `mutant` is enabled for this thread.
        #[cfg(feature = "mutants")]
        #[inline]
        pub(crate) fn active(mutant: Mutant) -> bool {
            ACTIVE.get() == Some(mutant)
        }

        /// Whether `mutant` is enabled. Always false without the feature.
        #[cfg(not(feature = "mutants"))]
        #[inline(always)]
        pub(crate) const fn active(_: Mutant) -> bool {
            false
        }
    };
}

#[cfg(test)]
mod tests {
    mod mutant {
        crate::mutants! {
            /// One.
            One,
            /// Two.
            Two,
        }
    }
    use mutant::{Mutant, active};

    #[test]
    fn every_mistake_is_off_at_first() {
        assert_eq!(Mutant::ALL, [Mutant::One, Mutant::Two]);
        assert!(Mutant::ALL.iter().all(|&mistake| !active(mistake)));
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn one_at_a_time_is_on_and_only_in_its_thread() {
        mutant::set(Some(Mutant::Two));
        assert!(!active(Mutant::One) && active(Mutant::Two));
        assert!(std::thread::spawn(|| !active(Mutant::Two)).join().unwrap());
        mutant::set(None);
        assert!(!active(Mutant::Two));
    }
}
