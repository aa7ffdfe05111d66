//! Registers an instance of a service in etcd's `naming` format, and prints all instances after each change.
//!
//!     naming SERVER TARGET NAME ADDRESS METADATA
//!
//! METADATA is JSON. Each line of the output is a JSON object with the instances by name. At the end of standard input, the
//! instance leaves. The conformance test `naming` runs this program together with etcd's Go packages.
#![allow(clippy::print_stdout, reason = "it prints the instances")]

use std::error::Error;
use std::time::Duration;

use serde_json::{Value, json};
use stanchion_client::naming::{Endpoint, Service};
use stanchion_client::{Client, Options};

const TTL: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [server, target, name, address, metadata] = args.as_slice() else {
        return Err("usage: naming SERVER TARGET NAME ADDRESS METADATA".into());
    };
    let client = Client::with_options(Options::new([server])?.request_timeout(TTL))?;
    let service = Service::new(&client, target)?;
    let lease = client.lease(TTL).await?;
    let endpoint = Endpoint { address: address.clone(), metadata: metadata.parse()? };
    service.add(name, &endpoint, Some(&lease)).await?;

    let mut resolver = service.resolver();
    let mut input =
        tokio::spawn(async { tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await });
    loop {
        tokio::select! {
            endpoints = resolver.next() => {
                let shown = |endpoint: &Endpoint| json!({ "Addr": endpoint.address, "Metadata": endpoint.metadata });
                println!("{}", endpoints?.iter().map(|(name, endpoint)| (name, shown(endpoint))).collect::<Value>());
            }
            _ = &mut input => return Ok(lease.revoke().await?),
        }
    }
}
