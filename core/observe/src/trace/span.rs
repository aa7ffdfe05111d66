//! A span in progress, and its record after its end.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use stanchion_sync::Mutex;

use super::{Parent, Tracer};

/// Longer texts are cut, so that keys do not decide the memory of the queue.
const TEXT_BYTES_MAX: usize = 1024;

tokio::task_local! {
    static CURRENT: Span;
}

/// Returns the span within which the caller runs; see [`Span::around`].
#[must_use]
pub fn current() -> Option<Span> {
    CURRENT.try_with(Span::clone).ok()
}

/// Value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A text.
    Text(String),
    /// A number.
    Int(i64),
    /// A boolean.
    Bool(bool),
}

impl Value {
    /// Converts bytes such as a key. OTLP requires UTF-8, so other bytes are replaced.
    pub fn text(bytes: impl AsRef<[u8]>) -> Value {
        let bytes = bytes.as_ref();
        Value::Text(String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned())
    }
}

/// The data of a span.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Name of the operation.
    pub name: &'static str,
    /// Id of this span.
    pub id: u64,
    /// Its trace and the span above it.
    pub parent: Parent,
    /// Whether the span is a whole call of a client, not a part of one.
    pub is_call: bool,
    /// Begin, as the time since 1970.
    pub began: Duration,
    /// End, as the time since 1970.
    pub ended: Duration,
    /// Attributes with unique names.
    pub attributes: Vec<(&'static str, Value)>,
    /// Names of events with their times since 1970.
    pub events: Vec<(&'static str, Duration)>,
    /// Message if the operation has failed.
    pub error: Option<String>,
}

/// A span in progress. It ends when its last clone is dropped.
#[derive(Clone)]
pub struct Span(Arc<Open>);

struct Open {
    tracer: Tracer,
    clock: Clock,
    record: Mutex<Record>,
}

/// One reading of both clocks. All spans of a call use the same one, so that their times are in order.
#[derive(Clone, Copy)]
struct Clock {
    instant: Instant,
    since_1970: Duration,
}

impl Clock {
    fn at(self, instant: Instant) -> Duration {
        self.since_1970 + instant.saturating_duration_since(self.instant)
    }
}

impl Span {
    /// Begins the span of a call.
    pub(super) fn of_call(tracer: Tracer, name: &'static str, parent: Parent) -> Span {
        let clock = Clock {
            instant: Instant::now(),
            since_1970: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        };
        let record = Record {
            name,
            id: tracer.id(),
            parent,
            is_call: true,
            began: clock.since_1970,
            ..Record::default()
        };
        Span(Arc::new(Open { tracer, clock, record: Mutex::new(record) }))
    }

    /// Begins a part of this span.
    #[must_use]
    pub fn child(&self, name: &'static str, attributes: Vec<(&'static str, Value)>) -> Span {
        let record = Record { attributes, ..self.part(name, Instant::now()) };
        Span(Arc::new(Open {
            tracer: self.0.tracer.clone(),
            clock: self.0.clock,
            record: Mutex::new(record),
        }))
    }

    /// Records a part of this span that has ended.
    pub fn past_child(&self, name: &'static str, began: Instant, ended: Instant) {
        self.0.tracer.queue(Record { ended: self.0.clock.at(ended), ..self.part(name, began) });
    }

    fn part(&self, name: &'static str, began: Instant) -> Record {
        let own = self.0.record.lock();
        let parent = Parent { span_id: own.id, ..own.parent.clone() };
        Record { name, id: self.0.tracer.id(), parent, began: self.0.clock.at(began), ..Record::default() }
    }

    /// Sets or replaces an attribute.
    pub fn set(&self, name: &'static str, value: Value) {
        let attributes = &mut self.0.record.lock().attributes;
        attributes.retain(|(known, _)| *known != name);
        attributes.push((name, value));
    }

    /// Records that something happens now. Only the first events are kept, because a lock may repeat its requests.
    pub fn event(&self, name: &'static str) {
        const EVENTS_MAX: usize = 16;
        let events = &mut self.0.record.lock().events;
        if events.len() < EVENTS_MAX {
            events.push((name, self.0.clock.at(Instant::now())));
        }
    }

    /// Marks the operation as failed.
    pub fn fail(&self, message: &str) {
        self.0.record.lock().error = Some(message[..message.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
    }

    /// Makes this the [`current`] span while `future` is polled.
    pub fn around<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Span").field(&self.0.record.lock().name).finish()
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let record = std::mem::take(&mut *self.record.lock());
        self.tracer.queue(Record { ended: self.clock.at(Instant::now()), ..record });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn parts_belong_to_their_call_and_end_within_it() {
        let (tracer, mut queue) = Tracer::new(0);
        let parent = Parent { trace_id: 7, span_id: 8, is_sampled: true, state: "a=b".to_owned() };
        let call = tracer.begin("call", Some(parent.clone())).unwrap();
        let key = [b"\xff".as_slice(), &[b'k'; 5000]].concat();
        call.around(async { drop(current().unwrap().child("put", vec![("key", Value::text(key))])) }).await;
        assert!(current().is_none());
        let (put, call) = (queue.try_recv().unwrap(), queue.try_recv().unwrap());
        assert_eq!((&call.parent, call.is_call), (&parent, true));
        assert_eq!((put.parent, put.is_call), (Parent { span_id: call.id, ..parent }, false));
        assert!([call.began, put.began, put.ended, call.ended].is_sorted());
        assert_eq!(put.attributes, [("key", Value::Text(format!("\u{fffd}{}", "k".repeat(1023))))]);
    }
}
