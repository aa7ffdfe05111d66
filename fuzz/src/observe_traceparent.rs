//! Fuzzes the headers `traceparent` and `tracestate`, which the input has on two lines. An accepted header has the ids of
//! the parent at their places.

use stanchion_observe::trace::Parent;

pub(crate) fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (header, state) = text.split_once('\n').unwrap_or((&text, ""));
    let Some(parent) = Parent::parse(header, state) else { return };
    assert!(parent.trace_id != 0 && parent.span_id != 0, "{header}");
    assert_eq!(header[2..53], format!("-{:032x}-{:016x}-", parent.trace_id, parent.span_id));
    assert!(parent.state.is_empty() || parent.state == state);
}
