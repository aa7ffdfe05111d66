//! Workload of kube-apiserver 1.38: guarded updates, reads that wait for a watch cache, paged lists at a fixed
//! revision, and events that share leases.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse, request_op,
};

use super::lease::grant;
use super::maintenance::{compact, revision};
use super::range::Summary;
use super::txn::{compare_and_swap, get, unchanged_since};
use super::watch_cache::WatchCache;
use super::{Common, Data, DataArgs, list, wrong_answer};
use crate::cluster::Cluster;
use crate::connection::{Connection, Method};
use crate::engine::{Thread, Workload};
use crate::error::Failure;
use crate::keys::below;

/// Objects per page. client-go uses the same number.
const PAGE: i64 = 500;
/// Maximum number of events per lease. kube-apiserver uses the same number.
const LEASE_OBJECTS_MAX: u64 = 1000;
/// Lifetime of an event in seconds.
const EVENT_TTL: i64 = 3600;

/// Positions of the kinds, and their shares of the operations besides lists.
const UPDATE: usize = 0;
const GET: usize = 1;
const EVENT: usize = 2;
const LIST: usize = 3;
const UPDATES_IN_99: u64 = 50;
const GETS_IN_99: u64 = 35;

/// Flags of `load kube`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct KubeArgs {
    #[command(flatten)]
    data: DataArgs,
    /// Number of watch caches over all objects. With 0, reads get their objects from the server
    #[arg(long, default_value_t = 4)]
    watches: usize,
    /// One in this many operations is a complete list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    list_one_in: u64,
    /// Seconds between two compactions, each up to the revision of half that time before
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    compact_every: Option<u64>,
}

/// Out of 99 operations besides lists, 50 are guarded updates, 35 reads, and 14 events with a lease.
pub(crate) struct Kube {
    data: Data,
    caches: Vec<Arc<WatchCache>>,
    list_one_in: u64,
    compact_every: Option<Duration>,
    events: String,
}

impl KubeArgs {
    pub(crate) fn workload(&self, common: &Common) -> Kube {
        Kube {
            data: self.data.data(common),
            caches: (0..self.watches).map(|_| Arc::default()).collect(),
            list_one_in: self.list_one_in,
            compact_every: self.compact_every.map(Duration::from_secs),
            events: format!("{}events/", common.prefix),
        }
    }
}

/// Connection of an API server, with the current lease for events.
pub(crate) struct ApiServer {
    connection: Connection,
    number: u64,
    lease: i64,
    lease_objects: u64,
    events: u64,
}

impl Kube {
    /// Reads an object and writes it back. Repeats this if another client was faster.
    async fn update(&self, thread: &Thread, client: &ApiServer) -> Result<(), Failure> {
        let (key, value) = self.data.draw(thread);
        let mut mod_revision = 0;
        loop {
            let (done, seen) =
                compare_and_swap(&client.connection, &key, value.clone(), mod_revision).await?;
            if done {
                return Ok(());
            }
            mod_revision = seen;
        }
    }

    /// Reads only the revision, and waits until the client's cache has reached it.
    async fn get(&self, thread: &Thread, client: &ApiServer) -> Result<(), Failure> {
        if self.caches.is_empty() {
            return self.get_uncached(thread, client).await;
        }
        let cache = &self.caches[client.number as usize % self.caches.len()];
        cache.reach(revision(&client.connection).await?).await;
        Ok(())
    }

    async fn get_uncached(&self, thread: &Thread, client: &ApiServer) -> Result<(), Failure> {
        let (key, _) = self.data.draw(thread);
        let question = RangeRequest { key, ..Default::default() };
        let answer: Summary = client.connection.unary(Method::Range, &question).await?;
        match answer.count {
            1 => Ok(()),
            count => Err(wrong_answer(thread, format!("{count} objects under one key"))),
        }
    }

    /// Creates an event with the current lease.
    async fn event(&self, thread: &Thread, client: &mut ApiServer) -> Result<(), Failure> {
        if client.lease_objects == 0 {
            client.lease = grant(&client.connection, EVENT_TTL).await?.0;
        }
        client.lease_objects = (client.lease_objects + 1) % LEASE_OBJECTS_MAX;
        client.events += 1;
        let key = Bytes::from(format!("{}{}/{}", self.events, client.number, client.events));
        let (_, value) = self.data.draw(thread);
        let put = PutRequest { key: key.clone(), value, lease: client.lease, ..Default::default() };
        let txn = TxnRequest {
            compare: vec![unchanged_since(key.clone(), 0)],
            success: vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }],
            failure: vec![get(key)],
        };
        // The event may exist from an earlier run. The request costs the same.
        client.connection.unary::<TxnResponse>(Method::Txn, &txn).await.map(|_| ())
    }
}

/// Compacts once per `period`. Ends only with an error.
async fn keep_compacting(connection: &Connection, period: Duration) -> Result<(), Failure> {
    loop {
        let revision = revision(connection).await?;
        tokio::time::sleep(period / 2).await;
        let (compacted, ()) = tokio::join!(compact(connection, revision), tokio::time::sleep(period / 2));
        compacted?;
    }
}

impl Workload for Kube {
    type Client = ApiServer;

    fn kinds(&self) -> Vec<&'static str> {
        vec!["update", "get", "create event", "list"]
    }

    async fn prepare(&self, cluster: &Cluster) -> Result<(), Failure> {
        cluster.fill(&self.data.keys, &self.data.values).await
    }

    async fn run_alongside(&self, thread: &Rc<Thread>) -> Result<(), Failure> {
        if let Some(period) = self.compact_every.filter(|_| thread.number == 0) {
            let (thread, connection) = (thread.clone(), thread.cluster.connect(0).await?);
            tokio::task::spawn_local(async move {
                keep_compacting(&connection, period).await.unwrap_or_else(|failure| thread.stop(failure));
            });
        }
        for number in (thread.number..self.caches.len()).step_by(thread.threads) {
            let connection = &thread.connections[number / thread.threads % thread.connections.len()];
            let mut stream = connection.stream(Method::Watch).await?;
            let create = WatchCreateRequest {
                key: self.data.keys.at(0),
                range_end: self.data.keys.end(),
                progress_notify: true,
                ..Default::default()
            };
            stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }, false)?;
            stream.next::<WatchResponse>().await?;
            let (thread, cache) = (thread.clone(), self.caches[number].clone());
            tokio::task::spawn_local(async move {
                let Err(failure) = cache.follow(&thread, stream).await;
                thread.stop(failure);
            });
        }
        Ok(())
    }

    async fn client(&self, thread: &Thread, connection: &Connection) -> Result<ApiServer, Failure> {
        let number = thread.next_client();
        Ok(ApiServer { connection: connection.clone(), number, lease: 0, lease_objects: 0, events: 0 })
    }

    async fn operate(
        &self,
        thread: &Thread,
        client: &mut ApiServer,
        _due: Instant,
    ) -> Result<usize, Failure> {
        if below(&mut thread.random.borrow_mut(), self.list_one_in) == 0 {
            list::pages(thread, &client.connection, &self.data, PAGE, &Cell::new(0)).await?;
            return Ok(LIST);
        }
        let drawn = below(&mut thread.random.borrow_mut(), 99);
        if drawn < UPDATES_IN_99 {
            self.update(thread, client).await.map(|()| UPDATE)
        } else if drawn < UPDATES_IN_99 + GETS_IN_99 {
            self.get(thread, client).await.map(|()| GET)
        } else {
            self.event(thread, client).await.map(|()| EVENT)
        }
    }
}
