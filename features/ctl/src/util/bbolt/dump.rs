//! `dump`: prints pages in hexadecimal, 16 bytes per line.

use std::ffi::OsString;
use std::fmt::Write as _;

use super::{at_least, database_error, file_and_numbers, open_raw};
use crate::failure::Failure;
use crate::util::{Context, error};

const SEPARATOR: &str = "===============================================";
const LINE_BYTES: usize = 16;

pub(super) fn run(context: &mut Context, args: &[OsString]) -> Result<(), Failure> {
    if args.len() < 2 {
        return Err(at_least(2, args));
    }
    let (path, pages) = file_and_numbers(args)?;
    if pages.is_empty() {
        return Err(error("page id required"));
    }
    let file = open_raw(context, path)?;
    for (i, page) in pages.into_iter().enumerate() {
        if i > 0 {
            context.out.line(SEPARATOR);
        }
        let bytes = file.page_bytes(page).map_err(|cause| database_error(path, &cause))?;
        context.out.line(dump(&bytes, page * u64::from(file.page_size())));
    }
    Ok(())
}

/// Formats a hex dump. Lines equal to the previous one are omitted, except for the last line of the dump. One
/// line with `*` stands for each run of omitted lines.
fn dump(bytes: &[u8], start: u64) -> String {
    let mut text = String::new();
    let (mut before, mut skipped) = (&[][..], false);
    let last = bytes.len().saturating_sub(LINE_BYTES);
    for (i, line) in bytes.chunks(LINE_BYTES).enumerate() {
        let address = start + (i * LINE_BYTES) as u64;
        if line != before || i * LINE_BYTES == last {
            let _ = write!(text, "{address:07x}");
            for pair in line.chunks(2) {
                let _ = write!(text, " {}", hex::encode(pair));
            }
            text.push('\n');
            skipped = false;
        } else if !skipped {
            let _ = writeln!(text, "{address:07x} *");
            skipped = true;
        }
        before = line;
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn equal_lines_are_left_out_but_for_the_last() {
        let mut bytes = [0; 80];
        bytes[1] = 0xab;
        let zeros = " 0000".repeat(8);
        let expected =
            format!("0001000 00ab{}\n0001010{zeros}\n0001020 *\n0001040{zeros}\n", " 0000".repeat(7));
        assert_eq!(super::dump(&bytes, 4096), expected);
    }
}
