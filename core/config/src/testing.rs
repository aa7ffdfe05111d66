//! Helpers for the tests of this crate.

use std::path::Path;

use crate::{Command, Config, InvalidConfig, Notice, load};

pub(crate) fn run(args: &[&str]) -> Result<(Config, Vec<Notice>), InvalidConfig> {
    run_with(args, &[])
}

pub(crate) fn run_with(args: &[&str], vars: &[(&str, &str)]) -> Result<(Config, Vec<Notice>), InvalidConfig> {
    let args: Vec<String> = args.iter().map(|s| (*s).to_owned()).collect();
    let vars: Vec<_> = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    match load(&args, &vars)? {
        Command::Serve { config, notices } => Ok((*config, notices)),
        Command::Print(text) => panic!("{text}"),
    }
}

/// Returns the reason why the arguments are refused.
pub(crate) fn error(args: &[&str]) -> String {
    let refusal = run(args).unwrap_err();
    assert_eq!(refusal.exit_code, 1, "{refusal:?}");
    refusal.fields.into_iter().find(|(k, _)| *k == "error").map_or(refusal.message, |(_, e)| e)
}

/// Returns all warnings with their fields, one in each line.
pub(crate) fn warnings(notices: &[Notice]) -> String {
    let warnings = notices.iter().filter(|notice| notice.warning);
    warnings.map(|notice| format!("{} {:?}\n", notice.message, notice.fields)).collect()
}

/// Makes `data_dir` look like the directory of a member.
pub(crate) fn create_log(data_dir: &Path) {
    let wal = data_dir.join("member/wal");
    std::fs::create_dir_all(&wal).unwrap();
    std::fs::write(wal.join("0000000000000000-0000000000000000.wal"), "").unwrap();
}
