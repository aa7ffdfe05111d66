//! `pages`: prints a table of all pages.

use std::path::Path;

use stanchion_bolt::PageKind;

use super::{begin, database_error};
use crate::failure::Failure;
use crate::util::Context;

pub(super) fn run(context: &mut Context, path: &Path) -> Result<(), Failure> {
    let tx = begin(context, path)?;
    let pages = tx.pages().map_err(|cause| database_error(path, &cause))?;
    context.out.line("ID       TYPE       ITEMS  OVRFLW");
    context.out.line("======== ========== ====== ======");
    for page in pages {
        let name = match page.kind {
            PageKind::Meta => "meta",
            PageKind::Branch => "branch",
            PageKind::Leaf => "leaf",
            PageKind::Freelist => "freelist",
            PageKind::Free => "free",
        };
        let shown = |number: String, is_shown| if is_shown { number } else { String::new() };
        let count = shown(page.count.to_string(), page.kind != PageKind::Free);
        let overflow = shown(page.overflow.to_string(), page.overflow > 0);
        context.out.line(format_args!("{:<8} {name:<10} {count:<6} {overflow:<6}", page.id));
        if context.out.is_closed() {
            break;
        }
    }
    Ok(())
}
