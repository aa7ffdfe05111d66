//! Settings of `--auto-join`: the flags that contradict it, and the file with the list of members.

use std::path::Path;

use stanchion_replica::membership::auto::List;

use super::initial;
use super::settings::Settings;
use super::{Config, InvalidConfig};

/// Maximum size of the file with the list, in bytes.
const LIST_BYTES_MAX: u64 = 64 << 10;

/// Reads `--initial-cluster-file`, and returns the list in the form of `--initial-cluster`. Commas or line ends separate
/// the entries of the file, and lines that begin with `#` are comments.
///
/// # Errors
/// The file cannot be read or has no valid list. The text names flag, file and cause.
pub fn read_member_list(path: &Path) -> Result<String, String> {
    let read = || {
        let text = stanchion_text::read(path, LIST_BYTES_MAX).map_err(|error| error.to_string())?;
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
        let list = lines.join(",");
        List::parse(&list).map(|_| initial::normalize(&list))
    };
    read().map_err(|cause| format!("--initial-cluster-file {}: {cause}", path.display()))
}

pub(super) fn check(c: &Config, s: &Settings) -> Result<(), InvalidConfig> {
    let has_file = c.initial_cluster_file.is_some();
    let refusal = if has_file && (s.is_set("initial-cluster") || c.discovery_srv.is_some()) {
        "--initial-cluster-file replaces --initial-cluster and --discovery-srv; choose one of them".to_owned()
    } else if has_file && !c.auto_join && !c.force_new_cluster {
        "--initial-cluster-file needs --auto-join".to_owned()
    } else if !c.auto_join {
        return Ok(());
    } else if c.discovery.is_some() {
        "--auto-join needs a list of members; replace --discovery-endpoints with --initial-cluster".to_owned()
    } else if c.force_new_cluster {
        "--force-new-cluster would make all other members discard their data at each start; start once with \
         --auto-join=false"
            .to_owned()
    } else if c.max_learners == 0 {
        "--auto-join adds members as learners; set --max-learners to at least 1".to_owned()
    } else if let (Err(cause), false) = (List::parse(&c.initial_cluster), has_file) {
        format!("--auto-join cannot use --initial-cluster: {cause}")
    } else {
        return Ok(());
    };
    Err(InvalidConfig::verify(refusal))
}

#[cfg(test)]
mod tests {
    use crate::{Command, load};

    fn list(flags: &str) -> Result<String, String> {
        let args: Vec<String> =
            flags.split(' ').chain(["--data-dir=/nonexistent"]).map(str::to_owned).collect();
        match load(&args, &[]).map_err(|refusal| refusal.to_string())? {
            Command::Serve { config, .. } => Ok(config.initial_cluster),
            Command::Print(text) => panic!("{text}"),
        }
    }

    #[test]
    fn the_file_has_the_list_in_lines_or_with_commas() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("members");
        let flags = format!("--auto-join --initial-cluster-file={}", path.display());
        assert!(list(&flags).unwrap_err().contains("members: No such file"));
        std::fs::write(
            &path,
            "\u{feff}default=http://localhost:2380\r\nb=http://b:1, c=http://c:1\n#d=http://d:1\n",
        )
        .unwrap();
        assert_eq!(list(&flags).unwrap(), "default=http://localhost:2380,b=http://b:1,c=http://c:1");
        let both = list(&format!("{flags} --initial-cluster=default=http://localhost:2380"));
        assert!(both.unwrap_err().contains("choose one"));
        assert!(list(&format!("{flags} --auto-join=false")).unwrap_err().contains("needs --auto-join"));
        assert!(list(&format!("{flags} --auto-join=false --force-new-cluster")).is_ok());
        for (text, words) in [
            ("\n".to_owned(), "it names no member"),
            ("a=http://a:1\nb=http://A:1".to_owned(), "occurs twice"),
            ("a=http://a:1\nb".to_owned(), "empty URL"),
            ("\n".repeat(70_000), "larger than"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert!(list(&flags).unwrap_err().contains(words), "{words}");
        }
    }

    #[test]
    fn only_a_member_with_a_log_starts_with_an_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let (path, wal) = (dir.path().join("members"), dir.path().join("wal"));
        let flags =
            format!("--auto-join --initial-cluster-file={} --wal-dir={}", path.display(), wal.display());
        std::fs::write(&path, "").unwrap();
        assert!(list(&flags).unwrap_err().contains("it names no member"));
        let options = stanchion_wal::Options::default().segment_size(4096);
        stanchion_wal::Wal::create(std::sync::Arc::new(stanchion_disk::RealDisk), &wal, b"", options)
            .unwrap();
        assert_eq!(list(&flags).unwrap(), "");
    }

    #[test]
    fn contradicting_flags_are_refused() {
        for (flags, words) in [
            ("--force-new-cluster", "start once with --auto-join=false"),
            ("--max-learners=0", "at least 1"),
            ("--discovery-endpoints=http://a:1 --discovery-token=t", "needs a list"),
            ("--initial-cluster=default", "cannot use --initial-cluster"),
        ] {
            assert!(list(&format!("--auto-join {flags}")).unwrap_err().contains(words), "{flags}");
        }
    }
}
