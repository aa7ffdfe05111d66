//! The `top` command: a live view of the members of a cluster, and of its heaviest clients.

mod clients;
mod load;
mod screen;
mod view;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use serde_json::json;
use stanchion_checks::flows::Flows;
use stanchion_checks::survey::{Cluster, Silence, Survey};
use stanchion_client::{Client, Error};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use self::screen::Screen;
use self::view::{Prefixes, View};
use super::du::{self, Tree, Usage};
use super::print::print;
use super::unsurveyed;
use crate::failure::{Failure, exit_code};
use crate::signals::Listener;

const INTERVAL: Duration = Duration::from_secs(1);
const CONTROL_C: u8 = 3;

/// Shows members, load, latency, database sizes and the heaviest clients, updated each second
///
/// LAG is the number of log entries that the leader has committed and the member has not applied. P99 is the
/// 99th percentile of the request durations in the last second. QUOTA is the used share of the database
/// quota. REQ/S, P99 and WATCH come from `/metrics` of each member.
///
/// The rows of clients are averages of the last 5 to 10 s on all members. SHARE is the part of the members' work. TIME is
/// the number of requests in progress, and WAIT the number of those in a queue. LIMITED/S counts requests above the limits
/// of `--limits-file`. Users without the role root see only their own rows.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl top --once")]
pub(crate) struct Top {
    /// Measure for one second, print one table and exit. This is the default without a terminal
    #[arg(long)]
    once: bool,
}

pub(crate) async fn run(top: Top, client: &Client, is_json: bool) -> Result<(), Failure> {
    if top.once || is_json || !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return once(client, is_json).await;
    }
    live(client).await.map_err(|error| Failure::new(exit_code::ERROR, format!("the terminal: {error}")))
}

async fn once(client: &Client, is_json: bool) -> Result<(), Failure> {
    let mut survey = Survey::new(client);
    let mut view = View::default();
    // Rates need two rounds of measurements.
    view.add(survey.ask().await.map_err(unsurveyed)?);
    tokio::time::sleep(INTERVAL).await;
    let (cluster, flows) = round(&mut survey).await.map_err(unsurveyed)?;
    view.add(cluster);
    view.flows = flows;
    match &view.now {
        Some(now) if is_json => {
            let mut all = json!(view.flows);
            all["members"] = json!(load::loads(now, view.before.as_ref()));
            print(format!("{all}\n"))
        }
        _ => print(view.report().join("\n") + "\n"),
    }
}

async fn round(survey: &mut Survey) -> Result<(Cluster, Flows), Silence> {
    let cluster = survey.ask().await?;
    let flows = survey.flows(&cluster).await;
    Ok((cluster, flows))
}

enum Event {
    Round(Result<(Cluster, Flows), Silence>),
    Prefixes(Result<Usage, Error>),
}

async fn live(client: &Client) -> io::Result<()> {
    // The terminal is restored before these signals end the process.
    let mut ends = Listener::new(&[SignalKind::terminate(), SignalKind::hangup(), SignalKind::interrupt()])?;
    let mut resized = signal(SignalKind::window_change())?;
    let mut screen = Screen::open()?;
    let (sender, mut events) = mpsc::channel(1);
    tokio::spawn(ask_each_second(Survey::new(client), sender.clone()));
    let mut view = View::default();
    loop {
        let (width, height) = Screen::size();
        Screen::draw(&view.screen(width, height))?;
        tokio::select! {
            Some(event) = events.recv() => match event {
                Event::Round(Ok((cluster, flows))) => {
                    view.add(cluster);
                    view.flows = flows;
                }
                Event::Round(Err(error)) => view.error = Some(error.to_string()),
                Event::Prefixes(Ok(usage)) => view.prefixes = Prefixes::Read(usage),
                Event::Prefixes(Err(error)) => view.prefixes = Prefixes::Failed(error.to_string()),
            },
            key = screen.key() => match key {
                None | Some(b'q' | b'Q' | CONTROL_C) => return Ok(()),
                Some(b'p') if !matches!(view.prefixes, Prefixes::Reading) => {
                    view.prefixes = Prefixes::Reading;
                    tokio::spawn(read_prefixes(client.clone(), sender.clone()));
                }
                Some(_) => {}
            },
            _ = resized.recv() => {}
            () = ends.next() => return Ok(()),
        }
    }
}

/// Queries the members each second until the receiver is dropped.
async fn ask_each_second(mut survey: Survey, events: mpsc::Sender<Event>) {
    while events.send(Event::Round(round(&mut survey).await)).await.is_ok() {
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn read_prefixes(client: Client, events: mpsc::Sender<Event>) {
    let usage = du::measure(&client, Tree::new(b"", b"/", 2), false, |_| {}).await;
    // The receiver may have been dropped.
    let _ = events.send(Event::Prefixes(usage)).await;
}
