//! Completion scripts for shells.

use clap::Command;
use clap_complete::{Shell, generate};

use crate::tools::Tools;

/// Returns the script for `program`. `own` is its command. `stanchion ctl` and `stanchion util` get the same script,
/// because a shell has only one for `stanchion`.
pub(crate) fn script(shell: Shell, program: &'static str, own: Command, tools: Tools) -> Vec<u8> {
    let (name, mut command) = match program.split_once(' ') {
        Some((outer, _)) => (outer, with_tools(Command::new(outer), tools)),
        None => (program, own),
    };
    let mut script = Vec::new();
    generate(shell, &mut command, name, &mut script);
    script
}

/// Adds `ctl` and `util` to the command of the program that contains them.
pub(crate) fn with_tools(outer: Command, tools: Tools) -> Command {
    let name = outer.get_name().to_owned();
    outer.subcommands((tools.completed)().map(|tool| {
        let whole = format!("{name} {}", tool.get_name());
        tool.bin_name(whole)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TOOLS, client, util};

    #[test]
    fn scripts_complete_the_program_as_it_is_called() {
        let script = |program, own| String::from_utf8(script(Shell::Bash, program, own, TOOLS)).unwrap();
        let both = script("stanchion ctl", client::completed("ctl"));
        assert_eq!(both, script("stanchion util", util::completed("util")));
        for part in ["stanchion__subcmd__ctl,get)", "stanchion__subcmd__util,hashkv)", "--endpoints"] {
            assert!(both.contains(part), "{part}: {both}");
        }
        assert!(script("etcdctl", client::completed("etcdctl")).contains("etcdctl,get)"));
        assert!(script("etcdutl", util::completed("etcdutl")).contains("etcdutl,hashkv)"));
    }
}
