//! Tests that the generated pages of the manual match the code.

use std::fmt::Write as _;
use std::path::Path;

use stanchion_server::config::reference;
use stanchion_server::metrics::Metrics;
use stanchion_server::refusal::EXPLAINED;

/// Line of a page after which all content is generated.
const MARK: &str = "<!-- The rest is generated: STANCHION_WRITE_DOCS=1 cargo test -p stanchion-server --test it manual -->\n";

/// Compares a page with the generated text, or writes the page if `STANCHION_WRITE_DOCS` is set.
fn check(page: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let text = std::fs::read_to_string(&path).unwrap();
    let (written, found) = text.split_once(MARK).unwrap_or_else(|| panic!("{page} lacks the line {MARK}"));
    if std::env::var_os("STANCHION_WRITE_DOCS").is_some() {
        std::fs::write(&path, format!("{written}{MARK}{generated}")).unwrap();
    } else {
        assert!(found == generated, "docs/{page} is out of date; write it again with the command in it");
    }
}

#[test]
fn configuration_has_every_flag() {
    check("configuration.md", &reference());
}

#[test]
fn commands_has_every_command_of_the_tools() {
    let server = stanchion_server::manual::server();
    check("commands.md", &stanchion_ctl::reference(server.find_subcommand("init").cloned()));
}

#[test]
fn monitoring_has_every_metric() {
    let mut table = String::from("\n| metric | type | labels | meaning |\n|---|---|---|---|\n");
    for family in Metrics::new(true).unwrap().families() {
        let labels: Vec<String> = family.labels.iter().map(|label| format!("`{label}`")).collect();
        let (name, kind, help) = (&family.name, family.kind, family.help.replace('|', "\\|"));
        let _ = writeln!(table, "| `{name}` | {kind} | {} | {help} |", labels.join(", "));
    }
    check("monitoring.md", &table);
}

#[test]
fn errors_have_a_cause_and_a_remedy() {
    let mut table = String::from("\n| message | code | cause | remedy |\n|---|---|---|---|\n");
    let mut all: Vec<_> = EXPLAINED.iter().collect();
    all.sort_by_key(|error| error.refusal.message.clone());
    for error in all {
        let (code, message) = (error.refusal.code, error.refusal.message.trim_start_matches("etcdserver: "));
        let quoted = if message.contains('`') { format!("`` {message} ``") } else { format!("`{message}`") };
        let _ = writeln!(table, "| {quoted} | {code:?} | {} | {} |", error.cause.trim(), error.remedy);
    }
    check("errors.md", &table);
}
