//! `promote`: makes a standby a cluster.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{Duration, Instant};

use clap::Args;
use http::Request;
use http::header::AUTHORIZATION;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stanchion_api::url::split_scheme;
use stanchion_client::proto::{StatusRequest, StatusResponse};
use stanchion_http::Http;
use stanchion_member::condition::{alarm_name, of_status};
use stanchion_tls::Connector;

use crate::client::arguments::bad_arguments;
use crate::client::global::{Global, Session};
use crate::client::remote::Refusal;
use crate::failure::{Failure, exit_code};
use crate::output::Format;

/// Maximum size of the answer in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Time for the standby to start as a cluster.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for one answer, which can include a login.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct Promote {
    /// Continue this number of revisions later, so that clients that know later revisions of the lost cluster notice
    #[arg(long, default_value_t = 0, value_name = "REVISIONS")]
    bump_revision: u32,
    /// Promote the standby also if it cannot read the rest of the archive
    #[arg(long)]
    force: bool,
}

/// Answer of the standby.
#[derive(Debug, Default, Deserialize, Serialize)]
struct Promoted {
    /// Revision of the last write.
    revision: Option<i64>,
    /// Time of the last write.
    time: Option<String>,
    /// Sign that the old cluster still runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    /// Alarms that the new cluster has inherited.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    alarms: Vec<String>,
    #[serde(skip_serializing)]
    error: Option<String>,
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

impl Promote {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let session = global.open_without_limit().await?;
        let [endpoint] = &session.endpoints[..] else {
            return Err(bad_arguments("name one standby with --endpoints"));
        };
        let failed = |reason: String| Failure::new(exit_code::ERROR, format!("{endpoint}: {reason}"));
        let token = session.client.token().await.map_err(Refusal::new)?;
        let body = json!({ "bump_revision": self.bump_revision, "force": self.force }).to_string();
        let answer =
            send(&session, endpoint, token, body).await.map_err(|error| failed(error.to_string()))?;
        let Promoted { revision: Some(revision), time: Some(time), error: None, warning, .. } = &answer
        else {
            return Err(failed(answer.error.unwrap_or_else(|| "the answer has no revision".to_owned())));
        };
        if let Some(warning) = warning {
            // The promotion is done, so the command succeeds also with a closed stream.
            let _ = writeln!(std::io::stderr(), "Warning: {warning}");
        }
        let alarms = of_status(&await_leader(&session).await?).alarms;
        let alarms: BTreeSet<&str> = alarms.iter().map(alarm_name).collect();
        for alarm in &alarms {
            let check = if *alarm == "NOSPACE" {
                "its --quota-backend-bytes is large enough"
            } else {
                "its data is right"
            };
            let _ = writeln!(
                std::io::stderr(),
                "Warning: the new cluster has inherited the alarm {alarm} and refuses writes. If {check}, run: stanchion ctl alarm disarm"
            );
        }
        let alarms = alarms.into_iter().map(str::to_owned).collect();
        super::print(&match session.printer.format() {
            Format::Json => format!("{}\n", json!(Promoted { alarms, ..answer })),
            _ => format!(
                "{endpoint} is a cluster with all writes up to revision {revision}, the last at {time}\n"
            ),
        })
    }
}

/// Waits until the new cluster has a leader, and returns its status.
async fn await_leader(session: &Session) -> Result<StatusResponse, Failure> {
    let began = Instant::now();
    let client = session.client.with_timeout(ANSWER_TIMEOUT);
    loop {
        if let Ok(status @ StatusResponse { leader: 1.., .. }) = client.call(&StatusRequest {}).await {
            return Ok(status);
        }
        if began.elapsed() > START_TIMEOUT {
            let reason = "the standby is promoted, but does not serve writes yet; its log has the reason";
            return Err(Failure::new(exit_code::ERROR, reason));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends the request over HTTP/1.1.
async fn send(
    session: &Session,
    endpoint: &str,
    token: Option<String>,
    body: String,
) -> Result<Promoted, AnyError> {
    let (scheme, address) = split_scheme(endpoint);
    let tls = (scheme == "https").then(|| Connector::new(session.tls.clone())).transpose()?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let mut request = Request::post(format!("{scheme}://{}/standby/promote", address.trim_end_matches('/')));
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, token);
    }
    let (head, body) =
        <Http>::new(tls).send(request.body(body.into())?, ANSWER_BYTES_MAX).await?.into_parts();
    if head.status == 404 {
        return Err("this is no standby".into());
    }
    serde_json::from_slice(&body)
        .map_err(|_| format!("status {}: {}", head.status, String::from_utf8_lossy(&body).trim()).into())
}
