//! Workload with reads: single keys, ranges, pages and counts, at current or past revisions.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_api::etcdserverpb::{RangeRequest, ResponseHeader};

use super::{Common, Data, DataArgs, wrong_answer};
use crate::cluster::Cluster;
use crate::connection::{Connection, Method};
use crate::engine::{Thread, Workload};
use crate::error::Failure;
use crate::keys::below;

/// Kind of the reads of `--hot-key`.
pub(crate) const HOT_KEY: &str = "+ hot key";
/// Pause between two of them.
const HOT_KEY_PAUSE: Duration = Duration::from_millis(2);

/// Kind of read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Shape {
    /// One key.
    Point,
    /// A range that holds exactly --limit keys.
    Span,
    /// The first --limit keys of a range without end, from a key in the first tenth on.
    Page,
    /// The number of all keys.
    Count,
}

/// Flags of reads.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ReadArgs {
    /// Kind of read
    #[arg(long, value_enum, default_value_t = Shape::Point)]
    shape: Shape,
    /// Keys per span or page
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Request keys without values
    #[arg(long)]
    keys_only: bool,
    /// Read without a quorum, from the member's own store
    #[arg(long)]
    serializable: bool,
    /// Read at a random revision among this many before the current one
    #[arg(long, default_value_t = 0)]
    back: u64,
}

/// Flags of `load range`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RangeArgs {
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    read: ReadArgs,
    /// Another client reads one key again and again, on a connection of its own
    #[arg(long)]
    hot_key: bool,
}

/// Each operation reads once.
pub(crate) struct Range {
    data: Data,
    read: ReadArgs,
    hot_key: bool,
}

/// Checked fields of a response. The client does not decode the pairs, because it shares the cores with the
/// server.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Summary {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    #[prost(bool, tag = "3")]
    pub(super) more: bool,
    #[prost(int64, tag = "4")]
    pub(super) count: i64,
}

impl RangeArgs {
    pub(crate) fn workload(&self, common: &Common) -> Result<Range, Failure> {
        let data = self.data.data(common);
        self.read.check(&data)?;
        Ok(Range { data, read: self.read.clone(), hot_key: self.hot_key })
    }
}

impl ReadArgs {
    pub(super) fn check(&self, data: &Data) -> Result<(), Failure> {
        if self.shape == Shape::Span && u64::from(self.limit) > data.keys.count() {
            let keys = data.keys.count();
            return Err(Failure::Settings(format!(
                "a span of {} keys among {keys}: there are no such",
                self.limit
            )));
        }
        Ok(())
    }

    /// The request, and the expected number of keys if it is known.
    fn request(&self, thread: &Thread, data: &Data) -> (RangeRequest, Option<u64>) {
        let random = &mut thread.random.borrow_mut();
        let limit = u64::from(self.limit);
        let count = data.keys.count();
        let (key, range_end, limit, found) = match self.shape {
            Shape::Point => (data.keys.at(data.keys.choose(random)), Bytes::new(), 0, 1),
            Shape::Span => {
                let from = below(random, count - limit + 1);
                (data.keys.at(from), data.keys.at(from + limit), 0, limit)
            }
            Shape::Page => {
                let from = below(random, (count / 10).max(1));
                (data.keys.at(from), Bytes::from_static(&[0]), i64::from(self.limit), count - from)
            }
            Shape::Count => (data.keys.at(0), data.keys.end(), 0, count),
        };
        let request = RangeRequest {
            key,
            range_end,
            limit,
            keys_only: self.keys_only,
            count_only: self.shape == Shape::Count,
            serializable: self.serializable,
            ..Default::default()
        };
        // Other keys of the same run may follow in a range without an end.
        (request, (self.shape != Shape::Page).then_some(found))
    }
}

/// A client with the newest revision that it has seen.
pub(crate) struct Reader {
    pub(super) connection: Connection,
    newest: Cell<i64>,
}

impl Reader {
    pub(super) fn new(connection: &Connection) -> Reader {
        Reader { connection: connection.clone(), newest: Cell::new(0) }
    }

    /// Reads once.
    pub(super) async fn read(&self, thread: &Thread, data: &Data, args: &ReadArgs) -> Result<(), Failure> {
        let (mut request, found) = args.request(thread, data);
        if args.back > 0 {
            let back = below(&mut thread.random.borrow_mut(), args.back + 1);
            request.revision = self.newest.get().saturating_sub_unsigned(back).max(0);
        }
        let answer: Summary = self.connection.unary(Method::Range, &request).await?;
        self.newest.set(answer.header.map_or(0, |header| header.revision));
        match found {
            // Past revisions may have fewer keys.
            Some(found) if args.back == 0 && u64::try_from(answer.count) != Ok(found) => {
                Err(wrong_answer(thread, format!("found {} keys where {found} were put", answer.count)))
            }
            _ => Ok(()),
        }
    }
}

/// Reads `key` until the end of the run.
async fn keep_reading(thread: Rc<Thread>, connection: Connection, key: Bytes) {
    let request = RangeRequest { key, ..Default::default() };
    loop {
        tokio::time::sleep(HOT_KEY_PAUSE).await;
        let begun = Instant::now();
        match connection.unary::<Summary>(Method::Range, &request).await {
            Ok(_) => thread.recorder.borrow_mut().took(1, begun, begun.elapsed()),
            Err(failure) => return thread.stop(failure),
        }
    }
}

impl Workload for Range {
    type Client = Reader;

    fn kinds(&self) -> Vec<&'static str> {
        if self.hot_key { vec!["range", HOT_KEY] } else { vec!["range"] }
    }

    async fn prepare(&self, cluster: &Cluster) -> Result<(), Failure> {
        cluster.fill(&self.data.keys, &self.data.values).await
    }

    async fn run_alongside(&self, thread: &Rc<Thread>) -> Result<(), Failure> {
        if self.hot_key && thread.number == 0 {
            let connection = thread.cluster.connect(0).await?;
            tokio::task::spawn_local(keep_reading(thread.clone(), connection, self.data.keys.at(0)));
        }
        Ok(())
    }

    async fn client(&self, _thread: &Thread, connection: &Connection) -> Result<Reader, Failure> {
        Ok(Reader::new(connection))
    }

    async fn operate(&self, thread: &Thread, client: &mut Reader, _due: Instant) -> Result<usize, Failure> {
        client.read(thread, &self.data, &self.read).await?;
        Ok(0)
    }
}
