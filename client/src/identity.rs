//! Request headers: the auth token and the requirement that the server knows a leader.

use std::sync::Arc;

use crate::Reason;
use http::{HeaderMap, HeaderValue, header};
use stanchion_api::etcdserverpb::AuthenticateRequest;
use stanchion_sync::Mutex;

use crate::channel::Channel;
use crate::error::Error;

/// Headers that contain the current token.
#[derive(Debug)]
pub(crate) struct Headers {
    pub(crate) plain: HeaderMap,
    /// Headers with which a server without a leader rejects the call immediately.
    pub(crate) with_leader: HeaderMap,
}

impl Headers {
    /// With `is_fixed`, the client cannot replace the token. A sick member of an earlier release keeps its streams open only then.
    pub(crate) fn new(token: Option<&str>, is_fixed: bool) -> Result<Arc<Headers>, Error> {
        let mut plain = HeaderMap::new();
        plain.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        plain.insert(header::TE, HeaderValue::from_static("trailers"));
        plain.insert("client-api-version", HeaderValue::from_static("3.7"));
        if let Some(token) = token {
            let mut token = HeaderValue::from_str(token)
                .map_err(|_| Error::Invalid("the token has characters that no header can hold".to_owned()))?;
            token.set_sensitive(true);
            plain.insert("token", token);
            if is_fixed {
                plain.insert("stanchion-fixed-token", HeaderValue::from_static("true"));
            }
        }
        let mut with_leader = plain.clone();
        with_leader.insert("hasleader", HeaderValue::from_static("true"));
        Ok(Arc::new(Headers { plain, with_leader }))
    }

    pub(crate) fn have_token(&self) -> bool {
        self.plain.contains_key("token")
    }

    pub(crate) fn token(&self) -> Option<String> {
        self.plain.get("token")?.to_str().ok().map(str::to_owned)
    }
}

/// Credentials of a client and its current token.
pub(crate) struct Identity {
    user: Option<AuthenticateRequest>,
    headers: Mutex<Option<Arc<Headers>>>,
    /// Locked while a token is fetched, so that concurrent calls wait for the same token.
    renewing: tokio::sync::Mutex<()>,
}

impl Identity {
    pub(crate) fn new(user: Option<(String, String)>, token: Option<&str>) -> Result<Identity, Error> {
        // A token that the caller supplied is never renewed.
        let user = user.filter(|_| token.is_none());
        let user = user.map(|(name, password)| AuthenticateRequest { name, password });
        let headers = if user.is_some() { None } else { Some(Headers::new(token, true)?) };
        Ok(Identity { user, headers: Mutex::new(headers), renewing: tokio::sync::Mutex::new(()) })
    }

    /// Returns the headers for the next call. Authenticates first if there is no token yet.
    pub(crate) async fn headers(&self, channel: &Channel) -> Result<Arc<Headers>, Error> {
        let known = self.headers.lock().clone();
        match known {
            Some(headers) => Ok(headers),
            None => self.sign_in(None, channel).await,
        }
    }

    /// Replaces the token in `refused` by a new one. Returns `false` if the client has no user name and
    /// password.
    pub(crate) async fn renew(&self, refused: &Arc<Headers>, channel: &Channel) -> Result<bool, Error> {
        if self.user.is_none() {
            return Ok(false);
        }
        self.sign_in(Some(refused), channel).await.map(|_| true)
    }

    async fn sign_in(
        &self,
        refused: Option<&Arc<Headers>>,
        channel: &Channel,
    ) -> Result<Arc<Headers>, Error> {
        let _turn = self.renewing.lock().await;
        let known = self.headers.lock().clone();
        // Another call may have renewed the token in the meantime.
        if let Some(known) = known
            && refused.is_none_or(|refused| !Arc::ptr_eq(refused, &known))
        {
            return Ok(known);
        }
        let anonymous = Headers::new(None, false)?;
        let Some(user) = &self.user else { return Ok(anonymous) };
        let connection = channel.connection().await?;
        let headers = match connection.call(user, &anonymous.plain).await {
            Ok(answer) => Headers::new(Some(&answer.token), false)?,
            // Authentication is disabled in the cluster, so calls need no token.
            Err(error) if error.reason() == Some(Reason::AuthDisabled) => anonymous,
            Err(error) => {
                channel.leave_after(&error, &connection);
                return Err(error);
            }
        };
        *self.headers.lock() = Some(headers.clone());
        Ok(headers)
    }
}
