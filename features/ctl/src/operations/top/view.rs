//! Text of the `top` screen: a summary, one line per member, the heaviest clients, and the largest prefixes.

use stanchion_checks::flows::Flows;
use stanchion_checks::survey::Cluster;
use unicode_width::UnicodeWidthChar as _;

use super::clients;
use super::load::{Load, loads};
use crate::operations::du::Usage;
use crate::operations::print::readable;
use crate::output::size;

const NAME_LETTERS_MAX: usize = 16;

/// Data to display. Each part may be missing.
#[derive(Default)]
pub(super) struct View {
    pub(super) now: Option<Cluster>,
    pub(super) before: Option<Cluster>,
    pub(super) flows: Flows,
    /// Reason why the last round failed.
    pub(super) error: Option<String>,
    pub(super) prefixes: Prefixes,
}

#[derive(Default)]
pub(super) enum Prefixes {
    #[default]
    NotWanted,
    Reading,
    Read(Usage),
    Failed(String),
}

impl View {
    pub(super) fn add(&mut self, cluster: Cluster) {
        self.before = self.now.replace(cluster);
        self.error = None;
    }

    /// Returns the screen: exactly `height` lines of at most `width` columns.
    pub(super) fn screen(&self, width: usize, height: usize) -> Vec<String> {
        let mut lines = self.report();
        let prefixes = self.prefix_lines();
        // The prefixes appear on request, so they take the place of the last clients.
        lines.truncate(height.saturating_sub(prefixes.len() + 2).max(height / 3));
        lines.push(String::new());
        lines.extend(prefixes);
        lines.resize(height.saturating_sub(1), String::new());
        lines.push("q: quit   p: measure the largest prefixes (reads all keys and values)".to_owned());
        lines.iter().map(|line| cut(line, width)).collect()
    }

    /// Returns the summary and the tables of members and clients.
    pub(super) fn report(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(cluster) = &self.now {
            let loads = loads(cluster, self.before.as_ref());
            lines.extend(summary(cluster, &loads));
            lines.push(String::new());
            lines.extend(table(&loads));
            let errors =
                loads.iter().filter_map(|load| Some(format!("{}: {}", load.name, load.error.as_ref()?)));
            lines.extend(errors);
            let clients = clients::lines(&self.flows);
            lines.extend(clients.first().map(|_| String::new()));
            lines.extend(clients);
        } else if self.error.is_none() {
            lines.push("asking the members".to_owned());
        }
        lines.extend(self.error.iter().map(|error| format!("no new values: {error}")));
        lines
    }

    fn prefix_lines(&self) -> Vec<String> {
        match &self.prefixes {
            Prefixes::NotWanted => Vec::new(),
            Prefixes::Reading => vec!["reading all keys".to_owned()],
            Prefixes::Failed(error) => vec![format!("the prefixes cannot be read: {error}")],
            Prefixes::Read(usage) => {
                let head = format!("{:>10} {:>10}  LARGEST PREFIXES", "SIZE", "KEYS");
                let lines = usage.prefixes.iter().take(10).map(|sum| {
                    format!("{:>10} {:>10}  {}", size(sum.bytes()), sum.keys, readable(&sum.prefix))
                });
                std::iter::once(head).chain(lines).collect()
            }
        }
    }
}

fn summary(cluster: &Cluster, loads: &[Load]) -> [String; 2] {
    let answers = cluster.members.iter().filter_map(|seen| seen.answer.as_ref().ok());
    let headers = answers.clone().filter_map(|answer| answer.status.header.as_ref());
    let newest = headers.max_by_key(|header| header.revision).cloned().unwrap_or_default();
    let keys =
        cluster.members.iter().find_map(|seen| seen.metrics()?.value("etcd_debugging_mvcc_keys_total"));
    let keys = keys.map_or_else(|| "unknown".to_owned(), |keys| keys.to_string());
    // An empty `sum` is -0.
    let rate = loads.iter().filter_map(|load| load.requests_per_second).fold(0.0, |sum, rate| sum + rate);
    let watchers: u64 = loads.iter().filter_map(|load| load.watchers).sum();
    let alarms = cluster.alarms();
    let alarms = if alarms.is_empty() { "none".to_owned() } else { alarms.join(", ") };
    [
        format!(
            "cluster {:x}   revision {}   term {}   keys {keys}",
            newest.cluster_id, newest.revision, newest.raft_term
        ),
        format!("requests/s {rate:.0}   watchers {watchers}   alarms {alarms}"),
    ]
}

