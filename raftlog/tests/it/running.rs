//! Running nodes on loopback: their handles, their end, and their network.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use stanchion_raftlog::disk::{Faults, SimDisk};
use stanchion_raftlog::stream::Encoder;
use stanchion_raftlog::{COMMAND_LEN_MAX, Change, Error, Failure, Handle, Refusal, Tcp};

use crate::replica::{Text, settings};

fn port() -> (Tcp, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener.into(), address)
}

/// Starts a node with its address. Without `first`, it is the only first member.
fn start(id: u64, disk: &SimDisk, first: Option<&str>) -> (Handle<Text>, String) {
    let (tcp, address) = port();
    let settings = settings(id, disk, &format!("1={}", first.unwrap_or(&address)));
    (Handle::start(settings, tcp, Text::default()).unwrap(), address)
}

/// Repeats a call that a busy machine can make fail. The limit only ends a test that hangs.
fn eventually<T>(call: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    std::iter::repeat_with(call)
        .take_while(|_| began.elapsed() < Duration::from_secs(300))
        .flatten()
        .next()
        .unwrap()
}

/// Blocks the node's thread until the result is dropped.
fn block(node: &Handle<Text>) -> mpsc::Sender<()> {
    let ((entered, has_entered), (release, released)) = (mpsc::channel(), mpsc::channel());
    drop(node.read(move |_| (entered.send(()), released.recv())));
    has_entered.recv().unwrap();
    release
}

#[test]
fn an_awaited_call_wakes_its_task() {
    struct Task(mpsc::Sender<()>);
    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.send(()).unwrap();
        }
    }
    let ((node, _), (sender, woken)) = (start(1, &SimDisk::new(1), None), mpsc::channel());
    let (blocked, waker) = (block(&node), Waker::from(Arc::new(Task(sender))));
    let mut task = pin!(async { node.clone().propose("abc").await });
    assert!(task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(blocked);
    woken.recv().unwrap();
    assert_eq!(task.poll(&mut Context::from_waker(&waker)), Poll::Ready(Ok(3)));
}

#[test]
fn waiting_calls_are_bounded() {
    let (node, _) = start(1, &SimDisk::new(1), None);
    let blocked = block(&node);
    let large = [(); 2].map(|()| node.propose(vec![0; COMMAND_LEN_MAX + 1]));
    assert_eq!(node.propose("a").wait(), Err(Refusal::Busy.into()));
    let status = node.status();
    drop(blocked);
    assert_eq!(status.wait().unwrap().leader, Some(1));
    assert!(
        large.into_iter().all(|reply| matches!(reply.wait(), Err(Failure::Refused(Refusal::TooLarge(_)))))
    );
    assert_eq!(node.propose("b").wait(), Ok(1));
}

#[test]
fn a_stop_or_the_last_handle_releases_the_directory() {
    let disk = SimDisk::new(1);
    assert_eq!(start(1, &disk, None).0.propose("a").wait(), Ok(1));
    let (node, _) = start(1, &disk, None);
    node.clone().stop().unwrap();
    assert!(matches!(node.propose("b").wait(), Err(Failure::Refused(Refusal::Stopped(_)))));
    assert_eq!(start(1, &disk, None).0.read(|text| text.0.clone()).wait().unwrap(), "a");
}

#[test]
fn a_failure_of_the_service_or_the_disk_stops_the_node_with_its_cause() {
    for command in [&b"\xff"[..], b"panic", b"disk"] {
        let disk = SimDisk::new(1);
        let (node, _) = start(1, &disk, None);
        node.propose("sound").wait().unwrap();
        disk.set_faults(Faults { read_only: command == b"disk", ..Faults::default() });
        assert_eq!(node.propose(command).wait(), Err(Failure::Unknown));
        let cause = node.join().unwrap_err();
        assert!(matches!(
            (command, &*cause),
            (b"\xff", Error::State { .. }) | (b"panic", Error::Panic(_)) | (b"disk", Error::Log(_))
        ));
        assert_eq!(node.read(|_| ()).wait(), Err(Refusal::Stopped(cause.to_string()).into()));
    }
}

#[test]
fn the_panic_of_a_query_reaches_only_its_caller() {
    let (node, _) = start(1, &SimDisk::new(1), None);
    let reply = node.read(|text| text.0.as_bytes()[5]);
    assert!(std::thread::spawn(|| reply.wait()).join().is_err());
    assert_eq!(node.propose("a").wait(), Ok(1));
}

