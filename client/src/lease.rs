//! Leases with automatic renewal.

use std::sync::Arc;
use std::time::Duration;

use crate::Reason;
use stanchion_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Code, Error};
use crate::keeper::Health;
use crate::random::random;
use crate::sync::Claims;

impl Client {
    /// Grants a lease and renews it in the background until the [`Lease`] is dropped. The server may choose a
    /// longer `ttl`.
    ///
    /// # Errors
    /// Those of [`call`](Self::call), and [`Error::Invalid`] for a `ttl` below 1 s.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        if seconds == 0 {
            return Err(Error::Invalid(format!("a lease of {ttl:?}; the shortest one lasts a second")));
        }
        // The client chooses the id, so that a retried grant creates only one lease.
        let id = i64::try_from(random() >> 1).unwrap_or_default().max(1);
        let sent = Instant::now();
        let granted = match self.call(&LeaseGrantRequest { ttl: seconds, id }).await {
            Ok(answer) => answer.ttl,
            Err(error) if error.reason() == Some(Reason::LeaseExists) => seconds,
            Err(error) => return Err(error),
        };
        let ttl = Duration::from_secs(granted.unsigned_abs());
        Ok(self.keep(id, ttl, sent + ttl))
    }

    /// Renews an existing lease that was granted elsewhere.
    ///
    /// # Errors
    /// [`Error::LeaseLost`], or those of [`call`](Self::call).
    pub async fn keep_lease(&self, id: i64) -> Result<Lease, Error> {
        let sent = Instant::now();
        let request = stanchion_api::etcdserverpb::LeaseTimeToLiveRequest { id, keys: false };
        let answer = self.call(&request).await?;
        if answer.ttl <= 0 {
            return Err(Error::LeaseLost { id });
        }
        let [ttl, rest] =
            [answer.granted_ttl, answer.ttl].map(|time| Duration::from_secs(time.unsigned_abs()));
        Ok(self.keep(id, ttl, sent + rest))
    }

    fn keep(&self, id: i64, ttl: Duration, deadline: Instant) -> Lease {
        let (health, observed) = watch::channel(Health { deadline, is_lost: false });
        self.shared.keeper.renew(self, id, ttl, health);
        Lease { client: self.clone(), id, observed, claims: Arc::default() }
    }
}

/// A lease that the client renews. After the drop, the lease expires on the server at the end of its TTL.
#[derive(Debug)]
pub struct Lease {
    client: Client,
    id: i64,
    observed: watch::Receiver<Health>,
    claims: Arc<Claims>,
}

impl Lease {
    /// Returns the lease id, to which keys are attached.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns the client that renews the lease.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn claims(&self) -> &Arc<Claims> {
        &self.claims
    }

    pub(crate) fn health(&self) -> watch::Receiver<Health> {
        self.observed.clone()
    }

    /// Tells whether the lease certainly still exists on the server.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.observed.borrow().is_alive()
    }

    /// Waits until the lease is lost. If renewals fail, this method returns before the server's deadline.
    pub async fn lost(&self) {
        let mut observed = self.observed.clone();
        loop {
            let health = *observed.borrow_and_update();
            if !health.is_alive() {
                return;
            }
            tokio::select! {
                _ = observed.changed() => {}
                () = tokio::time::sleep_until(health.deadline) => {}
            }
        }
    }

    /// Revokes the lease now, which deletes its keys.
    ///
    /// # Errors
    /// Those of [`Client::call`].
    pub async fn revoke(self) -> Result<(), Error> {
        self.client.shared.keeper.forget(self.id);
        match self.client.call(&LeaseRevokeRequest { id: self.id }).await {
            // An earlier attempt may have succeeded.
            Err(Error::Refused { code: Code::NotFound, .. }) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.client.shared.keeper.forget(self.id);
    }
}
