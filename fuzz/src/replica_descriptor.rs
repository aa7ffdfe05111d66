//! The descriptor of another process, in the decisions of `--auto-join`. It never removes the member that reads it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stanchion_disk::SimDisk;
use stanchion_replica::boot::{Identity, Layout};
use stanchion_replica::consensus::Leadership;
use stanchion_replica::membership::auto::{
    Answer, Answers, List, Newcomer, Reconciler, Settings, Step, View,
};
use stanchion_replica::membership::{Cluster, Member};

pub(crate) fn run(input: &[u8]) {
    let list = List::parse("a=http://a:1,b=http://b:1").expect("a valid list");
    let urls = |name: &str| vec![format!("http://{name}:1")];
    let answers: Answers = urls("b").into_iter().map(|url| (url, Answer::from_json(input))).collect();
    let settings = Settings {
        name: "a".to_owned(),
        peer_urls: urls("a"),
        may_found: true,
        priority: 0,
        max_learners: 1,
    };

    let (disk, layout) = (Arc::new(SimDisk::new(1)), Layout::new(Path::new("/data"), None));
    let mut newcomer = Newcomer::open(disk, layout, settings.clone(), 1).expect("the disk has no faults");
    newcomer.decide(&list, &answers, None).expect("a descriptor does not stop a process");

    let member =
        |id, name: &str| Member { id, name: name.to_owned(), peer_urls: urls(name), ..Member::default() };
    let view = View {
        identity: Identity { member_id: 1, cluster_id: 7 },
        cluster: Cluster::new([member(1, "a"), member(2, "b")], []),
        leadership: Leadership { leader: 1, term: 2, ..Leadership::default() },
        is_current: true,
        is_damaged: false,
        is_disputed: false,
        is_unfit_to_lead: false,
        suspends_priorities: false,
        silent: Vec::new(),
        lost_by_leader: Vec::new(),
        connected: Vec::new(),
        revision: 5,
        keys: 1,
        in_use: 0,
    };
    let mut reconciler = Reconciler::new(settings);
    for seconds in [0, 10] {
        let step = reconciler.decide(Duration::from_secs(seconds), &view, Some(&list), &answers);
        assert!(!matches!(&step, Some(Step::Change { change, .. }) if change.id() == 1), "{step:?}");
    }
}
