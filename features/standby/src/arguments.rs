//! The command line of `stanchion standby`.

use std::fs;

/// Help text of the command.
pub const USAGE: &str = "\
Keep a copy of a cluster up to date from its continuous backup, and serve reads from it

Usage: stanchion standby --from URL [FLAGS OF THE SERVER]

  --from URL                       The archive: the value of --backup-to of the cluster
  --backup-key-file FILE           File with the keys of an encrypted archive
  --backup-credentials-file FILE   File with the credentials for a bucket. Default: the environment

The other flags are those of the server, for example --data-dir, --listen-client-urls and --cert-file. They also apply
after 'stanchion ctl promote' has made the standby a cluster. 'stanchion --help' lists them.
";

/// Separates the flag `--from` from those of the server.
///
/// # Errors
/// [`USAGE`] if the user asks for help, or the reason why the command line is invalid.
pub fn parse(args: &[String]) -> Result<(String, Vec<String>), String> {
    let (mut from, mut rest) = (None, Vec::new());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            _ if wants_help(std::slice::from_ref(arg)) => return Err(USAGE.to_owned()),
            "--from" | "-from" => from = args.next().cloned(),
            text => match text.trim_start_matches('-').strip_prefix("from=") {
                Some(url) if text.starts_with('-') => from = Some(url.to_owned()),
                _ => rest.push(arg.clone()),
            },
        }
    }
    match from.filter(|from| !from.is_empty()) {
        Some(from) => Ok((from, rest)),
        None => Err("standby needs --from URL: the value of --backup-to of the cluster".to_owned()),
    }
}

/// Whether the command line asks for [`USAGE`].
#[must_use]
pub fn wants_help(args: &[String]) -> bool {
    args.iter().any(|arg| matches!(arg.as_str(), "--help" | "-h" | "help"))
}

/// Whether two values of `--backup-to` name one archive.
#[must_use]
pub fn is_same_place(one: &str, other: &str) -> bool {
    let place = |text: &str| {
        let path = fs::canonicalize(text.strip_prefix("file://").unwrap_or(text));
        path.map_or_else(|_| text.trim_end_matches('/').to_owned(), |path| path.display().to_string())
    };
    place(one) == place(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_archive_is_separated_from_the_flags_of_the_server() {
        for text in ["--from /a --name b", "--name b --from=/a", "--name b -from /a"] {
            assert_eq!(parse(&words(text)), Ok(("/a".to_owned(), words("--name b"))), "{text}");
        }
        assert_eq!(parse(&words("--name b --help")), Err(USAGE.to_owned()));
        for text in ["", "--from", "--from=", "--name b"] {
            assert!(parse(&words(text)).unwrap_err().contains("--from URL"), "{text}");
        }
    }

    #[test]
    fn one_directory_has_several_names() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        assert!(is_same_place(&path, &format!("{path}/../{}/", path.rsplit('/').next().unwrap())));
        assert!(is_same_place("s3://bucket/folder", "s3://bucket/folder/"));
        assert!(!is_same_place("s3://bucket/folder", "s3://bucket/other"));
    }
}
