//! The commands `get`, `put` and `del`. The `txn` command uses the same grammar for its operations.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use stanchion_client::grpc::Method;
use stanchion_client::prefix_end;
use stanchion_client::proto::range_request::{SortOrder, SortTarget};
use stanchion_client::proto::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RangeStreamResponse,
};

use crate::client::arguments::{Interval, bad_arguments};
use crate::client::global::{Global, Session};
use crate::client::remote::Refusal;
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::output::{Format, quoted};

/// Delay before a range is deleted, during which the user can interrupt the command.
const REPRIEVE: Duration = Duration::from_secs(2);

/// Returns the fields `key` and `range_end` of a request.
fn range(Interval { prefix, from_key }: Interval, words: &[OsString]) -> Result<(Bytes, Bytes), Failure> {
    const OPEN: Bytes = Bytes::from_static(b"\0");
    if prefix && from_key {
        return Err(bad_arguments("`--prefix` and `--from-key` cannot be set at the same time, choose one"));
    }
    if words.len() > 1 && (prefix || from_key) {
        return Err(bad_arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    let word = |place: usize| {
        words.get(place).map(|word| Bytes::copy_from_slice(word.as_bytes())).unwrap_or_default()
    };
    let key = word(0);
    Ok(match key.is_empty() {
        true if prefix || from_key => (OPEN, OPEN),
        _ if prefix => (key.clone(), prefix_end(&key)),
        _ if from_key => (key, OPEN),
        _ => (key, word(1)),
    })
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Get {
    /// The key, or the first key and the exclusive end of a range
    #[arg(value_names = ["KEY", "END"])]
    words: Vec<OsString>,
    #[command(flatten)]
    interval: Interval,
    /// Consistency. l: linearizable. s: serializable, a local read of one member that may return older data
    #[arg(long, default_value = "l", value_name = "l|s")]
    consistency: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "", hide_default_value = true)]
    order: String,
    /// Sort by CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "", hide_default_value = true, value_name = "FIELD")]
    sort_by: String,
    /// Maximum number of keys
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true)]
    limit: i64,
    /// Read the state at this revision
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true)]
    rev: i64,
    /// Print keys without values
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys. Needs --write-out=fields
    #[arg(long)]
    count_only: bool,
    /// Print values without keys. Needs --write-out=simple
    #[arg(long)]
    print_value_only: bool,
    /// Select keys that were created at this revision or later
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true, value_name = "REV")]
    min_create_rev: i64,
    /// Select keys that were created at this revision or earlier
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true, value_name = "REV")]
    max_create_rev: i64,
    /// Select keys that were last changed at this revision or later
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true, value_name = "REV")]
    min_mod_rev: i64,
    /// Select keys that were last changed at this revision or earlier
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true, value_name = "REV")]
    max_mod_rev: i64,
    /// Receive the response in parts. Needs a server of version 3.7
    #[arg(long)]
    stream: bool,
}

/// Tells whether `--consistency` selects a serializable read.
pub(crate) fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => Err(Failure::new(exit_code::NOT_SUPPORTED, format!("unknown consistency flag {consistency:?}"))),
    }
}

impl Get {
    pub(crate) fn request(&self) -> Result<RangeRequest, Failure> {
        if self.words.is_empty() {
            return Err(bad_arguments(
                "get command needs one argument as key and an optional argument as range_end",
            ));
        }
        let range = range(self.interval, &self.words);
        if self.keys_only && self.count_only {
            return Err(bad_arguments(
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
            ));
        }
        let serializable = is_serializable(&self.consistency)?;
        let (key, range_end) = range?;
        let unsupported = |reason: String| Err(Failure::new(exit_code::NOT_SUPPORTED, reason));
        let sort_order = match self.order.to_uppercase().as_str() {
            "" => SortOrder::None,
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            _ => return unsupported(format!("bad sort order {}", self.order)),
        };
        let sort_target = match self.sort_by.to_uppercase().as_str() {
            "" | "KEY" => SortTarget::Key,
            "CREATE" => SortTarget::Create,
            "MODIFY" => SortTarget::Mod,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            _ => return unsupported(format!("bad sort target {}", self.sort_by)),
        };
        for (name, min, max) in [
            ("CreateRev", self.min_create_rev, self.max_create_rev),
            ("ModRev", self.min_mod_rev, self.max_mod_rev),
        ] {
            if max > 0 && min > max {
                return unsupported(format!("getMin{name}(={min}) > getMax{name}(={max})"));
            }
        }
        Ok(RangeRequest {
            key,
            range_end,
            limit: self.limit,
            revision: self.rev.max(0),
            // Keys arrive in ascending order even without sorting.
            sort_order: match (sort_order, sort_target) {
                (SortOrder::Ascend, SortTarget::Key) => SortOrder::None,
                (order, _) => order,
            }
            .into(),
            sort_target: sort_target.into(),
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
        })
    }

    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = self.request()?;
        let session = global.open().await?;
        if self.count_only && session.printer.format() != Format::Fields {
            return Err(bad_arguments("--count-only is only for `--write-out=fields`"));
        }
        if self.print_value_only && session.printer.format() != Format::Simple {
            return Err(bad_arguments("print-value-only is only for `--write-out=simple`"));
        }
        let answer =
            if self.stream { streamed(&session, &request).await? } else { session.call(&request).await? };
        let printer = if self.print_value_only { session.printer.without_keys() } else { session.printer };
        printer.print(&answer)?;
        // The program ends now, so freeing a large response would only cost time.
        std::mem::forget(answer);
        Ok(())
    }
}

