//! Debug endpoints: the state of the process and of raft (`/debug/vars`), and the log level.

use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};

use crate::calls::permissions::Need;
use crate::gateway::http_status;
use crate::http::entrance::Entrance;
use crate::http::{PLAIN, method_not_allowed, refusal, text};
use crate::{Front, HttpRequest, HttpResponse};
use stanchion_observe::audit::{Effect, Facts};
use stanchion_observe::logging::Control;

pub(crate) fn vars(front: &Front) -> HttpResponse {
    let raft = front.backend.raft_status();
    let standing = front.backend.standing();
    let mut vars = serde_json::json!({
        "cmdline": std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect::<Vec<_>>(),
        "file_descriptor_limit": rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
        "memstats": memory(&std::fs::read_to_string("/proc/self/status").unwrap_or_default()),
        "raft.status": {
            "id": format!("{:x}", standing.member_id),
            "term": raft.term,
            "vote": format!("{:x}", raft.vote),
            "commit": raft.commit,
            "lead": format!("{:x}", standing.leader),
            "raftState": raft.role,
            "applied": raft.applied,
            "leadtransferee": "0",
        },
    });
    if let Some(log) = &front.log {
        vars["lost_log_lines"] = log.lost_lines().into();
    }
    text(StatusCode::OK, "application/json; charset=utf-8", vars.to_string())
}

/// Request of `PUT /config/local/log`, as in etcd 3.4. It is the only way to change the log level of a
/// running member.
#[derive(serde::Deserialize)]
struct LogLevel {
    #[serde(rename = "Level")]
    level: String,
}

/// Maximum size of this request in bytes.
const LOG_LEVEL_MAX: usize = 1024;

pub(crate) async fn set_log_level(log: &Control, request: HttpRequest, entrance: Entrance) -> HttpResponse {
    if request.method() != Method::PUT {
        return method_not_allowed("PUT");
    }
    let (caller, facts) = (entrance.caller(request.headers()), || Facts::new("/config/local/log"));
    match entrance.admit(Ok(caller), Need::Root, Effect::Administration, facts).await {
        Ok(pass) => {
            let response = change_log_level(log, request).await;
            pass.end_with_status(response.status());
            response
        }
        Err(error) => refusal(http_status(error.code), format!("{error}\n")),
    }
}

async fn change_log_level(log: &Control, request: HttpRequest) -> HttpResponse {
    let bad = |text: String| refusal(StatusCode::BAD_REQUEST, format!("{text}\n"));
    let body = match Limited::new(request.into_body(), LOG_LEVEL_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return bad(error.to_string()),
    };
    let level = match serde_json::from_slice::<LogLevel>(&body) {
        Ok(wanted) => wanted.level,
        Err(error) => return bad(format!(r#"the body must be {{"Level":"debug"}} or the like: {error}"#)),
    };
    match log.set_level(&level) {
        Ok(()) => {
            tracing::info!(level, "log level changed");
            text(StatusCode::NO_CONTENT, PLAIN, "")
        }
        Err(error) => bad(error),
    }
}

/// Memory statistics of the kernel, in bytes, under the Go names with the same meaning. Go's other statistics
/// are omitted.
fn memory(status: &str) -> serde_json::Value {
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_ascii_whitespace().next()?.parse::<u64>().ok().map(|kib| kib * 1024)
    };
    let allocated = bytes("RssAnon:").unwrap_or(0);
    serde_json::json!({
        "Alloc": allocated,
        "HeapAlloc": allocated,
        "Sys": bytes("VmSize:").unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn memory_is_in_bytes() {
        let memory = super::memory("Name:\tx\nVmSize:\t  200 kB\nRssAnon:\t  3 kB\n");
        assert_eq!(memory, serde_json::json!({"Alloc": 3072, "HeapAlloc": 3072, "Sys": 204_800}));
    }
}
