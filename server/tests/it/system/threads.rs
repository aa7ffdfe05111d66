//! Tests of how threads run on a busy machine. A thread that calls `sched_yield` before it blocks loses a whole time
//! slice, so none may do that on the path of a request. A thread with short slices runs soon after it wakes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::process::{Server, command, http};

/// Replaces the C library's function.
const YIELD: &str = r#"
#include <stdio.h>
#include <sys/prctl.h>
int sched_yield(void) {
    char name[16];
    prctl(PR_GET_NAME, name);
    return dprintf(2, "sched_yield is called by %s\n", name) < 0;
}
"#;

/// Threads that are not on the path of a request. They wait with `crossbeam-channel`, which yields first.
pub(crate) const BACKGROUND: [&str; 4] = ["checkpoints", "committer", "log", "detached"];

/// Writes and reads a key, given in base64. Returns the HTTP status of both calls.
fn put_and_get(address: &str, key: &str) -> (u16, u16) {
    let body = format!("{{\"key\":\"{key}\"}}");
    let request = format!("Content-Length: {}\r\n\r\n{body}", body.len());
    (http(address, "POST", "/v3/kv/put", &request).0, http(address, "POST", "/v3/kv/range", &request).0)
}

#[test]
fn no_thread_on_the_path_of_a_request_yields() {
    let dir = tempfile::tempdir().unwrap();
    let (source, library) = (dir.path().join("yield.c"), dir.path().join("yield.so"));
    fs::write(&source, YIELD).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.unwrap().success());
    let mut command = command(dir.path(), &[]);
    command.env("LD_PRELOAD", &library);
    let server = Server::try_start(command).unwrap();
    // The first call creates a metric. The metrics library may yield then, if other calls wait for its lock.
    assert_eq!(put_and_get(&server.address, "YQ=="), (200, 200));
    std::thread::scope(|scope| {
        for client in 0..16 {
            let address = &server.address;
            scope.spawn(move || {
                for _ in 0..50 {
                    assert_eq!(put_and_get(address, ["YQ==", "YWE=", "YWI="][client % 3]), (200, 200));
                }
            });
        }
    });
    let (status, lines) = server.stop(Signal::TERM);
    assert!(status.success() || status.code().is_none(), "{status}");
    let yielding = lines.iter().filter_map(|line| Some(line.split_once("sched_yield is called by ")?.1));
    let yielding: Vec<_> = yielding.filter(|name| !BACKGROUND.contains(name)).collect();
    assert!(yielding.is_empty(), "{yielding:?}");
}

/// Returns the length of the time slices of a thread, given by its folder in `/proc`.
pub(crate) fn time_slice(thread: &Path) -> Option<String> {
    let state = fs::read_to_string(thread.join("sched")).ok()?;
    let slice = state.lines().find_map(|line| line.strip_prefix("se.slice"))?;
    Some(slice.trim_matches([' ', ':']).to_owned())
}

#[test]
fn threads_that_clients_wait_for_have_short_time_slices() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    // Old kernels ignore the request or do not show the slice.
    let expected = std::thread::spawn(|| {
        stanchion_system::scheduler::shorten_time_slices().unwrap();
        time_slice(Path::new("/proc/thread-self"))
    });
    let expected = expected.join().unwrap();
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid().as_raw_nonzero())).unwrap();
    let slices: BTreeMap<String, Option<String>> = threads
        .map(|thread| thread.unwrap().path())
        .map(|path| (fs::read_to_string(path.join("comm")).unwrap().trim_end().to_owned(), time_slice(&path)))
        .collect();
    for thread in ["raft", "log-writer", "applier", "serve-0"] {
        assert_eq!(slices[thread], expected, "{thread}");
    }
}
