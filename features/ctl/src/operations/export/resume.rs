//! Finds the position at which an interrupted export stopped.

use std::io::{self, BufRead};

use crate::operations::lines::{Head, Line};

const HEAD_START: &[u8] = br#"{"format_version""#;

/// Content of an existing output file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The file has no complete line.
    Nothing,
    Interrupted(Interrupted),
    Complete {
        revision: i64,
    },
}

/// The complete lines of an export without its last line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Interrupted {
    pub(super) head: Head,
    pub(super) last_key: Option<Vec<u8>>,
    pub(super) pairs: u64,
    /// Total length of these lines in bytes.
    pub(super) bytes: u64,
}

/// Reads the lines of a file. Returns an error if the file does not contain an export.
pub(super) fn examine(mut file: impl BufRead) -> io::Result<Found> {
    let (mut line, mut last) = (Vec::new(), Vec::new());
    let (mut lines, mut bytes) = (0_u64, 0_u64);
    let mut head = None;
    loop {
        line.clear();
        let length = file.read_until(b'\n', &mut line)?;
        if line.last() != Some(&b'\n') {
            // An interrupted write may leave an incomplete line.
            if lines == 0 && !line.iter().zip(HEAD_START).all(|(found, wanted)| found == wanted) {
                return Err(foreign("the file holds something else than an export"));
            }
            break;
        }
        if lines == 0 {
            let Ok(Line::Head(found)) = parse(&line) else {
                return Err(foreign("the file holds something else than an export"));
            };
            head = Some(found);
        }
        lines += 1;
        bytes += length as u64;
        std::mem::swap(&mut line, &mut last);
    }
    let Some(head) = head else { return Ok(Found::Nothing) };
    let last_key = match parse(&last) {
        Ok(Line::Head(_)) => None,
        Ok(Line::End(_)) => return Ok(Found::Complete { revision: head.revision }),
        Ok(Line::Pair(pair)) => Some(pair.key()),
        Err(error) => Some(Err(error)),
    };
    let last_key = last_key.transpose().map_err(|error| {
        foreign(&format!("line {lines} is damaged ({error}); remove the file and export again"))
    })?;
    Ok(Found::Interrupted(Interrupted { head, last_key, pairs: lines - 1, bytes }))
}

fn parse(line: &[u8]) -> Result<Line, String> {
    std::str::from_utf8(line).map_err(|error| error.to_string()).and_then(|text| Line::parse(text.trim_end()))
}

fn foreign(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "{\"format_version\":1,\"cluster_id\":\"a6\",\"revision\":7,\"prefix\":\"/a\"}\n";
    const PAIR: &str = "{\"key\":\"/a/1\",\"value\":\"x\"}\n";

    #[test]
    fn an_export_continues_behind_its_last_complete_line() {
        let whole = [HEAD, PAIR, "{\"key\":\"/a/2\",\"value\":\"y\"}\n"].concat();
        for cut in 0..=whole.len() {
            let complete = whole[..cut].matches('\n').count();
            let found = examine(&whole.as_bytes()[..cut]).unwrap();
            let Found::Interrupted(found) = found else {
                assert_eq!((complete, found), (0, Found::Nothing));
                continue;
            };
            let last = [None, None, Some(b"/a/1".to_vec()), Some(b"/a/2".to_vec())];
            assert_eq!((found.pairs, &found.last_key), (complete as u64 - 1, &last[complete]), "{cut}");
            let end = whole[..cut].rfind('\n').unwrap() + 1;
            assert_eq!((found.bytes, found.head.revision), (end as u64, 7));
        }
    }

    #[test]
    fn other_files_are_not_changed() {
        let complete = [HEAD, PAIR, "{\"pairs\":1}\n"].concat();
        assert_eq!(examine(complete.as_bytes()).unwrap(), Found::Complete { revision: 7 });
        for text in ["notes\n", "notes", PAIR, "\n"] {
            let error = examine(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("something else than an export"), "{text}: {error}");
        }
        let damaged = [HEAD, "\0\0\0\n"].concat();
        assert!(examine(damaged.as_bytes()).unwrap_err().to_string().contains("line 2 is damaged"));
    }
}
