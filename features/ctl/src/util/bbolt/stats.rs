//! `stats`: prints totals of pages, keys and bytes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use clap::Args;
use stanchion_bolt::PageTotals;

use super::{begin, database_error};
use crate::failure::Failure;
use crate::util::{Context, error};

#[derive(Debug, Args)]
pub(crate) struct Stats {
    /// The database file, optionally followed by a prefix that selects buckets by name.
    file_and_prefix: Vec<OsString>,
}

pub(super) fn run(context: &mut Context, stats: &Stats) -> Result<(), Failure> {
    let (file, prefix) = match &stats.file_and_prefix[..] {
        [file] => (file, &b""[..]),
        [file, prefix] => (file, prefix.as_bytes()),
        args => return Err(error(format_args!("accepts between 1 and 2 arg(s), received {}", args.len()))),
    };
    let path = Path::new(file);
    let failed = |cause: stanchion_bolt::Error| database_error(path, &cause);
    let tx = begin(context, path)?;
    let (mut sum, mut count) = (PageTotals::default(), 0);
    for entry in tx.buckets() {
        let (name, value) = entry.map_err(failed)?;
        if value.is_some() || !name.starts_with(prefix) {
            continue;
        }
        if let Some(bucket) = tx.root().bucket(name).map_err(failed)? {
            sum.add(&tx.page_totals(&bucket).map_err(failed)?);
            count += 1;
        }
    }
    context.out.print(text(&sum, count, u64::from(tx.meta().page_size)));
    Ok(())
}

fn text(sum: &PageTotals, count: u64, page_size: u64) -> String {
    let percent =
        |part: u64, whole: u64| if whole == 0 { 0 } else { (part as f32 * 100.0 / whole as f32) as u64 };
    let branch_bytes = (sum.branch_pages + sum.branch_overflow) * page_size;
    let leaf_bytes = (sum.leaf_pages + sum.leaf_overflow) * page_size;
    format!(
        "Aggregate statistics for {count} buckets\n\n\
         Page count statistics\n\
         \tNumber of logical branch pages: {}\n\
         \tNumber of physical branch overflow pages: {}\n\
         \tNumber of logical leaf pages: {}\n\
         \tNumber of physical leaf overflow pages: {}\n\
         Tree statistics\n\
         \tNumber of keys/value pairs: {}\n\
         \tNumber of levels in B+tree: {}\n\
         Page size utilization\n\
         \tBytes allocated for physical branch pages: {branch_bytes}\n\
         \tBytes actually used for branch data: {} ({}%)\n\
         \tBytes allocated for physical leaf pages: {leaf_bytes}\n\
         \tBytes actually used for leaf data: {} ({}%)\n\
         Bucket statistics\n\
         \tTotal number of buckets: {}\n\
         \tTotal number on inlined buckets: {} ({}%)\n\
         \tBytes used for inlined buckets: {} ({}%)\n",
        sum.branch_pages,
        sum.branch_overflow,
        sum.leaf_pages,
        sum.leaf_overflow,
        sum.keys,
        sum.depth,
        sum.branch_used,
        percent(sum.branch_used, branch_bytes),
        sum.leaf_used,
        percent(sum.leaf_used, leaf_bytes),
        sum.buckets,
        sum.inline_buckets,
        percent(sum.inline_buckets, sum.buckets),
        sum.inline_used,
        percent(sum.inline_used, sum.leaf_used),
    )
}
