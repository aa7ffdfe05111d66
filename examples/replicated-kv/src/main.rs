//! A replicated key-value service. Clients send one request in each line, and get one line back.
mod store;
use stanchion_raftlog::{Cause, Change, Handle, Settings, Tcp};
use std::io::{BufRead, BufReader, Read, Write};
use std::{env, net::TcpListener, net::TcpStream, thread};

fn main() -> Result<(), Cause> {
    let usage = |_| "usage: [MAY_CREATE=1] replicated-kv ID DIR PEER_ADDRESS CLIENT_ADDRESS FIRST_MEMBERS";
    let [_, id, dir, peer, client, members] = Vec::from_iter(env::args()).try_into().map_err(usage)?;
    let mut settings = Settings::new(id.parse().map_err(|_| "the ID must be a number")?, dir, &members);
    settings.may_create = env::var("MAY_CREATE").is_ok_and(|value| value == "1");
    settings.raft.election_ticks = env::var("ELECTION_TICKS").map_or(Ok(10), |ticks| ticks.parse())?;
    let node = Handle::start(settings, Tcp::bind(&peer)?, store::Store::new()).map_err(|e| e.to_string())?;
    let (listener, shared) = (TcpListener::bind(&client)?, node.clone());
    let spawn = |node, socket| drop(thread::spawn(move || serve(&node, &socket)));
    thread::spawn(move || listener.incoming().flatten().for_each(|socket| spawn(shared.clone(), socket)));
    println!("node {id} serves clients on {client}");
    Ok(node.join().map_err(|error| error.to_string())?)
}

fn serve(node: &Handle<store::Store>, mut socket: &TcpStream) -> Result<(), Cause> {
    let (mut input, mut line) = (BufReader::new(socket), String::new());
    while input.by_ref().take(1 << 20).read_line(&mut line)? > 0 && line.ends_with('\n') {
        let answer = answer(node, std::mem::take(&mut line).trim_end());
        socket.write_all(answer.map_or_else(|e| format!("{e}\n"), |text| format!("ok {text}\n")).as_ref())?;
    }
    if line.is_empty() { Ok(()) } else { Ok(writeln!(socket, "refused: end the line within 1 MiB")?) }
}

fn answer(node: &Handle<store::Store>, line: &str) -> Result<String, Cause> {
    Ok(match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["put", key, value] => node.propose(format!("{key} {value}")).wait()?.to_string(),
        ["get", key] => node.read(store::get(key.to_owned())).wait()?,
        ["add", id, at] => node.change(Change::Add(id.parse()?, at.into())).wait().and(Ok(id))?.into(),
        ["promote", id] => node.change(Change::Promote(id.parse()?)).wait().and(Ok(id))?.into(),
        ["remove", id] => node.change(Change::Remove(id.parse()?)).wait().and(Ok(id))?.into(),
        ["status"] => format!("{:?}", node.status().wait()?),
        _ => Err("refused: send put KEY VALUE, get KEY, add ID ADDRESS, promote ID, remove ID or status")?,
    })
}