/// Reads with a streamed response and joins its parts.
async fn streamed(session: &Session, request: &RangeRequest) -> Result<RangeResponse, Refusal> {
    let mut stream = session.client.stream(Method::RangeStream, request).await.map_err(Refusal::new)?;
    let mut whole = RangeResponse::default();
    while let Some(part) = stream.next::<RangeStreamResponse>().await.map_err(Refusal::new)? {
        let Some(part) = part.range_response else { continue };
        whole.header = part.header.or(whole.header);
        whole.kvs.extend(part.kvs);
        whole.more |= part.more;
        whole.count = whole.count.max(part.count);
    }
    Ok(whole)
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Put {
    /// The key and its value. Without a value, the command reads standard input to its end
    #[arg(value_names = ["KEY", "VALUE"])]
    words: Vec<OsString>,
    /// Attach the key to this lease, which deletes the key when it ends. The id is hexadecimal
    #[arg(long, default_value = "0", hide_default_value = true)]
    lease: String,
    /// Print the previous pair too
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    ignore_lease: bool,
}

impl Put {
    /// Builds the request. `input` reads the value if it is not among the arguments.
    pub(crate) fn request(&self, input: impl FnOnce() -> Vec<u8>) -> Result<PutRequest, Failure> {
        const COUNT: &str = "put command needs 1 argument and input from stdin or 2 arguments";
        let Some(key) = self.words.first() else { return Err(bad_arguments(COUNT)) };
        let value = match self.words.get(1) {
            Some(_) if self.ignore_value => {
                return Err(bad_arguments("put command needs only 1 argument when 'ignore-value' is set"));
            }
            Some(value) => value.as_bytes().to_vec(),
            None if self.ignore_value => Vec::new(),
            None => match input() {
                value if value.is_empty() => return Err(bad_arguments(COUNT)),
                value => value,
            },
        };
        let lease = numbers::signed(&self.lease, 16)
            .map_err(|error| bad_arguments(format!("bad lease ID ({error}), expecting ID in Hex")))?;
        Ok(PutRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: value.into(),
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }

    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = self.request(|| {
            let mut value = Vec::new();
            // After a read error, the value is empty.
            let read = io::stdin().lock().read_to_end(&mut value);
            read.map(|_| value).unwrap_or_default()
        })?;
        let session = global.open().await?;
        session.printer.print(&session.call(&request).await?)
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Del {
    /// The key, or the first key and the exclusive end of a range
    #[arg(value_names = ["KEY", "END"])]
    words: Vec<OsString>,
    #[command(flatten)]
    interval: Interval,
    /// Print the deleted pairs
    #[arg(long)]
    prev_kv: bool,
    /// Delete the range from KEY to END without a delay
    #[arg(long)]
    range: bool,
}

impl Del {
    pub(crate) fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        if self.words.is_empty() || self.words.len() > 2 {
            return Err(bad_arguments(
                "del command needs one argument as key and an optional argument as range_end",
            ));
        }
        let (key, range_end) = range(self.interval, &self.words)?;
        if let [first, end] = self.words.as_slice()
            && !self.range
        {
            // Ignored: a closed stderr leaves no place for the warning.
            let _ = writeln!(
                io::stderr(),
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
                quoted(first.as_bytes()),
                quoted(end.as_bytes()),
            );
            std::thread::sleep(REPRIEVE);
        }
        Ok(DeleteRangeRequest { key, range_end, prev_kv: self.prev_kv })
    }

    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = self.request()?;
        let session = global.open().await?;
        session.printer.print(&session.call(&request).await?)
    }
}
