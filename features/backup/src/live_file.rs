//! A small file with secrets that may be replaced while the process runs.

use std::fmt;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum length of the file.
const BYTES_MAX: u64 = 1 << 20;

/// Reads the text of a file.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    stanchion_text::read(path, BYTES_MAX).map_err(|error| error.to_string())
}

/// The value that was built from the last valid text of a file.
pub(crate) struct LiveFile<T> {
    path: PathBuf,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// Result of the last read, valid or not.
    read: Result<String, String>,
    value: Arc<T>,
}

impl<T> fmt::Debug for LiveFile<T> {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LiveFile").field(&self.path).finish()
    }
}

impl<T> LiveFile<T> {
    /// Takes the file's present text, and the value that was built from it.
    pub(crate) fn new(path: &Path, text: String, value: T) -> LiveFile<T> {
        LiveFile {
            path: path.to_owned(),
            state: Mutex::new(State { read: Ok(text), value: Arc::new(value) }),
        }
    }

    /// Reads the file and returns its value. A changed text goes to `build`, with the previous value. That value stays
    /// if the file is missing or invalid, for example in the middle of its replacement.
    pub(crate) fn get(&self, build: impl FnOnce(&str, &T) -> Result<T, String>) -> Arc<T> {
        let mut state = self.state.lock();
        // A pipe, such as `<(command)` in a shell, has its text only once.
        if self.path.metadata().is_ok_and(|found| !found.is_file()) {
            return state.value.clone();
        }
        let read = read(&self.path);
        if read != state.read {
            let file = self.path.display();
            match read.clone().and_then(|text| build(&text, &state.value)) {
                Ok(value) => {
                    tracing::info!(%file, "the backup uses the new content of a file");
                    state.value = Arc::new(value);
                }
                Err(error) => tracing::warn!(
                    %file,
                    error,
                    "the backup cannot use the new content of a file, and keeps the previous one; correct the file"
                ),
            }
            state.read = read;
        }
        state.value.clone()
    }
}
