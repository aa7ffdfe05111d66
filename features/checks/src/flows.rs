//! The load of clients on a whole cluster, from the reports of its members. `ctl top`, `doctor` and the console show it.

use std::collections::BTreeMap;

use serde::Serialize;
use stanchion_api::prost::Message as _;
use stanchion_client::Client;
use stanchion_client::grpc::Method;
use stanchion_member::flows::{FlowReport, FlowsRequest, FlowsResponse, Usage};

/// Name for the sum of the clients or prefixes that the members' tables have no row for.
pub const OTHERS: &str = "(others)";
/// Name for requests without a key, and for keys without a directory.
pub const NO_PREFIX: &str = "(none)";
/// Shortest period for a rate in milliseconds. A member that has just started reports a shorter one.
const PERIOD_MIN: u64 = 1000;

/// The report of a member, `None` if it runs etcd, or the reason why it does not answer.
pub type Reported = Result<Option<FlowReport>, String>;

/// The load of the last 5 to 10 s.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Flows {
    /// Sum of each client, the heaviest first. The rows have no prefix.
    pub clients: Vec<Row>,
    /// Each client with each of its prefixes, the heaviest first.
    pub flows: Vec<Row>,
    /// The prefixes of the limits files.
    pub sizes: Vec<Size>,
    /// Whether a limits file has the mode `count`.
    pub only_counts: bool,
    /// For each member, the reason why its limits file is not in force.
    pub limits_errors: BTreeMap<String, String>,
    /// For each member without a report, the reason.
    pub missing: BTreeMap<String, String>,
    /// Whether the user may see only its own flows.
    pub is_partial: bool,
}

/// Traffic of a client or a flow on all members.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the fields are those of `Usage`, per second")]
pub struct Row {
    pub client: String,
    /// Bytes without a visible character have the form `\x00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Part of the cost of all rows, between 0 and 1.
    pub share: f64,
    #[serde(skip)]
    pub cost_per_second: f64,
    pub requests_per_second: f64,
    /// Duration of the requests in each second. This is the average number of requests in progress.
    pub seconds_per_second: f64,
    /// The same for their waits.
    pub waited_seconds_per_second: f64,
    pub received_bytes_per_second: f64,
    pub sent_bytes_per_second: f64,
    pub rows_per_second: f64,
    pub events_per_second: f64,
    pub logins_per_second: f64,
    pub limited_per_second: f64,
    pub refused_per_second: f64,
}

/// A prefix with a limit for its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Size {
    /// The prefix from the limits file.
    pub prefix: String,
    /// Size of its current keys and values.
    pub bytes: u64,
    /// The limit.
    pub limit_bytes: u64,
}

impl Row {
    fn add(&mut self, usage: &Usage, seconds: f64) {
        let rate = |count: u64| count as f64 / seconds;
        self.cost_per_second += rate(usage.cost());
        self.requests_per_second += rate(usage.requests);
        self.seconds_per_second += rate(usage.micros) / 1e6;
        self.waited_seconds_per_second += rate(usage.waited_micros) / 1e6;
        self.received_bytes_per_second += rate(usage.received_bytes);
        self.sent_bytes_per_second += rate(usage.sent_bytes);
        self.rows_per_second += rate(usage.rows);
        self.events_per_second += rate(usage.events);
        self.logins_per_second += rate(usage.logins);
        self.limited_per_second += rate(usage.limited);
        self.refused_per_second += rate(usage.refused);
    }
}

