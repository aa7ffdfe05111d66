//! The measured cluster: its endpoints, a check that it may be written to, and preparation of keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_api::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, PutRequest, RangeRequest, RangeResponse, RequestOp,
    TxnRequest, TxnResponse, request_op,
};
use stanchion_client::prefix_end;

use crate::address::Address;
use crate::connection::{Connection, Method};
use crate::error::Failure;
use crate::keys::{Keys, Values, seeded};

/// Puts per transaction during preparation. etcd's limit is 128.
const FILL_OPERATIONS: usize = 100;
/// Bytes per transaction during preparation. etcd's limit is 1.5 MiB.
const FILL_BYTES: usize = 1 << 20;
/// Concurrent transactions during preparation.
const FILL_IN_FLIGHT: usize = 16;
/// Time limit for the election of a leader before a run.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two checks for a leader.
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// Addresses and credentials.
#[derive(Clone)]
pub(crate) struct Cluster {
    addresses: Arc<[Address]>,
    user: Option<Arc<AuthenticateRequest>>,
    token: Option<Arc<str>>,
}

impl Cluster {
    /// Connects to all members, and authenticates if there is a user (`NAME:PASSWORD`).
    pub(crate) async fn reach(addresses: Vec<Address>, user: Option<&str>) -> Result<Cluster, Failure> {
        let user = user.map(credentials).transpose()?.map(Arc::new);
        let mut cluster = Cluster { addresses: addresses.into(), user, token: None };
        for at in 0..cluster.addresses.len() {
            cluster.connect(at).await?;
        }
        if cluster.has_user() {
            let connection = cluster.connect(0).await?;
            cluster.token = Some(cluster.log_in(&connection).await?.into());
        }
        Ok(cluster)
    }

    pub(crate) fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// Authenticates the user of the cluster. Returns a new token.
    pub(crate) async fn log_in(&self, connection: &Connection) -> Result<String, Failure> {
        let Some(user) = self.user.as_deref() else {
            return Err(Failure::Settings("there is no user: give --user NAME:PASSWORD".to_owned()));
        };
        let answer: AuthenticateResponse = connection.unary(Method::Authenticate, user).await?;
        Ok(answer.token)
    }

    /// Opens connection `number`. The members are used in turn.
    pub(crate) async fn connect(&self, number: usize) -> Result<Connection, Failure> {
        Connection::open(&self.addresses[number % self.addresses.len()], self.token.as_deref()).await
    }

    pub(crate) fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Whether connections to any member use TLS.
    pub(crate) fn uses_tls(&self) -> bool {
        self.addresses.iter().any(|address| address.tls().is_some())
    }

    /// Refuses a cluster with keys outside `prefix`.
    pub(crate) async fn refuse_foreign_keys(&self, prefix: &str) -> Result<(), Failure> {
        let connection = self.connect(0).await?;
        let mut count = 0;
        let begin = Bytes::from_static(&[0]);
        let below = (begin.clone(), Bytes::copy_from_slice(prefix.as_bytes()));
        let above = (prefix_end(prefix.as_bytes()), begin);
        for (from, to) in [below, above] {
            count += count_keys(&connection, from, to).await?;
        }
        if count > 0 {
            return Err(Failure::ForeignKeys { count, prefix: prefix.to_owned() });
        }
        Ok(())
    }

    /// Puts `keys` unless they exist.
    pub(crate) async fn fill(&self, keys: &Keys, values: &Values) -> Result<(), Failure> {
        let connection = self.connect(0).await?;
        let there = count_keys(&connection, keys.at(0), keys.at(keys.count())).await?;
        if u64::try_from(there) == Ok(keys.count()) {
            let first = RangeRequest { key: keys.at(0), ..Default::default() };
            let answer: RangeResponse =
                in_spite_of_elections(|| connection.unary(Method::Range, &first)).await?;
            if answer.kvs.first().is_some_and(|kv| values.sizes().contains(&kv.value.len())) {
                return Ok(());
            }
        }
        self.put_all(keys, values).await
    }

    /// Puts `keys`.
    pub(crate) async fn put_all(&self, keys: &Keys, values: &Values) -> Result<(), Failure> {
        let connection = self.connect(0).await?;
        let batch = FILL_OPERATIONS.min(FILL_BYTES / (values.sizes().end() + 32)).max(1) as u64;
        let mut next = 0;
        let mut under_way = tokio::task::JoinSet::new();
        let mut random = seeded(0, 0);
        while next < keys.count() || !under_way.is_empty() {
            if next < keys.count() && under_way.len() < FILL_IN_FLIGHT {
                let end = keys.count().min(next + batch);
                let puts = (next..end).map(|place| put_operation(keys.at(place), values.draw(&mut random)));
                let txn = TxnRequest { success: puts.collect(), ..Default::default() };
                let connection = connection.clone();
                under_way.spawn(async move {
                    in_spite_of_elections(|| connection.unary::<TxnResponse>(Method::Txn, &txn)).await
                });
                next = end;
            } else if let Some(done) = under_way.join_next().await {
                done.expect("a put does not panic")?;
            }
        }
        Ok(())
    }
}

/// Put operation for a transaction.
pub(crate) fn put_operation(key: Bytes, value: Bytes) -> RequestOp {
    let put = PutRequest { key, value, ..Default::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

/// Number of keys in a range.
async fn count_keys(connection: &Connection, key: Bytes, range_end: Bytes) -> Result<i64, Failure> {
    let question = RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let answer: RangeResponse = in_spite_of_elections(|| connection.unary(Method::Range, &question)).await?;
    Ok(answer.count)
}

/// Repeats a request while the cluster has no leader. The request may be executed twice.
async fn in_spite_of_elections<A, F>(ask: impl Fn() -> F) -> Result<A, Failure>
where
    F: Future<Output = Result<A, Failure>>,
{
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        match ask().await {
            Err(failure) if failure.is_passing() && Instant::now() < deadline => {
                tokio::time::sleep(LEADER_PAUSE).await;
            }
            answer => return answer,
        }
    }
}

fn credentials(user: &str) -> Result<AuthenticateRequest, Failure> {
    let (name, password) =
        user.split_once(':').ok_or_else(|| Failure::Settings("--user wants NAME:PASSWORD".to_owned()))?;
    Ok(AuthenticateRequest { name: name.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_cluster_that_elects_is_asked_again_and_other_refusals_count() {
        let refused =
            |code, message: &str| Failure::Refused { method: "/a", code, message: message.to_owned() };
        let asked = Cell::new(0);
        let elects = in_spite_of_elections(|| async {
            asked.update(|times| times + 1);
            if asked.get() < 3 { Err(refused(14, "etcdserver: leader changed")) } else { Ok(asked.get()) }
        });
        assert_eq!(elects.await.unwrap(), 3);
        let refuses =
            in_spite_of_elections(|| async { Err::<(), _>(refused(3, "etcdserver: duplicate key")) });
        assert!(refuses.await.unwrap_err().to_string().contains("duplicate key"));
    }
}
