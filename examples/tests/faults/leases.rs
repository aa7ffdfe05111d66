//! Leases, on which most of the programs depend.

use std::time::Duration;

use stanchion_client::Kv as _;
use stanchion_client::proto::LeaseTimeToLiveRequest;

use crate::{SOON, eventually, start_cluster};

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_survives_a_member_that_hangs() {
    let cluster = start_cluster().await;
    let member = cluster.follower().await.unwrap();
    let client =
        cluster.client().with_timeout(SOON).at(&format!("http://{}", cluster.endpoints()[member])).unwrap();
    client.get("ready?").await.unwrap();
    // The client keeps its connection, because the member advertises the same URL.
    client.sync_endpoints().await.unwrap();
    let lease = client.lease(Duration::from_secs(10)).await.unwrap();
    cluster.hang(member).unwrap();
    let others = cluster.client().with_timeout(SOON);
    let mut lowest = i64::MAX;
    // Only another member can renew the lease now.
    eventually(async || {
        let left = others.call(&LeaseTimeToLiveRequest { id: lease.id(), keys: false }).await.unwrap().ttl;
        assert!(left >= 0 && lease.is_alive(), "the lease has ended");
        lowest = lowest.min(left);
        (left > lowest).then_some(())
    })
    .await;
}
