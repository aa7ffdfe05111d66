//! Three running nodes in one process, for the benchmarks and for the comparison with openraft.

#[path = "no_disk.rs"]
mod no_disk;

use std::collections::BTreeMap;
use std::io::{self, BufRead};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use stanchion_raftlog::disk::SimDisk;
use stanchion_raftlog::raft::Message;
use stanchion_raftlog::{Cause, Handle, Inbox, Network, Options, Service, Settings, SnapshotWriter, Tcp};

/// A service without state.
pub(crate) struct Empty;

impl Service for Empty {
    type Output = ();

    fn apply(&mut self, _: &[u8]) -> Result<(), Cause> {
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, Cause> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn BufRead) -> Result<(), Cause> {
        Ok(())
    }
}

/// A network in which a message is a call of the receiver.
#[derive(Clone, Default)]
struct Calls(Arc<[OnceLock<Inbox>; 3]>);

impl Network for Calls {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.0[inbox.id as usize - 1].set(inbox).map_err(|_| io::ErrorKind::AddrInUse.into())
    }

    fn set_addresses(&mut self, _: &BTreeMap<u64, String>) {}

    fn send(&mut self, message: Message) -> io::Result<()> {
        let [from, to] = [message.from, message.to].map(|id| self.0[id as usize - 1].wait());
        if message.snapshot.is_some() {
            from.report(to.id, true, to.snapshots.receive(&message, &mut io::empty()));
        }
        to.deliver(message)
    }
}

/// Starts a group, and returns its leader first. With `dir`, the nodes sync their logs there and use TCP. Otherwise they
/// have neither a disk nor a network.
pub(crate) fn group(dir: Option<&Path>) -> [Handle<Empty>; 3] {
    let ports = [1, 2, 3].map(|id| (id, TcpListener::bind("127.0.0.1:0").expect("a free port")));
    let members =
        ports.each_ref().map(|(id, port)| format!("{id}={}", port.local_addr().expect("it is bound")));
    let calls = Calls::default();
    let nodes = ports.map(|(id, port)| {
        let mut settings =
            Settings::new(id, dir.unwrap_or(Path::new("")).join(id.to_string()), &members.join(","));
        settings.may_create = true;
        // Only node 1 campaigns.
        settings.raft.election_ticks = if id == 1 { 30 } else { 1000 };
        if dir.is_some() {
            return Handle::start(settings, Tcp::from(port), Empty).expect("a new node starts");
        }
        // The cache is several times as large as the log.
        let options = Options::default().log_size(2 << 20).cache_size(16 << 20);
        settings.storage = options.disk(Arc::new(no_disk::NoDisk(SimDisk::new(id))));
        Handle::start(settings, calls.clone(), Empty).expect("a new node starts")
    });
    nodes[0].propose("").wait().expect("node 1 is elected");
    nodes
}