fn table(loads: &[Load]) -> Vec<String> {
    let header = ["NAME", "ROLE", "VERSION", "INDEX", "LAG", "REQ/S", "P99", "WATCH", "DB", "QUOTA"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(loads.iter().map(cells));
    aligned(&rows, 3)
}

/// Returns the lines of a table. Its first `texts` columns have text.
pub(super) fn aligned<const N: usize>(rows: &[[String; N]], texts: usize) -> Vec<String> {
    let widths: Vec<usize> =
        (0..N).map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)).collect();
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, &width))| {
            // Text columns are left-aligned, numeric columns right-aligned.
            if column < texts { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

fn cells(load: &Load) -> [String; 10] {
    let name = load.name.chars().take(NAME_LETTERS_MAX).collect();
    if load.role == "down" {
        let mut cells = [const { String::new() }; 10];
        (cells[0], cells[1]) = (name, load.role.to_owned());
        return cells;
    }
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let quota = (load.quota_bytes > 0).then(|| 100.0 * load.db_bytes as f64 / load.quota_bytes as f64);
    [
        name,
        load.role.to_owned(),
        load.version.clone(),
        load.raft_index.to_string(),
        load.lag.to_string(),
        or_dash(load.requests_per_second.map(|rate| format!("{rate:.0}"))),
        or_dash(load.p99_seconds.map(|time| format!("{:.1}ms", time * 1e3))),
        or_dash(load.watchers.map(|watchers| watchers.to_string())),
        size(load.db_bytes.unsigned_abs()),
        or_dash(quota.map(|share| format!("{share:.0}%"))),
    ]
}

/// Returns the part of `line` that fits into `width` columns, without control characters, which would move
/// the cursor.
fn cut(line: &str, width: usize) -> String {
    let mut left = width;
    line.chars()
        .filter(|letter| !letter.is_control())
        .take_while(|letter| {
            let columns = letter.width().unwrap_or(0);
            let fits = columns <= left;
            left = left.saturating_sub(columns);
            fits
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use stanchion_client::proto::{Member, ResponseHeader, StatusResponse};

    use super::*;
    use stanchion_checks::metrics::Metrics;
    use stanchion_checks::survey::{Answer, Seen, Silence};

    fn round(at: Instant, calls: u64) -> Cluster {
        let member = |id: u64| {
            let header =
                ResponseHeader { cluster_id: 0xa6d2, member_id: id, revision: 123_456, raft_term: 2 };
            let status = StatusResponse {
                header: Some(header),
                version: "3.7.1".to_owned(),
                db_size: 1_500_000_000,
                db_size_quota: 2_147_483_648,
                leader: 1,
                raft_index: 12_345_678,
                raft_applied_index: 12_345_678 - id,
                errors: vec!["memberID:2 alarm:NOSPACE".to_owned()],
                ..Default::default()
            };
            let metrics = Metrics::parse(&format!(
                "grpc_server_handled_total{{grpc_type=\"unary\"}} {calls}\n\
                 etcd_debugging_mvcc_watcher_total 7\netcd_debugging_mvcc_keys_total 4000\n\
                 etcd_server_request_duration_seconds_bucket{{le=\"0.01\"}} {calls}\n"
            ));
            let answer = Answer { endpoint: String::new(), status, metrics: Ok(metrics) };
            let member = Member { id, name: format!("m{id}"), ..Default::default() };
            Seen { member, answer: if id == 3 { Err(Silence::Other("refused")) } else { Ok(answer) } }
        };
        Cluster { members: (1..=3).map(member).collect(), unusable: Vec::new(), at }
    }

    #[test]
    fn the_view_fits_into_a_small_terminal() {
        let mut view = View::default();
        assert_eq!(view.screen(80, 24)[0], "asking the members");
        let start = Instant::now();
        view.add(round(start, 100));
        assert!(view.screen(80, 24)[4].contains("  -  "), "no rate after one round");
        view.add(round(start + Duration::from_secs(2), 2100));
        let screen = view.screen(80, 24);
        assert_eq!(
            screen[..8].join("\n"),
            "\
cluster a6d2   revision 123456   term 2   keys 4000
requests/s 2000   watchers 14   alarms NOSPACE of m2

NAME  ROLE      VERSION     INDEX  LAG  REQ/S    P99  WATCH      DB  QUOTA
m1    leader    3.7.1    12345678    1   1000  9.9ms      7  1.5 GB    70%
m2    follower  3.7.1    12345678    2   1000  9.9ms      7  1.5 GB    70%
m3    down
m3: refused"
        );
        assert_eq!(screen.len(), 24);
        assert!(view.screen(40, 10).iter().all(|line| line.len() <= 40));
        assert!(screen[23].starts_with("q: quit"));
    }

    #[test]
    fn lines_are_cut_at_the_width_of_the_terminal() {
        assert_eq!(cut("a\x1b[2Jb", 4), "a[2J");
        assert_eq!(cut("\u{6f22}\u{5b57}x", 3), "\u{6f22}", "wide letters take two columns");
    }
}
