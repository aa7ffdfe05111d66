//! A log file that is replaced when it reaches a size. Settings and file names are those of lumberjack, the Go library
//! that etcd uses: `etcd.log` becomes `etcd-2026-01-31T23-59-00.000.log`.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chrono::{Local, NaiveDateTime, TimeDelta, Utc};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use stanchion_sync::Mutex;

/// Format of the time in the name of an old file.
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// Settings of `--log-rotation-config-json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// Maximum size of a file.
    bytes_max: u64,
    /// Days after which an old file is removed; 0 means never.
    days_max: u64,
    /// Number of old files to keep; 0 means all.
    files_max: u64,
    /// Whether names have the local time instead of UTC.
    is_local_time: bool,
    /// Whether old files are compressed with gzip.
    compresses: bool,
}

impl Rotation {
    /// The keys of the JSON object.
    pub const KEYS: [&str; 5] = ["maxsize", "maxage", "maxbackups", "localtime", "compress"];

    /// Returns the keys of the JSON object that [`parse`](Self::parse) ignores.
    #[must_use]
    pub fn unknown_keys(json: &str) -> Vec<String> {
        let settings: serde_json::Map<String, Value> = serde_json::from_str(json).unwrap_or_default();
        let is_known = |name: &String| Self::KEYS.iter().any(|key| name.eq_ignore_ascii_case(key));
        settings.into_iter().map(|(name, _)| name).filter(|name| !is_known(name)).collect()
    }

    /// Parses the JSON object. As in Go, the case of keys does not matter, and unknown keys are ignored.
    ///
    /// # Errors
    /// The text is not a JSON object, or a value has the wrong type.
    pub fn parse(json: &str) -> Result<Rotation, String> {
        let settings: serde_json::Map<String, Value> = serde_json::from_str(json)
            .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
        let get = |key: &str| {
            let found =
                settings.iter().find(|(name, value)| name.eq_ignore_ascii_case(key) && !value.is_null());
            found.map(|(_, value)| value)
        };
        let invalid = |key: &str, what: &str| format!("invalid log rotation config: {key} must be {what}");
        // A negative limit is the same as none.
        let number = |key| match get(key).map_or(Some(0), Value::as_i64) {
            Some(number) => Ok(u64::try_from(number).unwrap_or(0)),
            None => Err(invalid(key, "a whole number")),
        };
        let switch =
            |key| get(key).map_or(Some(false), Value::as_bool).ok_or_else(|| invalid(key, "true or false"));
        Ok(Rotation {
            bytes_max: Some(number("maxsize")?).filter(|mib| *mib > 0).unwrap_or(100).saturating_mul(1 << 20),
            days_max: number("maxage")?,
            files_max: number("maxbackups")?,
            is_local_time: switch("localtime")?,
            compresses: switch("compress")?,
        })
    }

    fn now(&self) -> NaiveDateTime {
        if self.is_local_time { Local::now().naive_local() } else { Utc::now().naive_utc() }
    }
}

/// The current log file. Each call of `write` must contain whole lines.
pub(super) struct RotatingFile {
    files: Files,
    file: File,
    /// Bytes that may still be written before the next rotation.
    bytes_left: u64,
    /// The last rotation has failed. Each write repeats it, without another warning.
    is_overdue: bool,
    tidying: Arc<Tidying>,
}

/// The jobs for old files. At most one runs, and at most one waits for it.
#[derive(Default)]
struct Tidying {
    running: Mutex<()>,
    is_pending: AtomicBool,
}

