//! Additional HTTP services on the client port.

use std::future::Future;
use std::pin::Pin;

use http::Uri;

use crate::http::entrance::Entrance;
use crate::{HttpRequest, HttpResponse};

/// The future response of a service.
pub type HttpAnswer = Pin<Box<dyn Future<Output = HttpResponse> + Send>>;

/// An HTTP service of another crate on the client port. The rules for hosts and origins apply to it.
pub trait HttpService: Send + Sync + 'static {
    /// Whether this service answers requests for `path`, in which escapes such as `%2F` are not decoded.
    fn serves(&self, path: &str) -> bool;

    /// Returns the path of the client port that serves this request instead of [`answer`](Self::answer), for example
    /// a call of the JSON API. `None` if this service answers itself.
    fn forwards(&self, _request: &HttpRequest) -> Option<Uri> {
        None
    }

    /// Whether the service also answers on listeners for metrics.
    fn serves_metrics(&self) -> bool {
        false
    }

    /// Answers a request. One that reads or changes data must be [admitted](Entrance::admit) first.
    fn answer(&self, request: HttpRequest, entrance: Entrance) -> HttpAnswer;

    /// Prefix of keys that only this service may write.
    fn reserved(&self) -> Option<&'static [u8]> {
        None
    }

    /// Exclusive end of the keys that follow the [reserved](Self::reserved) ones and depend on them. A deletion of the
    /// reserved keys must reach it. Empty if there are no such keys.
    fn described_end(&self) -> &'static [u8] {
        b""
    }

    /// Ends responses that wait for events, because the member stops.
    fn end_streams(&self) {}
}
