//! Suggestions for mistyped commands, and for commands of the other tool.

use std::ffi::OsString;

use clap::Command;

use crate::tools::Tools;

/// How the two tools are called: the one for clusters and the one for files.
const AS_LINKS: [&str; 2] = ["etcdctl", "etcdutl"];
const AS_COMMANDS: [&str; 2] = ["stanchion ctl", "stanchion util"];

/// Returns the names of commands at the beginning of `words`.
fn names(tool: &Command, words: &[OsString]) -> Vec<String> {
    let (mut command, mut names) = (tool, Vec::new());
    for word in words {
        let Some(next) = command.find_subcommand(word) else { break };
        names.push(next.get_name().to_owned());
        command = next;
    }
    names
}

/// Returns the complete call of a command that `program` lacks and the other tool has: `etcdutl snapshot restore`.
pub(crate) fn in_other_tool(tools: Tools, program: &str, words: &[OsString]) -> Option<String> {
    let programs = if AS_LINKS.contains(&program) { AS_LINKS } else { AS_COMMANDS };
    let own = programs.iter().position(|name| *name == program)?;
    let found = (tools.parsed)().map(|tool| names(&tool, words));
    let other = 1 - own;
    (found[other].len() > found[own].len()).then(|| format!("{} {}", programs[other], found[other].join(" ")))
}

/// Returns the complete call for a command that was given to the server: `stanchion ctl put` for `put`, and also for
/// `ptu`.
pub(crate) fn call_of(tools: Tools, words: &[OsString]) -> Option<String> {
    let word = words.first()?.to_str().filter(|word| !word.starts_with('-'))?;
    if word == "version" {
        return Some("stanchion --version".to_owned());
    }
    let tools = (tools.parsed)();
    let found = [0, 1].map(|tool| (tool, names(&tools[tool], words)));
    // If both have the command, the first tool is the more common one.
    let (tool, found) = found.into_iter().rev().max_by_key(|(_, names)| names.len())?;
    if !found.is_empty() {
        return Some(format!("{} {}", AS_COMMANDS[tool], found.join(" ")));
    }
    let commands = tools.iter().zip(AS_COMMANDS).flat_map(|(tool, program)| {
        tool.get_subcommands()
            .map(move |command| (command.get_name(), format!("{program} {}", command.get_name())))
    });
    let own = ["demo-cluster", "gateway", "grpc-proxy", "init", "standby"]
        .map(|name| (name, format!("stanchion {name}")));
    let commands = commands.chain(own);
    let by_distance = commands.map(|(name, call)| (strsim::damerau_levenshtein(word, name), call));
    let (distance, call) = by_distance.min_by_key(|(distance, _)| *distance)?;
    (distance <= (word.len() / 4).max(1) && word.len() > 2).then_some(call)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TOOLS;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn commands_are_found_in_their_tool() {
        for (line, expected) in [
            ("put a b", Some("stanchion ctl put")),
            ("snapshot restore x", Some("stanchion util snapshot restore")),
            ("snapshot", Some("stanchion ctl snapshot")),
            ("version", Some("stanchion --version")),
            ("hashkv", Some("stanchion util hashkv")),
            ("ptu a b", Some("stanchion ctl put")),
            ("demo-clutser", Some("stanchion demo-cluster")),
            ("gatway start", Some("stanchion gateway")),
            ("--user", None),
            ("x", None),
        ] {
            assert_eq!(call_of(TOOLS, &words(line)).as_deref(), expected, "{line}");
        }
        let other = |program, line: &str| in_other_tool(TOOLS, program, &words(line));
        assert_eq!(other("etcdctl", "snapshot restore x").as_deref(), Some("etcdutl snapshot restore"));
        assert_eq!(other("stanchion util", "get a").as_deref(), Some("stanchion ctl get"));
        assert_eq!(other("etcdctl", "snapshot foo"), None);
    }
}
