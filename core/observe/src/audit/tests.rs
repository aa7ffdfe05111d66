use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use super::*;

fn start(target: &Path, blocks: bool) -> (AuditLog, Flush, IntCounter) {
    let lost = IntCounter::new("lost", "lost lines").unwrap();
    let target = target.to_str().unwrap().to_owned();
    let settings = Settings { target, weakest: Effect::Data, blocks };
    let (log, flush) = AuditLog::start(settings, lost.clone()).unwrap();
    (log, flush, lost)
}

fn long() -> Facts {
    let mut facts = Facts::new("/a");
    (0..20).for_each(|_| facts.add_range(&[b'k'; 1000], &[b'l'; 1000]));
    facts
}

fn record(log: &AuditLog, facts: &Facts) -> Result<(), Full> {
    let pending = log.try_begin(facts)?;
    pending.into_iter().for_each(|pending| log.end(pending, 7, 5));
    Ok(())
}

#[test]
fn a_line_is_json_whatever_clients_send() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let (log, flush, _) = start(&path, true);
    let mut facts = Facts::new("/a");
    facts.user = "an\"n\n".into();
    facts.add("role", &"r".repeat(5000));
    facts.add_range(b"a\\\xff", b"\0");
    (0..20).for_each(|_| facts.add_range(b"b", b""));
    record(&log, &facts).unwrap();
    drop(flush);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.len() < 3000 && text.lines().count() == 1, "{text}");
    let line: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(line["user"], "an\"n\\x0a");
    assert!(line["role"].as_str().unwrap().ends_with("r... (5000 bytes)"));
    assert_eq!(line["ranges"][0], serde_json::json!({"key": "a\\\\\\xff", "range_end": "\\x00"}));
    assert_eq!((line["ranges"].as_array().unwrap().len(), &line["more_ranges"]), (16, &5.into()));
    assert_eq!((&line["result"], &line["revision"]), (&"PermissionDenied".into(), &5.into()));
}

#[test]
fn the_selection_grows_with_the_flag() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _flush, _) = start(&dir.path().join("audit"), true);
    let recorded = [Effect::Administration, Effect::Data, Effect::Nothing].map(|effect| log.records(effect));
    assert_eq!(recorded, [true, true, false]);
}

#[test]
fn a_moved_file_makes_way_for_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (path, moved) = (dir.path().join("audit"), dir.path().join("audit.1"));
    let (log, flush, _) = start(&path, true);
    record(&log, &Facts::new("/first")).unwrap();
    while fs::read_to_string(&path).unwrap().is_empty() {
        std::thread::yield_now();
    }
    fs::rename(&path, &moved).unwrap();
    record(&log, &Facts::new("/second")).unwrap();
    drop(flush);
    let calls = [&moved, &path].map(|path| {
        let line: serde_json::Value = serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap();
        line["call"].as_str().unwrap().to_owned()
    });
    assert_eq!(calls, ["/first", "/second"]);
}

/// Creates a pipe without an active reader, to simulate a blocked target.
fn pipe(dir: &Path) -> (std::path::PathBuf, File) {
    let path = dir.join("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    // Opening a pipe only for reading would wait for a writer.
    let reader = File::options().read(true).write(true).open(&path).unwrap();
    (path, reader)
}

#[test]
fn a_slow_target_costs_lines_that_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _reader) = pipe(dir.path());
    let (log, _flush, lost) = start(&path, false);
    let facts = long();
    let lines = 2 * QUEUE_BYTES as usize / facts.to_line().len();
    (0..lines).for_each(|_| record(&log, &facts).unwrap());
    assert!(lost.get() as usize > lines / 3, "{} of {lines} lines are lost", lost.get());
}

#[tokio::test]
async fn a_slow_target_holds_calls_up_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut reader) = pipe(dir.path());
    let (log, flush, lost) = start(&path, true);
    let facts = long();
    let mut lines = 0;
    while record(&log, &facts).is_ok() {
        lines += 1;
    }
    assert_eq!(log.begin(&facts, Duration::from_millis(10)).await.err(), Some(Full));
    let reading = std::thread::spawn(move || {
        let (mut bytes, mut buffer, mut found) = (0, vec![0; 1 << 16], 0);
        while found <= lines {
            let read = reader.read(&mut buffer).unwrap();
            bytes += read;
            found += buffer[..read].iter().filter(|byte| **byte == b'\n').count();
        }
        bytes
    });
    let pending = log.begin(&facts, Duration::from_secs(60)).await.unwrap().unwrap();
    log.end(pending, 0, 0);
    assert!(reading.join().unwrap() > QUEUE_BYTES as usize);
    assert_eq!(lost.get(), 0);
    drop(flush);
}
