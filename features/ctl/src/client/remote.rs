//! Requests to servers. Errors have the text of etcd's client, except that a terminal shows why no server was reached.

use std::fmt;
use std::io::{self, IsTerminal as _};

use serde_json::Value;
use stanchion_checks::rules::connection_remedy;
use stanchion_checks::survey::Silence;
use stanchion_client::grpc::{Call, Method};
use stanchion_client::proto::StatusRequest;
use stanchion_client::{Client, Code, Error, Reason};

use crate::client::log::{self, Level};
use crate::failure::{Failure, exit_code};
use crate::output::complain;
use crate::progress::Progress;

/// Logger name of the client in log lines.
pub(crate) const LOGGER: &str = "etcd-client";

/// Sends a request. A failure is also logged, as in etcd's client.
pub(crate) async fn call<C: Call + Sync>(client: &Client, request: &C) -> Result<C::Answer, Refusal> {
    call_as(LOGGER, client, request).await
}

/// Works like `call`, with another logger name.
pub(crate) async fn call_as<C: Call + Sync>(
    logger: &str,
    client: &Client,
    request: &C,
) -> Result<C::Answer, Refusal> {
    let endpoint = client.endpoints().join(", ");
    Progress::of(&endpoint, client.call(request)).await.map_err(|error| {
        log_failure(client, logger, C::METHOD, &error);
        Refusal::new(error)
    })
}

/// Tells a user at a terminal if no server can be reached, for commands that go on trying without a message.
pub(crate) fn warn_if_unreachable(client: &Client) {
    if !io::stderr().is_terminal() {
        return;
    }
    let client = client.clone();
    tokio::spawn(async move {
        if let Err(error @ (Error::Unreachable { .. } | Error::TimedOut { .. })) =
            client.call(&StatusRequest {}).await
        {
            complain(&format!("{error}; trying again"));
        }
    });
}

pub(crate) fn log_failure(client: &Client, logger: &str, method: Method, error: &Error) {
    // On a terminal, the user sees the remedy instead of the log line.
    if io::stderr().is_terminal() {
        return;
    }
    let endpoint = client.endpoints().first().cloned().unwrap_or_default();
    let peer = match error {
        Error::Unreachable { .. } | Error::TimedOut { .. } => "<nil>".to_owned(),
        _ => format!("'{endpoint}'"),
    };
    let fields = [
        ("target", Value::from(format!("etcd-endpoints://0x0/{endpoint}"))),
        ("peer", Value::from(format!("Peer{{Addr: {peer}, LocalAddr: <nil>, AuthInfo: <nil>}}"))),
        ("method", Value::from(method.path())),
        ("attempt", Value::from(0)),
        ("error", Value::from(status(error))),
    ];
    let message = "retrying of unary invoker failed";
    log::line(Level::Warn, logger, "v3@v3.7.5/retry_interceptor.go:68", message, &fields);
}

/// A failed request.
#[derive(Clone, Debug)]
pub(crate) struct Refusal(Error);

impl Refusal {
    pub(crate) fn new(error: Error) -> Refusal {
        Refusal(error)
    }

    /// Tells whether the server has refused the request for this reason.
    pub(crate) fn is(&self, reason: Reason) -> bool {
        self.0.reason() == Some(reason)
    }

    /// Tells whether the request has ended without a decision of the cluster.
    pub(crate) fn is_unanswered(&self) -> bool {
        use Error::{Lost, Refused, TimedOut, Unreachable};
        matches!(
            self.0,
            Unreachable { .. } | Lost { .. } | TimedOut { .. } | Refused { code: Code::Unavailable, .. }
        )
    }

    /// Returns the text of etcd's client: etcd's errors as they are, others with their gRPC status.
    pub(crate) fn as_in_etcd(&self) -> String {
        match &self.0 {
            Error::Refused { message, .. } if message.starts_with("etcdserver: ") => message.clone(),
            Error::Refused { .. } | Error::Lost { .. } => status(&self.0),
            Error::Unreachable { .. } | Error::TimedOut { .. } => "context deadline exceeded".to_owned(),
            error => error.to_string(),
        }
    }

