//! Chooses where a sick member reads a list or a serializable range. The link to its substitute may be narrow or cut.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body::Body as _;
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use prost::Message as _;
use stanchion_api::etcdserverpb::RangeRequest;
use stanchion_sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::body::Body;

use crate::calls::codec::announced;
use crate::calls::tunnel::STREAM_WINDOW;
use crate::{HttpRequest, HttpResponse};

/// Bytes of a response that show the speed of the link. They fit into each window.
const SAMPLE: usize = STREAM_WINDOW.0;
/// Largest response as a multiple of that. A rate limiter passes a short burst, so the sample can be wrong.
const SAMPLES_MAX: usize = 32;
/// Time limits for which lists stay local after a slow one. Each attempt puts up to a window on the link.
const PAUSE: u32 = 30;

/// A request with which this member can answer a range in place of its substitute.
pub(crate) enum LocalRead {
    /// A list at a slow member. It is linearizable, so it has the forwarded writes.
    List(HttpRequest),
    /// A serializable read. It may lack them, so it is only for a substitute that does not answer.
    Stale(HttpRequest),
}

/// Returns the local form of a range, if it has one.
pub(crate) fn local_read(
    request: &HttpRequest,
    range: &RangeRequest,
    is_only_slow: bool,
) -> Option<LocalRead> {
    if range.serializable {
        return (range.revision == 0).then(|| LocalRead::Stale(with_range(request, range)));
    }
    let is_list = !range.range_end.is_empty() && range.limit != 1 && !range.count_only;
    (is_only_slow && is_list).then(|| LocalRead::List(with_range(request, range)))
}

fn with_range(request: &HttpRequest, range: &RangeRequest) -> HttpRequest {
    let range = range.encode_to_vec();
    let framed = [&[0][..], &(range.len() as u32).to_be_bytes(), &range].concat();
    let mut local = HttpRequest::new(Body::new(Full::new(Bytes::from(framed))));
    local.headers_mut().clone_from(request.headers());
    local
}

/// The link to the substitute, with the time until which it counts as too slow for lists.
#[derive(Debug, Default)]
pub(crate) struct Link(Mutex<Option<Instant>>);

impl Link {
    /// Returns the response of `call` if it begins within `limit`, and its speed promises the rest within the same time.
    pub(crate) async fn try_read(
        &self,
        limit: Duration,
        call: impl Future<Output = Option<HttpResponse>>,
    ) -> Option<HttpResponse> {
        if self.0.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        // A substitute that restarts or pauses says nothing about the link.
        let response = timeout(limit, call).await.ok()??;
        let response = timeout(limit, sample(response, limit)).await.ok().flatten();
        if response.is_none() {
            *self.0.lock() = Some(Instant::now() + limit * PAUSE);
        }
        // The size of one response says nothing about the link.
        response.filter(|(_, len)| *len <= SAMPLE * SAMPLES_MAX).map(|(response, _)| response)
    }
}

/// Reads the beginning of a response. Returns the whole one and its size, unless it would take longer than `limit`.
async fn sample(mut response: HttpResponse, limit: Duration) -> Option<(HttpResponse, usize)> {
    if response.body().is_end_stream() {
        return Some((response, 0));
    }
    let first = response.frame().await?.ok()?;
    let (mut read, len) = first.data_ref().map_or((0, 0), |data| (data.len(), announced(data).unwrap_or(0)));
    let (mut frames, began) = (vec![Ok(first)], Instant::now());
    while read < len.min(SAMPLE) {
        let frame = response.frame().await?.ok()?;
        read += frame.data_ref()?.len();
        frames.push(Ok(frame));
    }
    let is_fast = began.elapsed().mul_f64(len.min(SAMPLE * SAMPLES_MAX) as f64 / read.max(1) as f64) <= limit;
    let whole =
        response.map(|rest| Body::new(StreamBody::new(stream::iter(frames).chain(BodyStream::new(rest)))));
    is_fast.then_some((whole, len))
}

#[cfg(test)]
mod tests {
    use http_body::Frame;
    use tonic::Status;

    use super::*;

    #[tokio::test]
    async fn lists_stay_local_after_a_slow_one_but_not_after_a_large_or_unanswered_one() {
        let link = Link::default();
        let list = async |announced: u32| {
            let data = Bytes::from([&[0][..], &announced.to_be_bytes(), &[0; (16 << 10) - 5]].concat());
            let frames = stream::repeat(data).take(32).then(async |data| {
                tokio::time::sleep(Duration::from_millis(1)).await;
                Ok::<_, Status>(Frame::data(data))
            });
            let call = async { Some(HttpResponse::new(Body::new(StreamBody::new(frames)))) };
            Some(
                link.try_read(Duration::from_secs(60), call).await?.collect().await.unwrap().to_bytes().len(),
            )
        };
        assert_eq!(
            [list(128 << 10).await, list(u32::MAX).await, list(1).await],
            [Some(512 << 10), None, Some(512 << 10)]
        );
        assert!(link.try_read(Duration::from_secs(60), async { None }).await.is_none());
        assert!(list(1).await.is_some());
        let silent = Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Status>>()));
        let call = async { Some(HttpResponse::new(silent)) };
        assert!(link.try_read(Duration::from_secs(1), call).await.is_none());
        assert_eq!(list(1).await, None);
    }

    #[tokio::test]
    async fn only_a_linearizable_list_may_wait_for_the_disk() {
        const LIST: &[u8] = b"\0\0\0\0\x06\x0a\x01k\x12\x01l";
        let local = async |bytes: &'static [u8]| {
            let mut request = HttpRequest::new(Body::new(Full::new(Bytes::from(bytes))));
            let range = crate::forward::peek_range(request.body_mut()).await?;
            local_read(&request, &range, true)
        };
        let Some(LocalRead::List(list)) = local(LIST).await else { panic!("no list") };
        assert_eq!(list.collect().await.unwrap().to_bytes(), LIST);
        assert!(matches!(local(b"\0\0\0\0\x08\x0a\x01k\x12\x01l\x38\x01").await, Some(LocalRead::Stale(_))));
        assert!(matches!(local(b"\0\0\0\0\x05\x0a\x01k\x38\x01").await, Some(LocalRead::Stale(_))));
        assert!(
            local(b"\0\0\0\0\x07\x0a\x01k\x20\x05\x38\x01").await.is_none(),
            "this member may lack the revision"
        );
        assert!(local(b"\0\0\0\0\x03\x0a\x01k").await.is_none(), "one key");
        assert!(local(b"\0\0\0\0\x08\x0a\x01k\x12\x01l").await.is_none(), "a part");
    }
}
