//! Man pages and completion scripts of all programs, for packages.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::completion::with_tools;
use crate::{TOOLS, client, util};

/// Writes the files below `share` where systems look for them. `server` is the command line of the server.
///
/// # Errors
/// A directory or file cannot be written.
pub fn write(share: &Path, server: Command) -> io::Result<()> {
    let pages = share.join("man/man1");
    fs::create_dir_all(&pages)?;
    // Each command has a page of its own, such as etcdctl-get(1). Global flags are only on the program's page.
    for program in [server.clone(), client::shown("etcdctl"), util::completed("etcdutl")] {
        clap_mangen::generate_to(program, &pages)?;
    }
    let programs = [with_tools(server, TOOLS), client::completed("etcdctl"), util::completed("etcdutl")];
    for program in &programs {
        page(program, &pages)?;
    }
    for (shell, folder) in [
        (Shell::Bash, "bash-completion/completions"),
        (Shell::Zsh, "zsh/site-functions"),
        (Shell::Fish, "fish/vendor_completions.d"),
    ] {
        let folder = share.join(folder);
        fs::create_dir_all(&folder)?;
        for program in &programs {
            clap_complete::generate_to(shell, &mut program.clone(), program.get_name(), &folder)?;
        }
    }
    Ok(())
}

/// Writes the page of a program. Its synopsis does not repeat all flags.
fn page(program: &Command, folder: &Path) -> io::Result<()> {
    let name = program.get_name();
    let page = Man::new(program.clone().disable_help_subcommand(true));
    let mut file = File::create(folder.join(page.get_filename()))?;
    page.render_title(&mut file)?;
    page.render_name_section(&mut file)?;
    write!(file, ".SH SYNOPSIS\n.B {name}\n[flags]\n.br\n.B {name}\ncommand [arguments]\n")?;
    page.render_options_section(&mut file)?;
    page.render_subcommands_section(&mut file)?;
    page.render_extra_section(&mut file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_has_a_page_and_scripts_with_its_flags() {
        let share = tempfile::tempdir().unwrap();
        let server = Command::new("stanchion").arg(clap::Arg::new("data-dir").long("data-dir"));
        write(share.path(), server).unwrap();
        let read = |file: &str| fs::read_to_string(share.path().join(file)).unwrap();
        for (file, part) in [
            ("man/man1/stanchion.1", "data\\-dir"),
            ("man/man1/stanchion.1", "stanchion\\-ctl(1)"),
            ("man/man1/etcdctl.1", "\\-\\-endpoints"),
            ("man/man1/etcdctl-get.1", "\\-\\-prefix"),
            ("man/man1/etcdutl-snapshot-restore.1", "\\-\\-data\\-dir"),
            ("bash-completion/completions/stanchion.bash", "--data-dir"),
            ("zsh/site-functions/_etcdctl", "--endpoints"),
            ("fish/vendor_completions.d/etcdutl.fish", "hashkv"),
        ] {
            assert!(read(file).contains(part), "{file} lacks {part}");
        }
        assert!(!read("man/man1/etcdctl-get.1").contains("\\-\\-endpoints"));
    }
}
