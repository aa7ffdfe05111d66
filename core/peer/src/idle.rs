//! Single requests, and the pool of idle connections for them.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Method};
use stanchion_sync::Mutex;

use crate::client::{Connection, Whole, full, read_whole};

/// Longest idle time of a reusable connection. It outlasts the pause between two requests for versions (4 seconds). The
/// other side closes the connection after 5 seconds.
const IDLE_LIMIT: Duration = Duration::from_millis(4500);
/// Maximum number of idle connections per URL, as in etcd. A leader that runs etcd needs one for each concurrent renewal.
const KEPT_MAX: usize = 1024;

/// A request without its connection.
pub(crate) struct Question<'a> {
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// Maximum size of the response in bytes.
    pub(crate) answer_limit: usize,
    pub(crate) reuse: Reuse,
}

/// Use of an idle connection. The other side may close it before or after it has handled the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// The request takes a new connection.
    Never,
    /// The request fails with the idle connection.
    OrFail,
    /// The request is repeated on a new connection, so it may arrive twice.
    OrRepeat,
}

impl Question<'_> {
    async fn ask_on(&self, connection: &mut Connection) -> io::Result<Whole> {
        let (headers, body) = (self.headers.clone(), full(self.body.clone()));
        let response = connection.send(self.method.clone(), self.path, headers, body).await?;
        read_whole(response, self.answer_limit).await
    }
}

#[derive(Debug)]
struct Kept {
    connection: Connection,
    since: Instant,
}

impl Kept {
    fn is_usable(&self) -> bool {
        self.connection.is_open() && self.since.elapsed() < IDLE_LIMIT
    }
}

/// Idle connections by URL.
#[derive(Debug, Default)]
pub(crate) struct Idle {
    by_url: Mutex<BTreeMap<String, Vec<Kept>>>,
}

impl Idle {
    /// Sends a request to `url` on an idle connection, or on a new one of `open`.
    pub(crate) async fn ask<E: From<io::Error>>(
        &self,
        url: &str,
        question: &Question<'_>,
        open: impl Future<Output = Result<Connection, E>>,
    ) -> Result<Whole, E> {
        if question.reuse != Reuse::Never
            && let Some(mut kept) = self.take(url)
        {
            match question.ask_on(&mut kept).await {
                Ok(whole) => {
                    self.put(url, kept);
                    return Ok(whole);
                }
                Err(error) if question.reuse == Reuse::OrFail => return Err(error.into()),
                Err(_) => {}
            }
        }
        let mut connection = open.await?;
        let whole = question.ask_on(&mut connection).await?;
        self.put(url, connection);
        Ok(whole)
    }

    /// Removes the most recently used connection that may still be open.
    fn take(&self, url: &str) -> Option<Connection> {
        let mut by_url = self.by_url.lock();
        let kept = by_url.get_mut(url)?;
        while let Some(last) = kept.pop() {
            if last.is_usable() {
                return Some(last.connection);
            }
        }
        None
    }

    /// Adds a connection and drops those that are too old.
    fn put(&self, url: &str, connection: Connection) {
        let mut by_url = self.by_url.lock();
        for kept in by_url.values_mut() {
            // The oldest come first.
            kept.drain(..kept.iter().take_while(|kept| !kept.is_usable()).count());
        }
        by_url.retain(|known, kept| known == url || !kept.is_empty());
        let kept = by_url.entry(url.to_owned()).or_default();
        if kept.len() < KEPT_MAX {
            kept.push(Kept { connection, since: Instant::now() });
        }
    }
}
