//! `copy-page`, `clear-page` and `clear-page-elements`: overwrite or clear single pages.

use clap::Args;
use stanchion_bolt::{Error, RawFile};

use super::Files;
use crate::failure::Failure;
use crate::util::{Context, error};

const ADVICE: &str = "Please consider executing `./bbolt surgery freelist abandon ...`";

#[derive(Debug, Args)]
pub(crate) struct Copy {
    #[command(flatten)]
    files: Files,
    /// Page to copy from.
    #[arg(long, required = true, value_name = "PAGE")]
    from_page: u64,
    /// Page to overwrite.
    #[arg(long, required = true, value_name = "PAGE")]
    to_page: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Clear {
    #[command(flatten)]
    files: Files,
    /// Page to clear.
    #[arg(long = "pageId", required = true, value_name = "PAGE")]
    page: u64,
}

#[derive(Debug, Args)]
pub(crate) struct ClearElements {
    #[command(flatten)]
    files: Files,
    /// Page to clear.
    #[arg(long = "pageId", required = true, value_name = "PAGE")]
    page: u64,
    /// Index of the first element to remove, counted from 0.
    #[arg(long, required = true, value_name = "INDEX")]
    from_index: i64,
    /// Index after the last element to remove; -1 for the end of the page.
    #[arg(long, required = true, value_name = "INDEX")]
    to_index: i64,
}

pub(super) fn copy(context: &mut Context, copy: &Copy) -> Result<(), Failure> {
    let (from, to) = (copy.from_page, copy.to_page);
    if from == to {
        return Err(error(format_args!("'--from-page' and '--to-page' have the same value: {from}")));
    }
    let has_freelist = copy.files.repair(context, |file| {
        let page = file.page(from)?;
        // The copy includes overflow pages, so the last page written must also be inside the file.
        file.page_bytes(to.saturating_add(page.overflow().into()))?;
        file.write_page(&page.with_id(to))?;
        Ok(file.newest_meta()?.1.freelist != u64::MAX)
    })?;
    if has_freelist {
        context.out.line(format_args!("WARNING: the free list might have changed.\n{ADVICE}"));
    }
    context.out.line(format_args!("The page {from} was successfully copied to page {to}"));
    Ok(())
}

pub(super) fn clear(context: &mut Context, clear: &Clear) -> Result<(), Failure> {
    remove(context, "clear-page", &clear.files, clear.page, (0, -1))?;
    context.out.line(format_args!("The page ({}) was cleared", clear.page));
    Ok(())
}

pub(super) fn clear_elements(context: &mut Context, clear: &ClearElements) -> Result<(), Failure> {
    let ClearElements { files, page, from_index: from, to_index: to } = clear;
    remove(context, "clear-page-element", files, *page, (*from, *to))?;
    context.out.line(format_args!("All elements in [{from}, {to}) in page {page} were cleared"));
    Ok(())
}

fn remove(
    context: &mut Context,
    command: &str,
    files: &Files,
    page: u64,
    range: (i64, i64),
) -> Result<(), Failure> {
    if page < 2 {
        return Err(error(format_args!("the pageId must be at least 2, but got {page}")));
    }
    let leaves_pages = files
        .repair(context, |file| remove_from(file, page, range))?
        .map_err(|reason| error(format_args!("{command} command failed: {reason}")))?;
    if leaves_pages {
        context.out.line(format_args!(
            "WARNING: The clearing has abandoned some pages that are not yet referenced from free list.\n{ADVICE}"
        ));
    }
    Ok(())
}

/// Removes a range of elements from a page. The inner error is bbolt's text for an invalid range. The inner
/// value tells whether pages may have become unreferenced.
fn remove_from(file: &RawFile, id: u64, range: (i64, i64)) -> Result<Result<bool, String>, Error> {
    let (from, to) = range;
    let mut page = file.page(id)?;
    let count = i64::from(page.count());
    if count == 0 {
        return Ok(Ok(false));
    }
    let end = if to == -1 { count } else { to };
    let fault = match () {
        () if !(0..count).contains(&from) => format!("the start index ({from}) is out of range [0, {count})"),
        () if !(0..=count).contains(&end) => format!("the end index ({to}) is out of range [0, {count}]"),
        () if from > end => format!("the start index ({from}) is bigger than the end index ({to})"),
        () if from == end => {
            format!("invalid: the start index ({from}) is equal to the end index ({to})")
        }
        () => {
            let shrunk = page.remove_elements(from as usize, end as usize, file.page_size())?;
            file.write_page(&page)?;
            return Ok(Ok(shrunk || page.type_name() == "branch"));
        }
    };
    Ok(Err(fault))
}