impl RotatingFile {
    /// Opens or creates the file, and its directory.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<RotatingFile> {
        let files = Files { path: std::path::absolute(path)?, rotation };
        files.create_dir()?;
        let file = append_to(&files.path, None).or_else(|error| {
            // The file may belong to another user, after a start as root.
            let is_moved = files.path.is_file() && files.retire().is_ok();
            if is_moved { append_to(&files.path, None) } else { Err(error) }
        })?;
        let bytes_left = files.rotation.bytes_max.saturating_sub(file.metadata()?.len());
        let opened = RotatingFile { files, file, bytes_left, is_overdue: false, tidying: Arc::default() };
        opened.begin_tidying();
        Ok(opened)
    }

    /// Removes and compresses old files on another thread. A compression takes too long for the writer of lines.
    fn begin_tidying(&self) {
        if self.tidying.is_pending.swap(true, Ordering::SeqCst) {
            return;
        }
        let warn = |error: io::Error| tracing::warn!(%error, "old log files cannot be removed or compressed");
        let (files, tidying) = (self.files.clone(), self.tidying.clone());
        let job = move || {
            let _running = tidying.running.lock();
            tidying.is_pending.store(false, Ordering::SeqCst);
            files.tidy(files.rotation.now()).unwrap_or_else(warn);
        };
        if let Err(error) = stanchion_pool::spawn(job) {
            self.tidying.is_pending.store(false, Ordering::SeqCst);
            warn(error);
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        let before = self.file.metadata()?;
        self.files.create_dir()?;
        self.files.retire()?;
        self.file = append_to(&self.files.path, Some(&before))?;
        self.begin_tidying();
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if lines.len() as u64 > self.bytes_left {
            match self.rotate() {
                Ok(()) => (self.bytes_left, self.is_overdue) = (self.files.rotation.bytes_max, false),
                Err(_) if self.is_overdue => {}
                Err(error) => {
                    self.is_overdue = true;
                    tracing::warn!(%error, "the log file cannot be rotated; it continues to grow");
                }
            }
        }
        self.bytes_left = self.bytes_left.saturating_sub(lines.len() as u64);
        self.file.write_all(lines).map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens a file for appending. A new one gets the mode of `model`, and its owner, if this process may set them.
fn append_to(path: &Path, model: Option<&Metadata>) -> io::Result<File> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    if let Some(model) = model {
        let _ = fchown(&file, Some(model.uid()), Some(model.gid()));
        let _ = file.set_permissions(model.permissions());
    }
    Ok(file)
}

/// A log file with its predecessors.
#[derive(Clone)]
struct Files {
    path: PathBuf,
    rotation: Rotation,
}

impl Files {
    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn create_dir(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o755).create(self.dir())
    }

    /// Gives the current file the name of an old one.
    fn retire(&self) -> io::Result<()> {
        match fs::rename(&self.path, self.unused_name(self.rotation.now())) {
            // Another program has moved the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed,
        }
    }

    /// Returns the parts of an old file's name before and after its time.
    fn around_time(&self) -> (String, String) {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        (format!("{stem}-"), extension.to_owned())
    }

    /// Returns the name for a file that ends at `time`, or a later one if that is taken.
    fn unused_name(&self, mut time: NaiveDateTime) -> PathBuf {
        let (before, after) = self.around_time();
        loop {
            let path = self.dir().join(format!("{before}{}{after}", time.format(TIME)));
            if !path.exists() && !path.with_added_extension("gz").exists() {
                return path;
            }
            time += TimeDelta::milliseconds(1);
        }
    }

    /// Lists the old files with their times, and whether they are compressed.
    fn old(&self) -> io::Result<Vec<(NaiveDateTime, PathBuf, bool)>> {
        let (before, after) = self.around_time();
        let time_in = |name: &str| {
            NaiveDateTime::parse_from_str(name.strip_prefix(&before)?.strip_suffix(&after)?, TIME).ok()
        };
        let mut old = Vec::new();
        for entry in fs::read_dir(self.dir())? {
            let entry = entry?;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                continue;
            }
            let name = entry.file_name().to_string_lossy().into_owned();
            let plain = time_in(&name);
            if let Some(time) = plain.or_else(|| time_in(name.strip_suffix(".gz")?)) {
                old.push((time, entry.path(), plain.is_none()));
            }
        }
        Ok(old)
    }

    /// Removes the files beyond the limits, and then compresses the others. Continues after an error, and returns the first.
    fn tidy(&self, now: NaiveDateTime) -> io::Result<()> {
        let Rotation { days_max, files_max, compresses, .. } = self.rotation;
        let old = self.old()?;
        // An interrupted compression leaves two files with the same time.
        let times: BTreeSet<NaiveDateTime> = old.iter().map(|(time, ..)| *time).collect();
        let (removed, kept): (Vec<_>, Vec<_>) = old.into_iter().partition(|(time, ..)| {
            let is_surplus = files_max > 0 && times.range(*time..).count() as u64 > files_max;
            is_surplus
                || days_max > 0 && u64::try_from((now - *time).num_days()).is_ok_and(|days| days >= days_max)
        });
        let plain = kept.iter().filter(|(.., is_compressed)| compresses && !is_compressed);
        let removals = removed.iter().map(|(_, path, _)| (path, fs::remove_file(path)));
        let steps = removals.chain(plain.map(|(_, path, _)| (path, compress(path))));
        let errors: Vec<String> =
            steps.filter_map(|(path, done)| Some(format!("{}: {}", path.display(), done.err()?))).collect();
        errors.into_iter().next().map_or(Ok(()), |first| Err(io::Error::other(first)))
    }
}

