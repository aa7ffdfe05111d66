//! Endpoint selection and failover for a client's shared connection.
//!
//! All calls of a client share one connection, so that its reads see one member. Each client starts with a
//! random endpoint, which spreads many clients over the members.
//!
//! A server may limit the streams of a connection. Many calls then use further connections to the same endpoint, because
//! any call may last long: a watch, a lock, a stream of renewals, or a write without a quorum.

use std::time::Duration;

use stanchion_sync::Mutex;
use tokio::task::JoinSet;

use std::sync::Arc;

use crate::dial::Dialer;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::grpc::{Connection, Stream};
use crate::random::random;

/// Delay before the next endpoint is tried in parallel with the previous one.
const HEAD_START: Duration = Duration::from_millis(150);

pub(crate) struct Channel {
    dialer: Arc<Dialer>,
    state: Mutex<State>,
    /// Locked while connecting, so that concurrent calls wait for the same connection.
    dialing: tokio::sync::Mutex<()>,
}

struct State {
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint to try first.
    first: usize,
    /// The connections for new calls, all to one endpoint. The one that was used last comes first.
    connections: Vec<Connection>,
}

impl Channel {
    pub(crate) fn new(dialer: Dialer, endpoints: Vec<Endpoint>) -> Channel {
        let first = usize::try_from(random() % endpoints.len() as u64).unwrap_or_default();
        Channel {
            dialer: Arc::new(dialer),
            state: Mutex::new(State { endpoints, first, connections: Vec::new() }),
            dialing: tokio::sync::Mutex::new(()),
        }
    }

    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.state.lock().endpoints.clone()
    }

    /// Replaces the endpoints. The connections are kept if their server is among them.
    pub(crate) fn set_endpoints(&self, endpoints: Vec<Endpoint>) {
        let mut state = self.state.lock();
        let mut connections = std::mem::take(&mut state.connections);
        connections.retain(|connection| endpoints.iter().any(|one| one.to_string() == connection.endpoint()));
        *state = State { first: 0, endpoints, connections };
    }

    /// Returns a connection with room for a call, or connects to the first server that answers.
    pub(crate) async fn connection(&self) -> Result<Connection, Error> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        let _turn = self.dialing.lock().await;
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        let order: Vec<Endpoint> = {
            let state = self.state.lock();
            let (before, after) = state.endpoints.split_at(state.first.min(state.endpoints.len()));
            after.iter().chain(before).cloned().collect()
        };
        let connection = self.first_to_answer(order).await?;
        let mut state = self.state.lock();
        // An endpoint may be given twice. A return to its first place would never reach the later endpoints.
        let mut places = (state.first..state.endpoints.len()).chain(0..state.endpoints.len());
        if let Some(place) = places.find(|place| state.endpoints[*place].to_string() == connection.endpoint())
        {
            state.first = place;
        }
        state.connections.retain(|other| other.endpoint() == connection.endpoint());
        state.connections.insert(0, connection.clone());
        Ok(connection)
    }

    fn current(&self) -> Option<Connection> {
        let mut state = self.state.lock();
        // If the server hangs, each of its other connections would take seconds to show it. They keep their calls.
        if state.connections.iter().any(Connection::is_closed) {
            state.connections.clear();
        }
        let place = state.connections.iter().position(|connection| !connection.is_crowded())?;
        state.connections.swap(0, place);
        state.connections.first().cloned()
    }

    /// Stops using the server of `connection` for new calls. The next connection attempt starts with the next endpoint.
    pub(crate) fn leave(&self, connection: &Connection) {
        self.leave_if(|current| current.is_same(connection));
    }

    /// Stops using the server of `stream` for new calls. Otherwise the same as [`leave`](Self::leave).
    pub(crate) fn leave_server_of(&self, stream: &Stream) {
        self.leave_if(|current| current.carries(stream));
    }

    fn leave_if(&self, is_left: impl FnMut(&Connection) -> bool) {
        let mut state = self.state.lock();
        if state.connections.iter().any(is_left) {
            state.connections.clear();
            state.first = (state.first + 1) % state.endpoints.len().max(1);
        }
    }

    /// Tells whether a retry may succeed, on this server or on another one.
    pub(crate) fn may_help_after(&self, error: &Error) -> bool {
        // Another endpoint may be a voting member.
        error.is_passing() || error.is_from_learner() && self.state.lock().endpoints.len() > 1
    }

    /// Stops using `connection` if a retry may succeed. Returns whether it may.
    pub(crate) fn leave_after(&self, error: &Error, connection: &Connection) -> bool {
        let may_help = self.may_help_after(error);
        if may_help {
            self.leave(connection);
        }
        may_help
    }

    async fn first_to_answer(&self, order: Vec<Endpoint>) -> Result<Connection, Error> {
        let mut waiting = order.into_iter();
        let mut dials = JoinSet::new();
        let mut reasons = Vec::new();
        loop {
            if let Some(endpoint) = waiting.next() {
                let dialer = self.dialer.clone();
                dials.spawn(async move { dialer.dial(&endpoint).await });
            }
            let ended = if waiting.len() == 0 {
                dials.join_next().await
            } else {
                match tokio::time::timeout(HEAD_START, dials.join_next()).await {
                    Ok(ended) => ended,
                    Err(_) => continue,
                }
            };
            match ended {
                Some(Ok(Ok(connection))) => return Ok(connection),
                Some(Ok(Err(Error::Unreachable { reason }))) => reasons.push(reason),
                Some(Ok(Err(error))) => return Err(error),
                Some(Err(error)) => reasons.push(error.to_string()),
                None => return Err(Error::Unreachable { reason: reasons.join("; ") }),
            }
        }
    }
}
