//! Transfer of a database to a damaged member: `GET /members/database/<id>`. etcd has no such request.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Response, header};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use tokio::time::timeout;

use crate::client::{Body, Connection, timed_out, with_cause};

/// Beginning of the path. The id of the damaged member follows as a decimal number.
pub(crate) const PATH: &str = "/members/database/";
/// The path at which a member announces its repair, before its decimal id.
pub(crate) const REPAIRING: &str = "/members/repairing/";

/// Polls the next piece of a database; `None` after the last one.
pub type NextPiece = Box<dyn FnMut(&mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> + Send>;

/// A database to send.
pub struct Donation {
    /// Size in bytes.
    pub size: u64,
    /// The source of its bytes. An error breaks the transfer off.
    pub next: NextPiece,
}

impl fmt::Debug for Donation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Donation").field("size", &self.size).finish_non_exhaustive()
    }
}

impl Donation {
    pub(crate) fn into_response(self) -> Response<Body> {
        let size = self.size.into();
        let mut response = Response::new(self.boxed_unsync());
        response.headers_mut().insert(header::CONTENT_LENGTH, size);
        response
    }
}

impl hyper::body::Body for Donation {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        (self.next)(context).map_ok(Frame::data)
    }
}

/// Reason why a member sends no database.
#[derive(Debug, thiserror::Error)]
pub enum DonationError {
    /// Status 404, as from etcd.
    #[error("not supported")]
    Unsupported,
    /// Status 429.
    #[error("another member is being repaired")]
    Busy,
    /// Status 503.
    #[error("{0}")]
    Other(String),
}

/// A database that arrives.
#[derive(Debug)]
pub struct Download {
    pub(crate) size: u64,
    pub(crate) body: Incoming,
    /// Maximum wait for a piece.
    pub(crate) limit: Duration,
    pub(crate) _connection: Connection,
}

impl Download {
    /// Size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the next piece; `None` after the last one.
    ///
    /// # Errors
    /// The sender is silent, or has broken the transfer off.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let frame = timeout(self.limit, self.body.frame()).await.map_err(|_| timed_out(PATH))?;
        Ok(frame.transpose().map_err(with_cause)?.map(|frame| frame.into_data().unwrap_or_default()))
    }
}