    /// Converts the error to a command failure with the exit code `code`.
    pub(crate) fn with_code(&self, code: u8) -> Failure {
        self.within(code, &self.to_string())
    }

    /// Converts the error to a command failure, with `reason` as the surrounding text.
    pub(crate) fn within(&self, code: u8, reason: &str) -> Failure {
        match self.remedy() {
            Some(remedy) if io::stderr().is_terminal() => Failure::new(code, format!("{reason}\n{remedy}")),
            _ => Failure::new(code, reason),
        }
    }

    /// Returns advice for the user, if there is any.
    fn remedy(&self) -> Option<String> {
        let advice = match &self.0 {
            Error::Unreachable { .. } => {
                return Some(format!("fix: {}", connection_remedy(&Silence::Failed(self.0.clone()))));
            }
            Error::TimedOut { .. } => {
                let advice = "The member may have no leader: see 'endpoint status --cluster'. --command-timeout gives it more time, or --dial-timeout for a login.";
                return Some(advice.to_owned());
            }
            refused @ Error::Refused { .. } => match refused.reason()? {
                Reason::NoUser => "The cluster has access control: sign in with --user.",
                Reason::PermissionDenied => "'role grant-permission' gives a role the right to these keys.",
                Reason::NoSpace => {
                    "The database has reached its quota, or a disk is full: 'stanchion ctl doctor' names the remedy."
                }
                Reason::Compacted => "Read the current revision with 'get KEY -w fields', and begin there.",
                Reason::NotServing => "The member does not serve yet: 'status' names what it waits for.",
                Reason::RequestTooLarge => "The server's --max-request-bytes sets the limit.",
                _ => return None,
            },
            _ => return None,
        };
        Some(advice.to_owned())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        refusal.with_code(exit_code::ERROR)
    }
}

/// Prints the error for standard error.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            // Elsewhere, the log line has the cause.
            Error::Unreachable { .. } | Error::TimedOut { cause: Some(_), .. }
                if io::stderr().is_terminal() =>
            {
                // Scripts that run on a terminal also look for etcd's words.
                write!(f, "{}: {}", self.as_in_etcd(), self.0)
            }
            _ => f.write_str(&self.as_in_etcd()),
        }
    }
}

/// Formats the error as a gRPC status, like Go's library.
fn status(error: &Error) -> String {
    let (code, message) = match error {
        Error::Refused { code, message } => (*code, message.clone()),
        Error::Unreachable { reason } => (Code::DeadlineExceeded, format!("latest balancer error: {reason}")),
        Error::TimedOut { .. } => (Code::DeadlineExceeded, "context deadline exceeded".to_owned()),
        Error::Lost { .. } => (Code::Unavailable, error.to_string()),
        _ => (Code::Unknown, error.to_string()),
    };
    format!("rpc error: code = {code} desc = {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_words_of_etcds_client() {
        let refused =
            |code, message: &str| Refusal::new(Error::Refused { code, message: message.to_owned() });
        let lease = refused(Code::NotFound, "etcdserver: requested lease not found");
        assert_eq!(lease.to_string(), "etcdserver: requested lease not found");
        let foreign = refused(Code::Unimplemented, "unknown service");
        assert_eq!(foreign.to_string(), "rpc error: code = Unimplemented desc = unknown service");
        let unreachable = Refusal::new(Error::Unreachable { reason: "refused".to_owned() });
        assert_eq!(unreachable.as_in_etcd(), "context deadline exceeded");
        assert_eq!(unreachable.with_code(2).exit_code(), 2);
    }

    #[test]
    fn the_advice_for_the_alarm_nospace_names_both_causes() {
        let message = "etcdserver: mvcc: database space exceeded".to_owned();
        let advice = Refusal::new(Error::Refused { code: Code::ResourceExhausted, message }).remedy();
        assert!(advice.is_some_and(|text| text.contains("quota") && text.contains("disk")));
    }

    #[test]
    fn a_waiting_member_has_advice() {
        let message = "there is no connection available".to_owned();
        let waiting = Refusal::new(Error::Refused { code: Code::Unavailable, message });
        assert!(waiting.remedy().unwrap().contains("what it waits for"));
    }
}
