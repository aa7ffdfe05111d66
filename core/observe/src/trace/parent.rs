//! The headers `traceparent` and `tracestate` of W3C Trace Context.

/// Longest `tracestate` that the standard requires to be passed on.
const STATE_BYTES_MAX: usize = 512;

/// The span to which a new span belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parent {
    /// Id of the trace.
    pub trace_id: u128,
    /// Id of the span; 0 if the new span begins the trace.
    pub span_id: u64,
    /// Whether the trace is recorded.
    pub is_sampled: bool,
    /// Data of tracing systems, which is passed on unread.
    pub state: String,
}

impl Parent {
    /// Parses the values of both headers. Returns `None` if `traceparent` is invalid.
    #[must_use]
    pub fn parse(traceparent: &str, tracestate: &str) -> Option<Parent> {
        let mut parts = traceparent.split('-');
        let mut hex = |digits: usize| {
            let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let part = parts.next().filter(|part| part.len() == digits && part.bytes().all(is_digit))?;
            u128::from_str_radix(part, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        // Later versions may have more parts.
        let is_valid = version != 0xff && (version != 0 || parts.next().is_none());
        let state = if tracestate.len() <= STATE_BYTES_MAX { tracestate } else { "" };
        (is_valid && trace_id != 0 && span_id != 0).then(|| Parent {
            trace_id,
            span_id: span_id as u64,
            is_sampled: flags & 1 == 1,
            state: state.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_headers_name_a_parent() {
        let (trace, span) = (format!("{:032x}", 0xab), format!("{:016x}", 0xcd));
        let parent = Parent { trace_id: 0xab, span_id: 0xcd, is_sampled: true, state: "a=b".to_owned() };
        for valid in [format!("00-{trace}-{span}-01"), format!("07-{trace}-{span}-03-more")] {
            assert_eq!(Parent::parse(&valid, "a=b").as_ref(), Some(&parent), "{valid}");
        }
        let unsampled = Parent::parse(&format!("00-{trace}-{span}-02"), &"x".repeat(513)).unwrap();
        assert_eq!((unsampled.is_sampled, unsampled.state.as_str()), (false, ""));
        for invalid in [
            String::new(),
            format!("00-{trace}-{span}"),
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{trace}-{span}-+1"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{:032x}-{span}-01", 0),
            format!("00-{trace}-{:016x}-01", 0),
        ] {
            assert_eq!(Parent::parse(&invalid, ""), None, "{invalid}");
        }
    }
}
