//! Fuzzes the parser of `--limits-file`. It must accept the file, or return an error that names it.

use std::io::Write as _;

use stanchion_front::LimitsFile;
use tempfile::NamedTempFile;

pub(crate) fn run(bytes: &[u8]) {
    let mut file = NamedTempFile::new().expect("a temporary file");
    file.write_all(bytes).expect("a temporary file");
    if let Err(error) = LimitsFile::read(file.path()) {
        let cause = error.strip_prefix(&format!("{}: ", file.path().display()));
        assert!(cause.is_some_and(|cause| !cause.is_empty()), "{error:?} lacks the file or the cause");
    }
}
