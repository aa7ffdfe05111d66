//! Opens and admits the tunnels in which sick members forward their clients.

use std::sync::Arc;

use futures_util::future::select_ok;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Duplex, Tunnel, TunnelClient};
use stanchion_peer::TunnelSink;
use url::form_urlencoded::{Serializer, parse};

use super::layer::Peers;

const REMOTE: &str = "remote";
const COMMON_NAME: &str = "common-name";

impl Peers {
    /// Opens a tunnel to another member, at all its URLs at once.
    pub(crate) async fn open_tunnel(
        self: Arc<Self>,
        id: u64,
        client: TunnelClient,
    ) -> Result<Box<dyn Duplex>, RpcError> {
        let urls = self.known.lock().get(&id).cloned().unwrap_or_default();
        let (asker, query) = (self.asker.within(self.request_timeout), to_query(&client));
        if urls.is_empty() {
            return Err(refusal::MEMBER_NOT_FOUND);
        }
        let attempts =
            urls.iter().map(|url| Box::pin(asker.tunnel(url, self.shared.identity.cluster_id, id, &query)));
        let attempts: Vec<_> = attempts.collect();
        let (tunnel, _) = select_ok(attempts).await.map_err(RpcError::unknown)?;
        Ok(Box::new(tunnel))
    }

    /// Admits the tunnel of another member if this one serves clients and has room for it.
    pub(super) fn admit_tunnel(&self, query: &str) -> Option<TunnelSink> {
        let serve = self.shared.tunnels.get()?.0()?;
        let client = of_query(query);
        Some(Box::new(move |stream| serve(Tunnel { client, stream: Box::new(stream) })))
    }
}

fn to_query(client: &TunnelClient) -> String {
    let mut query = Serializer::new(String::new());
    query.extend_pairs(client.remote.map(|remote| (REMOTE, remote.to_string())));
    query.extend_pairs(client.common_name.as_deref().map(|name| (COMMON_NAME, name))).finish()
}

fn of_query(query: &str) -> TunnelClient {
    let value = |wanted| parse(query.as_bytes()).find(|(name, _)| name == wanted).map(|(_, value)| value);
    TunnelClient {
        remote: value(REMOTE).and_then(|remote| remote.parse().ok()),
        common_name: value(COMMON_NAME).map(Arc::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_keeps_the_client() {
        for name in [None, Some(""), Some("root"), Some("a&common-name=root é\r\n")] {
            for remote in [None, "[::1]:7".parse().ok()] {
                let client = TunnelClient { remote, common_name: name.map(Arc::from) };
                assert_eq!(of_query(&to_query(&client)), client);
            }
        }
    }
}
