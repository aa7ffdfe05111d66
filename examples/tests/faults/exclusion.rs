//! Programs of which only one may do something: lock, election and queue.

use std::collections::HashMap;
use std::ops::Range;

use stanchion_client::Kv as _;
use stanchion_client::proto::{Event, EventType};
use stanchion_server::TestCluster;

use crate::program::{Language, Program};
use crate::{SOON, eventually, replace_leader, start_cluster};

const EACH: [Language; 3] = [Language::Rust, Language::Go, Language::Python];

async fn lock(languages: [Language; 3]) {
    let mut cluster = start_cluster().await;
    let mut programs = languages.map(|language| Program::start(&cluster, language, "lock", &["counter.txt"]));
    for (i, program) in programs.iter_mut().enumerate() {
        if languages[..i].contains(&languages[i]) {
            continue;
        }
        // The program has the lock for half a second after this line. If it is paused too late, the next attempt counts.
        let mut is_rejected = false;
        while !is_rejected {
            program.says("the count is").await;
            program.pause();
            let before = history(&cluster).len();
            cluster.cut_connections();
            // Each holder writes two lines, so another one has the lock now.
            eventually(async || (history(&cluster).len() > before + 2).then_some(())).await;
            program.resume();
            let next = program.prints(|line| {
                let is_rejected = line.contains("rejected");
                (is_rejected || line.contains("the count is")).then_some(is_rejected)
            });
            is_rejected = next.await.1;
        }
    }
    replace_leader(&mut cluster).await;
    let before = history(&cluster).len();
    eventually(async || (history(&cluster).len() > before + 4).then_some(())).await;

    // A holder reads the counter first and writes it afterwards.
    for pair in history(&cluster).windows(2) {
        let [(token, count), next] = pair else { unreachable!("a window has two lines") };
        assert!(next.0 > *token && next.1 == *count || next == &(*token, count + 1), "{pair:?}");
    }
}

/// Returns the tokens and counts that the file has accepted.
fn history(cluster: &TestCluster) -> Vec<(i64, u64)> {
    let text = std::fs::read_to_string(cluster.dir().join("counter.txt")).unwrap();
    // The last line may be incomplete.
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(' '));
    lines.map(|(token, count)| (token.parse().unwrap(), count.parse().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_rejects_former_holders_of_its_lock() {
    lock([Language::Rust; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/conformance/setup"]
async fn lock_in_three_languages() {
    lock(EACH).await;
}

async fn election(languages: [Language; 3]) {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut cluster = start_cluster().await;
    let client = cluster.client().with_timeout(SOON);
    let mut watcher = client.watch("work").from_revision(1).open().await.unwrap();
    let mut programs = [0, 1, 2].map(|i| Program::start(&cluster, languages[i], "election", &[NAMES[i]]));
    let mut history: Vec<(i64, String, u64)> = Vec::new();
    // Languages of which no program was paused yet.
    let mut left = languages.to_vec();
    let mut is_killed = false;
    loop {
        let former = history.last().map_or(0, |(term, ..)| *term);
        while history.last().is_none_or(|(term, _, step)| *term == former || *step < 2) {
            for event in watcher.next().await.unwrap().events {
                let text = String::from_utf8(event.kv.unwrap().value.into()).unwrap();
                let [term, name, step] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
                let work = (term.parse().unwrap(), name.to_owned(), step.parse().unwrap());
                let is_next = match history.last() {
                    Some((term, name, step)) if *term == work.0 => *name == work.1 && step + 1 == work.2,
                    last => work.2 == 1 && last.is_none_or(|(term, ..)| *term < work.0),
                };
                assert!(is_next, "{work:?} after {:?}", history.last());
                history.push(work);
            }
        }
        let name = &history.last().unwrap().1;
        let leader = NAMES.iter().position(|known| known == name).unwrap();
        if !left.is_empty() {
            left.retain(|language| *language != languages[leader]);
            programs[leader].pause();
            let term = history.last().unwrap().0;
            eventually(async || {
                let work = client.get("work").await.unwrap().kvs.remove(0).value;
                (!work.starts_with(format!("{term} ").as_bytes())).then_some(())
            })
            .await;
            programs[leader].resume();
            programs[leader].says("not the leader").await;
        } else if !is_killed {
            is_killed = true;
            programs[leader].kill();
            cluster.cut_connections();
            replace_leader(&mut cluster).await;
        } else {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_writes_nothing() {
    election([Language::Rust; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/conformance/setup"]
async fn election_in_three_languages() {
    election(EACH).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_job_is_finished_once() {
    const JOBS: usize = 20;
    let mut cluster = start_cluster().await;
    let client = cluster.client().with_timeout(SOON);
    let names = |range: Range<usize>| range.map(|n| format!("job-{n:02}")).collect::<Vec<_>>();
    let start = |cluster: &TestCluster, jobs: Range<usize>| {
        let names = names(jobs);
        Program::start(
            cluster,
            Language::Rust,
            "queue",
            &names.iter().map(String::as_str).collect::<Vec<_>>(),
        )
    };
    let mut paused = start(&cluster, 0..7);
    paused.says("begins").await;
    paused.pause();
    let mut killed = start(&cluster, 7..14);
    killed.says("begins").await;
    killed.kill();
    // Some of these jobs exist already.
    let _others = [start(&cluster, 4..JOBS), start(&cluster, 0..JOBS)];
    cluster.cut_connections();
    replace_leader(&mut cluster).await;

    let count = async |prefix: &str| client.get(prefix).prefix().count_only().await.unwrap().count;
    eventually(async || (count("results/").await == JOBS as i64).then_some(())).await;
    paused.resume();
    paused.says("expired or was revoked").await;
    assert_eq!(count("jobs/").await, 0);
    let results = client.get("results/").prefix().await.unwrap().kvs;
    assert!(results.iter().all(|result| result.version == 1), "a job was finished twice");

    // No two workers had a job at the same time.
    let revision = client.get("results/").await.unwrap().header.unwrap().revision;
    let mut watcher = client.watch("__jobs/").prefix().from_revision(1).open().await.unwrap();
    let mut holders = HashMap::new();
    let mut seen = 0;
    while seen < revision {
        watcher.request_progress();
        let changes = watcher.next().await.unwrap();
        seen = changes.header.revision;
        changes.events.into_iter().for_each(|event| reserve(&mut holders, event));
    }
}

/// Applies the creation or deletion of the key `__jobs/NAME//LEASE`.
fn reserve(holders: &mut HashMap<String, String>, event: Event) {
    let is_put = event.r#type() == EventType::Put;
    let key = String::from_utf8(event.kv.unwrap().key.into()).unwrap();
    let (job, lease) = key.split_once("//").unwrap();
    if is_put {
        assert_eq!(holders.insert(job.to_owned(), lease.to_owned()), None, "{job} has two workers");
    } else {
        assert_eq!(holders.remove(job).as_deref(), Some(lease));
    }
}
