//! Text about the heaviest clients and prefixes, and about the limits file.

use stanchion_checks::flows::{Flows, Row};

use super::view::aligned;
use crate::output::size;

/// Number of clients and of flows that the text has.
const CLIENTS_MAX: usize = 5;
const FLOWS_MAX: usize = 10;

/// Returns a table with each heavy client and its heaviest prefixes, and remarks.
pub(super) fn lines(flows: &Flows) -> Vec<String> {
    let header = [
        "CLIENT",
        "PREFIX",
        "SHARE",
        "REQ/S",
        "TIME",
        "WAIT",
        "IN/S",
        "OUT/S",
        "ROWS/S",
        "EVENTS/S",
        "LIMITED/S",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    let clients = &flows.clients[..flows.clients.len().min(CLIENTS_MAX)];
    let is_shown = |flow: &&Row| clients.iter().any(|client| client.client == flow.client);
    let heaviest: Vec<&Row> = flows.flows.iter().filter(is_shown).take(FLOWS_MAX).collect();
    for client in clients {
        let is_own = |flow: &&Row| flow.client == client.client;
        match flows.flows.iter().filter(is_own).collect::<Vec<_>>()[..] {
            [only] => rows.push(cells(&client.client, only)),
            _ => {
                rows.push(cells(&client.client, client));
                rows.extend(heaviest.iter().copied().filter(is_own).map(|flow| cells("", flow)));
            }
        }
    }
    let mut lines = if clients.is_empty() { Vec::new() } else { aligned(&rows, 2) };
    for one in &flows.sizes {
        lines.push(format!("prefix {}: {} of {}", one.prefix, size(one.bytes), size(one.limit_bytes)));
    }
    let refused = flows.clients.iter().filter(|row| row.refused_per_second > 0.0);
    lines.extend(
        refused.map(|row| format!("{}: {} refused requests/s", row.client, rate(row.refused_per_second))),
    );
    lines.extend(flows.only_counts.then(|| "the limits file only counts".to_owned()));
    lines.extend(
        flows
            .limits_errors
            .iter()
            .map(|(member, error)| format!("{member}: the previous limits remain: {error}")),
    );
    lines.extend(
        flows.missing.iter().map(|(member, reason)| format!("{member}: its clients are missing: {reason}")),
    );
    lines.extend(
        flows.is_partial.then(|| "these are your own requests; other clients need the role root".to_owned()),
    );
    lines
}

fn rate(per_second: f64) -> String {
    format!("{per_second:.*}", usize::from(per_second > 0.0 && per_second < 9.95))
}

fn cells(name: &str, row: &Row) -> [String; 11] {
    [
        name.to_owned(),
        row.prefix.clone().unwrap_or_else(|| "(all)".to_owned()),
        format!("{:.0}%", 100.0 * row.share),
        rate(row.requests_per_second),
        rate(row.seconds_per_second),
        rate(row.waited_seconds_per_second),
        size(row.received_bytes_per_second as u64),
        size(row.sent_bytes_per_second as u64),
        rate(row.rows_per_second),
        rate(row.events_per_second),
        rate(row.limited_per_second),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_with_several_prefixes_has_a_line_for_its_sum() {
        let row = |client: &str, prefix: Option<&str>, share: f64| Row {
            client: client.to_owned(),
            prefix: prefix.map(str::to_owned),
            share,
            requests_per_second: 20.0 * share,
            sent_bytes_per_second: 1e6 * share,
            ..Row::default()
        };
        let flows = Flows {
            clients: vec![row("kube", None, 0.6), row("batch", None, 0.4)],
            flows: vec![
                row("kube", Some("/r/pods/"), 0.5),
                row("batch", Some("/big/"), 0.4),
                row("kube", Some("(none)"), 0.1),
            ],
            missing: [("m3".to_owned(), "refused".to_owned())].into(),
            ..Flows::default()
        };
        assert_eq!(
            lines(&flows).join("\n"),
            "\
CLIENT  PREFIX    SHARE  REQ/S  TIME  WAIT  IN/S   OUT/S  ROWS/S  EVENTS/S  LIMITED/S
kube    (all)       60%     12     0     0   0 B  600 kB       0         0          0
        /r/pods/    50%     10     0     0   0 B  500 kB       0         0          0
        (none)      10%    2.0     0     0   0 B  100 kB       0         0          0
batch   /big/       40%    8.0     0     0   0 B  400 kB       0         0          0
m3: its clients are missing: refused"
        );
    }
}
