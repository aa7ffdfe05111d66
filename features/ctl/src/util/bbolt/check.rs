//! `check`: verifies all pages, or the subtree of one page.

use std::path::Path;

use stanchion_bolt::PageKind;

use super::begin;
use crate::failure::Failure;
use crate::progress::Ticker;
use crate::util::{Context, error};

pub(super) fn run(context: &mut Context, path: &Path, from_page: u64) -> Result<(), Failure> {
    let tx = begin(context, path)?;
    let progress = Ticker::show("checking", 0, || 0);
    let findings: Vec<String> = match (from_page, tx.meta().high_water) {
        (0, _) => tx.check().iter().map(ToString::to_string).collect(),
        (page, end) if page < 2 || page >= end => vec![format!("page ID ({page}) out of range [2, {end})")],
        (page, _) => {
            let pages = tx.pages().unwrap_or_default();
            let is_free = pages.iter().any(|info| info.id == page && info.kind == PageKind::Free);
            let freed = is_free.then(|| format!("page {page}: reachable freed"));
            freed.into_iter().chain(tx.check_from(page).iter().map(ToString::to_string)).collect()
        }
    };
    drop(progress);
    if findings.is_empty() {
        context.out.line("OK");
        return Ok(());
    }
    for finding in &findings {
        context.out.line(finding);
    }
    context.out.line(format_args!("{} errors found", findings.len()));
    Err(error("invalid value"))
}
