//! Reloads changed certificate files, and warns before certificates expire.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use crossbeam_channel::{RecvTimeoutError, Sender, TryRecvError, unbounded};
use tokio::sync::Mutex;

use crate::acceptor::Acceptor;
use crate::connector::Connector;
use crate::live::Certificate;

/// Pause between two looks at the files.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause between two warnings about a certificate.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates that expire sooner are worth a warning.
pub(crate) const SOON: Duration = Duration::from_secs(30 * 24 * 3600);

/// A TLS configuration that can be read again.
pub trait Refresh: Send + Sync {
    /// Reads the files again if they have changed. `now` tells expired certificates from valid ones.
    fn refresh(&self, now: SystemTime);
    /// The certificate in use.
    fn certificate(&self) -> Option<Certificate>;
}

impl Refresh for Acceptor {
    fn refresh(&self, now: SystemTime) {
        self.side.refresh(now);
    }

    fn certificate(&self) -> Option<Certificate> {
        self.side.certificate()
    }
}

impl Refresh for Connector {
    fn refresh(&self, now: SystemTime) {
        self.side.refresh(now);
    }

    fn certificate(&self) -> Option<Certificate> {
        self.side.certificate()
    }
}

/// Handle of the reloading thread or task, which ends when this is dropped.
pub struct Keeper {
    _stop: Sender<()>,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keeper")
    }
}

impl Keeper {
    /// Starts a thread that refreshes `parts` every second and calls `observe` with each certificate in use.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(
        parts: Vec<Box<dyn Refresh>>,
        observe: impl Fn(&Certificate) + Send + 'static,
    ) -> io::Result<Keeper> {
        let (stop, stopped) = unbounded();
        let mut round = round(parts, observe);
        thread::Builder::new().name("tls-files".to_owned()).spawn(move || {
            round();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                round();
            }
        })?;
        Ok(Keeper { _stop: stop })
    }

    /// Does the same as [`start`](Self::start) with a tokio task. The files are read on the shared threads of the process, for
    /// which the end of the runtime does not wait.
    ///
    /// # Panics
    /// The caller is not within a tokio runtime.
    #[must_use]
    pub fn spawn(parts: Vec<Box<dyn Refresh>>, observe: impl Fn(&Certificate) + Send + 'static) -> Keeper {
        let (stop, stopped) = unbounded();
        let round = Arc::new(Mutex::new(round(parts, observe)));
        tokio::spawn(async move {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                // The last round holds the lock as long as its file system hangs.
                let mut round = round.clone().lock_owned().await;
                if let Err(error) = stanchion_pool::spawn(move || (*round)()) {
                    tracing::warn!(%error, "no thread to look for changed certificates; trying again");
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Keeper { _stop: stop }
    }
}

/// Returns a function that refreshes all `parts` once.
fn round(parts: Vec<Box<dyn Refresh>>, observe: impl Fn(&Certificate)) -> impl FnMut() {
    let mut warnings = Warnings::default();
    move || {
        let now = SystemTime::now();
        for part in &parts {
            part.refresh(now);
            if let Some(certificate) = part.certificate() {
                observe(&certificate);
                warnings.look(&certificate, now);
            }
        }
    }
}

/// When there was a warning about each certificate.
#[derive(Debug, Default)]
struct Warnings {
    last: BTreeMap<(PathBuf, SystemTime), SystemTime>,
}

impl Warnings {
    fn look(&mut self, certificate: &Certificate, now: SystemTime) {
        if !self.is_due(certificate, now) {
            return;
        }
        let file = certificate.file.display();
        match certificate.not_after.duration_since(now) {
            Ok(left) => {
                let days = left.as_secs() / DAY.as_secs();
                tracing::warn!(%file, days, "certificate expires soon; replace the file, no restart is needed");
            }
            Err(_) => tracing::error!(
                %file,
                "certificate has expired, and others refuse it; replace the file, no restart is needed"
            ),
        }
    }

    /// Whether the certificate expires soon and there was no warning in the last day.
    fn is_due(&mut self, certificate: &Certificate, now: SystemTime) -> bool {
        if certificate.not_after > now + SOON {
            return false;
        }
        // Replaced certificates need no warnings.
        self.last
            .retain(|(file, not_after), _| *file != certificate.file || *not_after == certificate.not_after);
        let key = (certificate.file.clone(), certificate.not_after);
        let is_due = self.last.get(&key).is_none_or(|last| now >= *last + DAY);
        if is_due {
            self.last.insert(key, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_one_warning_a_day_in_the_last_month() {
        let start = SystemTime::UNIX_EPOCH + 1000 * DAY;
        let certificate = Certificate { file: "a".into(), not_after: start + 40 * DAY };
        let mut warnings = Warnings::default();
        // Every hour until two days after the end.
        let hours = (0..42 * 24).map(|hour| start + hour * Duration::from_secs(3600));
        let due: Vec<_> = hours.filter(|now| warnings.is_due(&certificate, *now)).collect();
        assert_eq!(due.first(), Some(&(start + 10 * DAY)));
        assert_eq!(due.len(), 32);
        let renewed = Certificate { not_after: start + 400 * DAY, ..certificate.clone() };
        assert!(!warnings.is_due(&renewed, start + 39 * DAY));
        let other = Certificate { not_after: start + 45 * DAY, ..certificate };
        assert!(warnings.is_due(&other, start + 41 * DAY));
        assert_eq!(warnings.last.len(), 1);
    }
}
