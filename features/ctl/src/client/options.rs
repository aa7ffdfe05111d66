//! The `options` command: prints the global flags.

use clap::{Args as _, Command};

use crate::client::global::Global;
use crate::help::WIDTH;

/// Returns one line for each flag, in alphabetical order.
pub(crate) fn text() -> String {
    let command = Global::augment_args(Command::new("options"));
    let mut flags: Vec<(String, String, String)> = command
        .get_arguments()
        .filter_map(|flag| {
            let long = flag.get_long()?.to_owned();
            let short = flag.get_short().map_or("    ".to_owned(), |short| format!("-{short}, "));
            let kind =
                flag.get_value_names().and_then(<[_]>::first).map(ToString::to_string).unwrap_or_default();
            // Boolean flags need no value.
            let kind = if kind == "bool" { String::new() } else { format!(" {kind}") };
            let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
            Some((long.clone(), format!("  {short}--{long}{kind}"), help))
        })
        .collect();
    flags.sort();
    let width = flags.iter().map(|(_, flag, _)| flag.len()).max().unwrap_or_default();
    let lines = flags.iter().map(|(_, flag, help)| format!("{flag:width$}   {}\n", wrapped(help, width + 3)));
    format!("The following options can be passed to any command:\n\n{}", lines.collect::<String>())
}

/// Breaks a text that begins in the column `indent` into lines.
fn wrapped(text: &str, indent: usize) -> String {
    let (mut lines, mut column) = (String::new(), indent);
    for word in text.split(' ') {
        if column > indent && column + 1 + word.len() > WIDTH {
            lines += &format!("\n{:indent$}", "");
            column = indent;
        } else if column > indent {
            lines.push(' ');
            column += 1;
        }
        lines += word;
        column += word.len();
    }
    lines
}