#[test]
fn a_node_joins_after_all_first_members_are_gone() {
    let (founder, first) = start(1, &SimDisk::new(1), None);
    (0..100).for_each(|_| assert!(founder.propose("x").wait().is_ok()));
    let [(second, at_2), (third, at_3)] = [2, 3].map(|id| start(id, &SimDisk::new(id), Some(&first)));
    eventually(|| founder.change(Change::Add(2, at_2.clone())).wait().ok());
    for change in [Change::Promote(2), Change::Remove(1), Change::Add(3, at_3.clone())] {
        eventually(|| second.change(change.clone()).wait().ok());
    }
    assert_eq!(eventually(|| third.read(|text| text.0.len()).wait().ok()), 100);
    let status = third.status().wait().unwrap();
    assert!(status.snapshot > 100 && status.addresses.into_iter().eq([(2, at_2), (3, at_3)]));
}

#[test]
fn a_node_joins_a_leader_that_has_moved_after_its_own_address_is_corrected() {
    // Nodes of other groups have these addresses.
    let [(_one, former), (_other, wrong)] = [7, 8].map(|id| start(id, &SimDisk::new(id), None));
    let [(node, at_1), (second, at_2)] = [1, 2].map(|id| start(id, &SimDisk::new(id), Some(&former)));
    for change in [Change::Move(1, at_1), Change::Add(2, wrong), Change::Move(2, at_2)] {
        node.change(change).wait().unwrap();
    }
    node.propose("abc").wait().unwrap();
    assert_eq!(eventually(|| second.read(|text| text.0.len()).wait().ok()), 3);
}

#[test]
fn the_list_of_a_restart_reaches_a_member_whose_replicated_address_is_wrong() {
    let (disk, (_stranger, wrong)) = (SimDisk::new(1), start(7, &SimDisk::new(7), None));
    let (tcp, first) = port();
    let (second, right) = start(2, &SimDisk::new(2), Some(&first));
    start(1, &disk, Some(&first)).0.change(Change::Add(2, wrong)).wait().unwrap();
    let node = Handle::start(settings(1, &disk, &format!("2={right}")), tcp, Text::default()).unwrap();
    node.propose("abc").wait().unwrap();
    assert_eq!(eventually(|| second.read(|text| text.0.len()).wait().ok()), 3);
}

#[test]
fn a_node_of_another_group_is_refused_and_the_status_says_so() {
    let (node, _) = start(1, &SimDisk::new(1), None);
    let (stranger, address) = start(2, &SimDisk::new(2), Some("127.0.0.1:1"));
    node.change(Change::Add(2, address)).wait().unwrap();
    eventually(|| {
        node.status().wait().unwrap().errors.remove(&2).filter(|it| it.contains("same first members"))
    });
    assert_eq!(stranger.status().wait().unwrap().term, 0);
}

#[test]
fn a_node_connects_twice_to_each_member_before_it_has_a_message() {
    let member = TcpListener::bind("127.0.0.1:0").unwrap();
    // This node is not a member yet, so it sends nothing.
    let _node = start(2, &SimDisk::new(2), Some(&member.local_addr().unwrap().to_string()));
    member.set_nonblocking(true).unwrap();
    let sockets = [(); 2].map(|()| eventually(|| member.accept().ok()).0);
    for mut socket in &sockets {
        socket.set_nonblocking(false).unwrap();
        // It waits for the answer to its greeting, so the other connection is not its replacement.
        assert!(socket.read(&mut [0; 1000]).unwrap() > 0);
    }
}

#[test]
fn invalid_bytes_end_only_their_connection() {
    let (node, address) = start(1, &SimDisk::new(1), None);
    let frame = |bytes: &[u8]| [&(bytes.len() as u32).to_le_bytes(), bytes].concat();
    let greeting = frame(format!("stanchion-replica/2 node 1 of 1={address}\n2=").as_bytes());
    let after_greeting = |bytes: &[u8]| {
        let mut stream = Encoder::new(Vec::new(), 0);
        stream.write_all(&[&greeting, bytes].concat()).unwrap();
        stream.finish().unwrap()
    };
    for (bytes, error) in [
        (b"GET / HTTP/1.1\r\n\r\n".to_vec(), "length is invalid"),
        (after_greeting(&[0xff; 4]), "the limit is"),
        (after_greeting(&[9, 0, 0, 0, 1]), "incomplete"),
        (after_greeting(&frame(&[0xff; 3])), "ends inside a value"),
    ] {
        let (mut socket, mut answer) = (TcpStream::connect(&address).unwrap(), String::new());
        socket.write_all(&bytes).unwrap();
        socket.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(error), "{answer}");
    }
    assert_eq!(node.propose("a").wait(), Ok(1));
}
