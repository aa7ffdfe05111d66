//! The watch cache of kube-apiserver 1.38, without its objects. A read waits until the watch has reached the store's revision.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{WatchProgressRequest, WatchRequest, WatchResponse};
use tokio::sync::watch;

use super::wrong_answer;
use crate::connection::Stream;
use crate::engine::Thread;
use crate::error::Failure;

/// Shortest time between two progress requests. kube-apiserver uses the same time.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// The revisions of one cache. Clients of all threads may wait for it.
#[derive(Default)]
pub(super) struct WatchCache {
    /// The revision of the last event or progress notification.
    reached: watch::Sender<i64>,
    /// The highest revision that a read has needed.
    wanted: watch::Sender<i64>,
}

impl WatchCache {
    /// Waits until the cache has all changes up to `revision`.
    pub(super) async fn reach(&self, revision: i64) {
        raise(&self.wanted, revision);
        wait_for(&self.reached, revision).await;
    }

    /// Receives the responses of a confirmed watcher, and requests progress while a read waits.
    pub(super) async fn follow(&self, thread: &Thread, mut stream: Stream) -> Result<Infallible, Failure> {
        let pause = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(pause);
        loop {
            let progress_due = async {
                pause.as_mut().await;
                let reached = *self.reached.borrow();
                wait_for(&self.wanted, reached + 1).await;
            };
            tokio::select! {
                response = stream.next() => self.receive(thread, response?)?,
                () = progress_due => {
                    let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    stream.send(&WatchRequest { request_union: Some(request) }, false)?;
                    let now = Instant::now();
                    thread.recorder.borrow_mut().add("progress requests", now, 1);
                    pause.as_mut().reset((now + PROGRESS_EVERY).into());
                }
            }
        }
    }

    fn receive(&self, thread: &Thread, response: Option<WatchResponse>) -> Result<(), Failure> {
        let wrong = |what: &str| wrong_answer(thread, what.to_owned());
        let response = response.filter(|it| !it.canceled).ok_or_else(|| wrong("a watch ended"))?;
        thread.recorder.borrow_mut().add("events", Instant::now(), response.events.len() as u64);
        let revision = match response.events.last() {
            Some(event) => event.kv.as_ref().map(|kv| kv.mod_revision),
            None => response.header.map(|header| header.revision),
        };
        raise(&self.reached, revision.ok_or_else(|| wrong("a watch response without a revision"))?);
        Ok(())
    }
}

fn raise(revision: &watch::Sender<i64>, to: i64) {
    revision.send_if_modified(|current| {
        let rises = to > *current;
        *current = to.max(*current);
        rises
    });
}

async fn wait_for(revision: &watch::Sender<i64>, least: i64) {
    revision.subscribe().wait_for(|current| *current >= least).await.expect("the sender is borrowed");
}
