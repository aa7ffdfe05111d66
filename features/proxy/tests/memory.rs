//! Memory of idle connections. The test counts the allocations of the whole process, so it has its own program.

use std::alloc::System;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use clap::Parser as _;
use stanchion_proxy::gateway::{Cli, Command, Gateway};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[test]
fn an_idle_connection_has_no_buffers() {
    const CONNECTIONS: usize = 200;
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = format!("--endpoints={}", server.local_addr().unwrap());
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let gateway = tokio.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let Command::Start(start) = Cli::try_parse_from(["gateway", "start", &endpoints]).unwrap().command;
        let gateway = Gateway::open(&start, listener).await.unwrap();
        tokio::spawn(gateway.serve(CONNECTIONS, Duration::ZERO, std::future::pending::<()>()));
        address
    });
    let connect = || {
        let mut client = TcpStream::connect(gateway).unwrap();
        let (mut accepted, _) = server.accept().unwrap();
        // Data has been under way in both directions.
        client.write_all(&[1; 5000]).unwrap();
        accepted.read_exact(&mut [0; 5000]).unwrap();
        accepted.write_all(&[1; 5000]).unwrap();
        client.read_exact(&mut [0; 5000]).unwrap();
        [client, accepted]
    };
    let mut open = Vec::with_capacity(CONNECTIONS);
    open.push(connect());
    let region = Region::new(ALLOCATOR);
    open.extend((1..CONNECTIONS).map(|_| connect()));
    let change = region.change();
    let each = (change.bytes_allocated - change.bytes_deallocated) / (CONNECTIONS - 1);
    assert!(each < 4096, "{each} bytes for each connection");
}
