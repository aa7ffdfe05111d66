//! Recognizes standbys for `status` and `doctor`. A standby lists the members of its cluster, which say nothing about the standby.

use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use stanchion_client::Client;
use stanchion_client::proto::StatusRequest;
use tokio::task::JoinSet;

use super::backup::LATE_SECONDS;
use super::print::print;
use crate::failure::{Failure, exit_code};

/// Time limit for the response of one endpoint.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Advice for a standby that is late.
pub(super) const REMEDY: &str = "read the standby's log, and check the backup of the cluster; if the cluster is lost: stanchion ctl promote";

/// A standby that has answered.
#[derive(Debug, Serialize)]
pub(super) struct Standby {
    pub(super) endpoint: String,
    lag_seconds: u64,
}

impl Standby {
    /// Returns the standbys at the endpoints. Returns `None` if a member answers, or no standby does.
    pub(super) async fn at(client: &Client) -> Option<Vec<Standby>> {
        let mut asked = JoinSet::new();
        for endpoint in client.endpoints() {
            let client = client.with_timeout(REQUEST_TIMEOUT).at(&endpoint).ok()?;
            asked.spawn(async move { (endpoint, client.call(&StatusRequest {}).await) });
        }
        let mut standbys = Vec::new();
        while let Some(answer) = asked.join_next().await {
            if let Ok((endpoint, Ok(status))) = answer {
                standbys.push(Standby {
                    endpoint,
                    lag_seconds: status.errors.iter().find_map(|text| lag(text))?,
                });
            }
        }
        standbys.sort_by(|a, b| a.endpoint.cmp(&b.endpoint));
        (!standbys.is_empty()).then_some(standbys)
    }

    pub(super) fn is_late(&self) -> bool {
        self.lag_seconds > LATE_SECONDS
    }

    pub(super) fn fact(&self) -> String {
        format!("the standby is {} s behind its cluster, and refuses writes", self.lag_seconds)
    }
}

/// Reads the lag in seconds from an error in the status of a standby.
fn lag(text: &str) -> Option<u64> {
    text.strip_prefix("this is a standby, ")?.split(' ').next()?.parse().ok()
}

/// Prints the result of `status`. The command fails if a standby is late.
pub(super) fn report(standbys: &[Standby], is_json: bool) -> Result<(), Failure> {
    let text = |standby: &Standby| {
        if standby.is_late() {
            format!("LATE: {}: {}\nfix: {REMEDY}\n", standby.endpoint, standby.fact())
        } else {
            format!("STANDBY: {}: {}\n", standby.endpoint, standby.fact())
        }
    };
    print(if is_json {
        format!("{}\n", json!({ "accepts_writes": false, "standbys": standbys }))
    } else {
        standbys.iter().map(text).collect::<String>()
    })?;
    if standbys.iter().any(Standby::is_late) { Err(Failure::verbatim(exit_code::ERROR, "")) } else { Ok(()) }
}