/// Replaces a file by its compressed form. After an error, only the file remains.
fn compress(path: &Path) -> io::Result<()> {
    let (mut plain, target) = (File::open(path)?, path.with_added_extension("gz"));
    let compressed = append_to(&target, Some(&plain.metadata()?))?;
    let write = || {
        compressed.set_len(0)?;
        let mut encoder = GzEncoder::new(compressed, Compression::default());
        io::copy(&mut plain, &mut encoder)?;
        stanchion_system::file::sync_all(&encoder.finish()?)?;
        fs::remove_file(path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&target)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use flate2::read::GzDecoder;

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    #[test]
    fn settings_are_read_like_in_go() {
        let read =
            Rotation::parse(r#"{"MaxSize": 2, "maxage": -1, "maxbackups": null, "compress": true, "x": 1}"#);
        let expected = Rotation {
            bytes_max: 2 << 20,
            days_max: 0,
            files_max: 0,
            is_local_time: false,
            compresses: true,
        };
        assert_eq!(read, Ok(expected));
        assert_eq!(Rotation::parse("{}").unwrap().bytes_max, 100 << 20);
        let refused = Rotation::parse(r#"{"maxsize": "1"}"#).unwrap_err();
        assert_eq!(refused, "invalid log rotation config: maxsize must be a whole number");
    }

    #[test]
    fn no_line_is_lost_or_split_and_a_restart_continues_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let (logs, rotation) =
            (dir.path().join("logs"), Rotation { bytes_max: 10, ..Rotation::parse("{}").unwrap() });
        let path = logs.join("etcd.log");
        for lines in [&["one\n"][..], &["two\n", "three\n", "longer than a file\n", "five\n"]] {
            let mut file = RotatingFile::open(&path, rotation.clone()).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            lines.iter().for_each(|line| file.write_all(line.as_bytes()).unwrap());
        }
        let contents: Vec<_> =
            names(&logs).iter().map(|name| fs::read_to_string(logs.join(name)).unwrap()).collect();
        assert_eq!(contents, ["one\ntwo\n", "three\n", "longer than a file\n", "five\n"]);
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o640);
    }

    #[test]
    fn old_files_are_removed_by_number_and_age_and_compressed() {
        let day = |day: u32, end: &str| format!("etcd-2026-01-{day:02}T00-00-00.000.log{end}");
        let foreign = ["etcd-audit.log", "etcd.log", "other-2020-01-01T00-00-00.000.log"].map(str::to_owned);
        let now = NaiveDateTime::parse_from_str("2026-01-05T01-00-00.000", TIME).unwrap();
        for (settings, kept) in [
            ("{}", vec![day(1, ".gz"), day(2, ""), day(3, ""), day(3, ".gz"), day(4, "")]),
            (r#"{"maxbackups": 3}"#, vec![day(2, ""), day(3, ""), day(3, ".gz"), day(4, "")]),
            (r#"{"maxage": 3, "compress": true}"#, vec![day(3, ".gz"), day(4, ".gz")]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for name in
                [day(1, ".gz"), day(2, ""), day(3, ""), day(3, ".gz"), day(4, "")].iter().chain(&foreign)
            {
                fs::write(dir.path().join(name), name).unwrap();
            }
            let files =
                Files { path: dir.path().join("etcd.log"), rotation: Rotation::parse(settings).unwrap() };
            files.tidy(now).unwrap();
            assert_eq!(names(dir.path()), [&kept[..], &foreign].concat(), "{settings}");
            if files.rotation.compresses {
                let compressed = File::open(dir.path().join(day(3, ".gz"))).unwrap();
                assert_eq!(io::read_to_string(GzDecoder::new(compressed)).unwrap(), day(3, ""));
            }
        }
    }

    #[test]
    fn an_obstacle_among_the_old_files_affects_no_other_file() {
        let day = |day: u32, end: &str| format!("etcd-2026-01-{day:02}T00-00-00.000.log{end}");
        let dir = tempfile::tempdir().unwrap();
        let path = |name: String| dir.path().join(name);
        [1, 2, 4, 6].into_iter().for_each(|number| fs::write(path(day(number, "")), "").unwrap());
        // Directories are no old files. One takes the name of a compressed file.
        [day(4, ".gz"), day(7, "")].into_iter().for_each(|name| fs::create_dir(path(name)).unwrap());
        // This link can be opened, but not read.
        std::os::unix::fs::symlink(dir.path(), path(day(5, ""))).unwrap();
        let rotation = Rotation::parse(r#"{"maxbackups": 4, "compress": true}"#).unwrap();
        let files = Files { path: path("etcd.log".to_owned()), rotation };
        let error = files.tidy(files.rotation.now()).unwrap_err().to_string();
        assert!(error.contains(&day(4, "")) || error.contains(&day(5, "")), "{error}");
        let expected = [day(2, ".gz"), day(4, ""), day(4, ".gz"), day(5, ""), day(6, ".gz"), day(7, "")];
        assert_eq!(names(dir.path()), expected);
    }

    #[test]
    fn rotation_continues_with_the_first_line_after_an_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        let (logs, moved) = (dir.path().join("logs"), dir.path().join("moved"));
        let rotation = Rotation { bytes_max: 10, ..Rotation::parse("{}").unwrap() };
        let mut file = RotatingFile::open(&logs.join("etcd.log"), rotation).unwrap();
        fs::rename(&logs, &moved).unwrap();
        fs::write(&logs, "").unwrap();
        ["too long for it\n", "a\n"].iter().for_each(|line| file.write_all(line.as_bytes()).unwrap());
        fs::remove_file(&logs).unwrap();
        file.write_all(b"b\n").unwrap();
        let contents = [moved, logs].map(|dir| fs::read_to_string(dir.join("etcd.log")).unwrap());
        assert_eq!(contents, ["too long for it\na\n", "b\n"]);
    }
}
