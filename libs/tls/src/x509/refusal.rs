//! Reasons why a certificate is refused, in the words of Go. Operators of etcd search logs for them.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::values::Malformed;

/// Why a certificate is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// It cannot be decoded.
    #[error("{0}")]
    Malformed(#[from] Malformed),
    /// No trusted authority has signed it.
    #[error("certificate signed by unknown authority{}", possibly(.unfit))]
    UnknownAuthority {
        /// An authority with the right name, and why that one does not count.
        unfit: Option<(String, Box<Refusal>)>,
    },
    /// Its time is over.
    #[error("certificate has expired or is not yet valid: current time {} is after {}", text(*.now), text(*.end))]
    Expired {
        /// The current time.
        now: OffsetDateTime,
        /// The end of its validity.
        end: OffsetDateTime,
    },
    /// Its time has not begun.
    #[error("certificate has expired or is not yet valid: current time {} is before {}", text(*.now), text(*.begin))]
    NotYetValid {
        /// The current time.
        now: OffsetDateTime,
        /// The begin of its validity.
        begin: OffsetDateTime,
    },
    /// It, or an authority, is for other purposes.
    #[error("certificate specifies an incompatible key usage")]
    WrongUsage,
    /// It is for other hosts.
    #[error("{}", for_hosts(.has, .host))]
    WrongHost {
        /// Names or addresses that it has.
        has: Vec<String>,
        /// The host that was dialled.
        host: String,
    },
    /// It has a critical extension that is not understood.
    #[error("unhandled critical extension")]
    UnknownExtension,
    /// Its key has an unknown type.
    #[error("unsupported public key")]
    UnsupportedKey,
    /// A certificate was signed by one without that right.
    #[error("invalid signature: parent certificate cannot sign this kind of certificate")]
    NoAuthority,
    /// A signature does not fit its authority's key, or has a weak digest such as SHA-1.
    #[error("invalid or unsupported signature")]
    WrongSignature,
    /// An authority may have fewer authorities below it.
    #[error("too many intermediates for path length constraint")]
    TooManyIntermediates,
    /// An authority is not responsible for a name.
    #[error("a root or intermediate certificate is not authorized to sign for this name: {}", .0.escape_debug())]
    ForeignName(String),
    /// The policies of its authorities do not allow it.
    #[error("no valid chains built: 1 candidate chains with invalid policies")]
    WrongPolicy,
    /// The certificates allow too many chains.
    #[error("signature check attempts limit reached while verifying certificate chain")]
    TooManyChains,
}

fn possibly(unfit: &Option<(String, Box<Refusal>)>) -> String {
    let Some((name, reason)) = unfit else { return String::new() };
    format!(
        " (possibly because of \"x509: {reason}\" while trying to verify candidate authority certificate {name:?})"
    )
}

fn text(time: OffsetDateTime) -> String {
    time.format(&Rfc3339).unwrap_or_default()
}

/// Says which names a certificate has instead of the one that is wanted.
pub(crate) fn for_hosts(has: &[String], wanted: &str) -> String {
    if has.is_empty() {
        return format!("certificate is not valid for any names, but wanted to match {wanted}");
    }
    format!("certificate is valid for {}, not {wanted}", has.join(", ").escape_debug())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_a_certificate_add_no_line_to_a_message() {
        let name = || "a\nb".to_owned();
        for refusal in
            [Refusal::ForeignName(name()), Refusal::WrongHost { has: vec![name()], host: "c".to_owned() }]
        {
            assert!(refusal.to_string().contains(r"a\nb"), "{refusal}");
        }
    }
}
