//! Keeps the simple tokens of active clients valid at all members.
//!
//! A simple token expires at each member that does not see it in use, and the proxy sends all calls to one member. After a
//! change of that member, a stream could otherwise neither create a watcher nor renew a lease.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{StreamExt as _, iter};
use stanchion_client::Client;
use stanchion_client::proto::MemberListRequest;
use stanchion_member::Caller;
use stanchion_sync::Mutex;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Time between two rounds, and the limit of one. By default, a token lasts for 300 s.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of concurrent calls at each member.
const CALLS_MAX: usize = 64;
/// Limits for the number and the size of the tokens in a round. Without access control, a member accepts any text.
const TOKENS_MAX: usize = 100_000;
const TOKEN_BYTES_MAX: usize = 128;

/// The simple tokens that a member has accepted since the last round.
#[derive(Debug, Default)]
pub(super) struct UsedTokens(Mutex<HashSet<Arc<str>>>);

impl UsedTokens {
    pub(super) fn add(&self, caller: &Caller) {
        if let Caller::Token(token) = caller
            && caller.has_simple_token()
            && token.len() <= TOKEN_BYTES_MAX
        {
            let mut used = self.0.lock();
            if used.len() < TOKENS_MAX {
                used.insert(token.clone());
            }
        }
    }

    /// Uses the tokens at each endpoint of `client`, until the task is aborted.
    pub(super) async fn refresh(&self, client: &Client) {
        let (mut members, mut rounds) = (HashMap::new(), interval(INTERVAL));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            let (tokens, endpoints) = (std::mem::take(&mut *self.0.lock()), client.endpoints());
            if tokens.is_empty() || endpoints.len() < 2 {
                continue;
            }
            let connect = |endpoint: String| {
                members.remove_entry(&endpoint).or_else(|| client.at(&endpoint).ok().map(|it| (endpoint, it)))
            };
            members = endpoints.into_iter().filter_map(connect).collect();
            join_all(members.values().map(|member| timeout(INTERVAL, use_at(member, &tokens)))).await;
        }
    }
}

/// Lists the members with each token, which needs neither a permission nor a leader.
async fn use_at(member: &Client, tokens: &HashSet<Arc<str>>) {
    let clients: Vec<Client> = tokens.iter().flat_map(|token| member.with_token(token)).collect();
    let list = |client: Client| async move {
        if let Err(error) = client.call(&MemberListRequest::default()).await {
            tracing::debug!(%error, "a token could not be refreshed");
        }
    };
    iter(clients).for_each_concurrent(CALLS_MAX, list).await;
}
