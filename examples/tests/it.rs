//! Runs the examples as a user does: several times, as they continue where they ended.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Command;

fn run(program: &str, dir: &Path) -> String {
    let output = Command::new(program).arg(dir).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_replicated_counter_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for before in [0, 25, 50] {
        let after = before + 25;
        let nodes: String = (1..=3).map(|id| format!("node {id} counts {after}\n")).collect();
        let expected = format!("the counter was {before}\n{nodes}");
        assert_eq!(run(env!("CARGO_BIN_EXE_replicated-counter"), dir.path()), expected);
    }
}

#[test]
fn watchers_get_the_history_and_later_events() {
    let dir = tempfile::tempdir().unwrap();
    let mut expected = String::new();
    for revision in [2, 4] {
        expected += &format!("{revision}: fruit/apple is green\n{}: fruit/apple is red\n", revision + 1);
        assert_eq!(run(env!("CARGO_BIN_EXE_history-and-watchers"), dir.path()), expected);
    }
}

#[test]
fn the_workers_of_the_queue_do_each_job_once() {
    let dir = tempfile::tempdir().unwrap();
    for jobs in [&["a", "b", "c", "d"][..], &[], &["e"]] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_durable-queue")).arg(dir.path()).args(jobs).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut lines: Vec<_> = str::from_utf8(&output.stdout).unwrap().lines().collect();
        lines.sort_unstable();
        assert!(lines.into_iter().eq(jobs.iter().map(|job| format!("{job} is done"))));
    }
}

#[test]
fn a_job_need_not_be_text() {
    let dir = tempfile::tempdir().unwrap();
    let job = OsStr::from_bytes(b"caf\xe9");
    let output = Command::new(env!("CARGO_BIN_EXE_durable-queue")).arg(dir.path()).arg(job).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "caf\\xe9 is done\n");
}