impl Flows {
    /// Adds up the reports of the members with these names.
    pub fn of(reports: impl IntoIterator<Item = (String, Reported)>) -> Flows {
        let mut all = Flows::default();
        let mut rows = BTreeMap::<(String, Option<String>), Row>::new();
        for (member, reported) in reports {
            let report =
                match reported.and_then(|report| report.ok_or_else(|| "it does not count them".to_owned())) {
                    Ok(report) => report,
                    Err(reason) => {
                        all.missing.insert(member, reason);
                        continue;
                    }
                };
            let seconds = report.millis.max(PERIOD_MIN) as f64 / 1000.0;
            for flow in &report.flows {
                let client =
                    if flow.client.is_empty() { OTHERS.to_owned() } else { visible(flow.client.as_bytes()) };
                let prefix = match flow.prefix.as_deref() {
                    None => OTHERS.to_owned(),
                    Some([]) => NO_PREFIX.to_owned(),
                    Some(prefix) => visible(prefix),
                };
                for prefix in [None, Some(prefix)] {
                    rows.entry((client.clone(), prefix)).or_default().add(&flow.usage, seconds);
                }
            }
            for size in report.sizes {
                let size = Size {
                    prefix: visible(size.prefix.as_bytes()),
                    bytes: size.bytes,
                    limit_bytes: size.limit,
                };
                if !all
                    .sizes
                    .iter()
                    .any(|known| (&known.prefix, known.limit_bytes) == (&size.prefix, size.limit_bytes))
                {
                    all.sizes.push(size);
                }
            }
            all.only_counts |= report.only_counts;
            all.is_partial |= report.is_partial;
            if !report.limits_error.is_empty() {
                all.limits_errors.insert(member, report.limits_error);
            }
        }
        let of_clients = rows.iter().filter(|((_, prefix), _)| prefix.is_none());
        let cost = of_clients.map(|(_, row)| row.cost_per_second).sum::<f64>().max(1.0);
        let complete = |((client, prefix), row): (_, Row)| Row {
            client,
            prefix,
            share: row.cost_per_second / cost,
            ..row
        };
        let mut rows: Vec<Row> = rows.into_iter().map(complete).collect();
        rows.sort_by(|a, b| b.share.total_cmp(&a.share));
        (all.clients, all.flows) = rows.into_iter().partition(|row| row.prefix.is_none());
        all
    }
}

/// Asks the member at the only endpoint of `client`.
pub(crate) async fn ask(client: &Client) -> Reported {
    let request = FlowsRequest { is_wanted: true }.encode_to_vec();
    let response =
        client.forward(Method::Status, &request, false).await.map_err(|error| error.to_string())?;
    FlowsResponse::decode(response).map(|response| response.report).map_err(|error| error.to_string())
}

/// Formats a name that a client has chosen, so that it cannot control a terminal.
fn visible(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => name.escape_ascii().to_string(),
    }
}

/// Returns a report of 10 s with these clients, prefixes and traffic.
#[cfg(test)]
pub(crate) fn report(flows: &[(&str, Option<&'static str>, Usage)]) -> FlowReport {
    let flow =
        |(client, prefix, usage): &(&str, Option<&'static str>, Usage)| stanchion_member::flows::FlowUsage {
            client: (*client).to_owned(),
            prefix: prefix.map(Into::into),
            usage: *usage,
        };
    FlowReport { millis: 10_000, flows: flows.iter().map(flow).collect(), ..FlowReport::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_of_members_with_different_periods_add_up() {
        let requests = |requests| Usage { requests, ..Usage::default() };
        let first = report(&[
            ("a", Some("/x/"), requests(200)),
            ("a", None, requests(100)),
            ("b", Some(""), requests(400)),
        ]);
        let second = report(&[("a", Some("/x/"), requests(125)), ("", Some("\x1b/"), requests(25))]);
        let flows = Flows::of([
            ("m1".to_owned(), Ok(Some(first))),
            ("m2".to_owned(), Ok(Some(FlowReport { millis: 5000, ..second }))),
            ("m3".to_owned(), Ok(None)),
        ]);
        let texts = |rows: &[Row]| -> Vec<String> {
            let text = |row: &Row| {
                format!(
                    "{} {} {} {:.2}",
                    row.client,
                    row.prefix.as_deref().unwrap_or("-"),
                    row.requests_per_second,
                    row.share
                )
            };
            rows.iter().map(text).collect()
        };
        assert_eq!(texts(&flows.clients), ["a - 55 0.55", "b - 40 0.40", "(others) - 5 0.05"]);
        assert_eq!(
            texts(&flows.flows),
            ["a /x/ 45 0.45", "b (none) 40 0.40", "a (others) 10 0.10", r"(others) \x1b/ 5 0.05"]
        );
        assert_eq!(flows.missing.keys().collect::<Vec<_>>(), ["m3"]);
    }
}
