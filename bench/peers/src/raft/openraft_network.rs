//! Network for openraft. Entries for a node with an address are pipelined over TCP. All other messages are calls of the receiver.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::openraft::{Node, Types};

#[derive(Clone)]
pub struct Network {
    pub nodes: Arc<OnceLock<Vec<Node>>>,
    /// Whether calls are pipelined too.
    pub is_eager: bool,
}

pub struct Connection {
    node: Node,
    address: String,
    is_eager: bool,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let nodes = self.nodes.get().expect("nodes send nothing before they are initialized");
        Connection {
            node: nodes[target as usize - 1].clone(),
            address: node.addr.clone(),
            is_eager: self.is_eager,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        Connection { address: String::new(), is_eager: false, ..self.new_client(target, node).await }
    }
}

type Reply<T> = Result<T, RPCError<Types>>;

fn lost(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Reply<AppendResult<Types>> {
        Ok(self.node.append_entries(request).await.map_err(lost)?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Reply<BoxStream<'s, Reply<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.address.is_empty() && !self.is_eager {
            return stream_append_sequential(self, requests, option);
        }
        Box::pin(async move {
            if self.address.is_empty() {
                return Ok(self.node.stream_append(requests).map(|result| Ok(result.map_err(lost)?)).boxed());
            }
            let (input, output) = split(TcpStream::connect(&self.address).await.map_err(lost)?);
            let mut writer = JoinSet::new();
            writer.spawn(write(output, requests));
            let results = read(input).map(move |result: StreamAppendResult<Types>| {
                let _ends_with_the_stream = &writer;
                Ok(result.map_err(Into::into))
            });
            Ok(results.boxed())
        })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        Ok(self.node.vote(request).await.map_err(lost)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.node.install_full_snapshot(vote, snapshot).await.map_err(lost)?)
    }
}

/// Serves streams of entries for `node`, and returns its address.
pub async fn listen(node: Node) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (input, output) = split(socket);
            let results =
                node.stream_append(read(input)).filter_map(|result| std::future::ready(result.ok()));
            tokio::spawn(write::<StreamAppendResult<Types>>(
                output,
                results.map(|it| it.map_err(Into::into)),
            ));
        }
    });
    Ok(address)
}

fn split(socket: TcpStream) -> (OwnedReadHalf, OwnedWriteHalf) {
    socket.set_nodelay(true).expect("the socket is open");
    socket.into_split()
}

/// Writes each item after its length. Items that are ready share a system call.
async fn write<T: Serialize>(
    mut output: OwnedWriteHalf,
    items: impl Stream<Item = T>,
) -> std::io::Result<()> {
    let mut batches = pin!(items.ready_chunks(64));
    while let Some(batch) = batches.next().await {
        let mut bytes = Vec::new();
        for item in batch {
            let encoded = postcard::to_stdvec(&item).map_err(std::io::Error::other)?;
            bytes.extend((encoded.len() as u32).to_be_bytes());
            bytes.extend(encoded);
        }
        output.write_all(&bytes).await?;
    }
    Ok(())
}

fn read<T: DeserializeOwned>(input: OwnedReadHalf) -> impl Stream<Item = T> {
    stream::unfold(BufReader::new(input), |mut input| async move {
        let mut bytes = vec![0; input.read_u32().await.ok()? as usize];
        input.read_exact(&mut bytes).await.ok()?;
        Some((postcard::from_bytes(&bytes).expect("this program has written it"), input))
    })
}
