//! Recognizes standbys for `status` and `doctor`. A standby lists the members of its cluster, which say nothing about the standby.

use std::time::Duration;

use serde::Serialize;
use stanchion_client::Client;
use stanchion_client::proto::StatusRequest;
use stanchion_member::condition::{self, standby_lag};
use tokio::task::JoinSet;

use crate::backup::LATE_SECONDS;

/// Time limit for the response of one endpoint.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Advice for a standby that is late or damaged.
pub const REMEDY: &str = "read the standby's log, and check the backup of the cluster; if the cluster is lost: stanchion ctl promote";

/// A standby that has answered.
#[derive(Debug, Serialize)]
pub struct Standby {
    /// The endpoint that has answered.
    pub endpoint: String,
    lag_seconds: u64,
    is_damaged: bool,
}

impl Standby {
    /// Returns the standbys at the endpoints. Returns `None` if a member answers, or no standby does.
    pub async fn at(client: &Client) -> Option<Vec<Standby>> {
        let mut asked = JoinSet::new();
        for endpoint in client.endpoints() {
            let client = client.with_timeout(REQUEST_TIMEOUT).at(&endpoint).ok()?;
            asked.spawn(async move { (endpoint, client.call(&StatusRequest {}).await) });
        }
        let mut standbys = Vec::new();
        while let Some(answer) = asked.join_next().await {
            if let Ok((endpoint, Ok(status))) = answer {
                let is_damaged = condition::of_status(&status).has_damaged_database();
                standbys.push(Standby { endpoint, lag_seconds: standby_lag(&status)?, is_damaged });
            }
        }
        standbys.sort_by(|a, b| a.endpoint.cmp(&b.endpoint));
        (!standbys.is_empty()).then_some(standbys)
    }

    /// Returns the verdict if the standby is damaged, or more than a minute behind.
    pub fn fault(&self) -> Option<&'static str> {
        if self.is_damaged { Some("DAMAGED") } else { (self.lag_seconds > LATE_SECONDS).then_some("LATE") }
    }

    /// Describes the standby in one sentence.
    pub fn fact(&self) -> String {
        let damage = if self.is_damaged { "has a damaged database, " } else { "" };
        format!("the standby {damage}is {} s behind its cluster, and refuses writes", self.lag_seconds)
    }
}
