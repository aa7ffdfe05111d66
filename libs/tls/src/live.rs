//! Reloading: a value is built from files, and again when they change. An unusable file does not replace the value in use.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use stanchion_sync::{Mutex, RwLock};

use crate::error::{ConfigError, LoadError, Problem};
use crate::files::Files;
use crate::identity::Identity;

/// A value that is built from files.
pub(crate) trait Built: Send + Sync {
    /// The certificate that is shown to the other side.
    fn identity(&self) -> Option<&Identity>;
}

type Build<T> = Box<dyn Fn(&mut Files) -> Result<T, ConfigError> + Send + Sync>;

/// A value in use, and its files.
pub(crate) struct Live<T> {
    build: Build<T>,
    current: RwLock<Arc<T>>,
    round: Mutex<Round>,
}

struct Round {
    files: Files,
    /// The last failure, and whether it was logged.
    failure: Option<(String, bool)>,
}

/// A certificate in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its file.
    pub file: PathBuf,
    /// The end of its validity.
    pub not_after: SystemTime,
}

impl<T: Built> Live<T> {
    pub(crate) fn new(
        build: impl Fn(&mut Files) -> Result<T, ConfigError> + Send + Sync + 'static,
    ) -> Result<Self, ConfigError> {
        let mut files = Files::default();
        let first = build(&mut files)?;
        let round = Mutex::new(Round { files, failure: None });
        Ok(Self { build: Box::new(build), current: RwLock::new(Arc::new(first)), round })
    }

    pub(crate) fn get(&self) -> Arc<T> {
        self.current.read().clone()
    }

    pub(crate) fn certificate(&self) -> Option<Certificate> {
        let current = self.get();
        let identity = current.identity()?;
        Some(Certificate { file: identity.file.clone(), not_after: identity.certificate.not_after() })
    }

    /// Looks whether files have changed, and builds the value again. A failure is logged when it is seen twice: between
    /// the replacement of a certificate and that of its key the two do not fit.
    pub(crate) fn refresh(&self, now: SystemTime) {
        let mut round = self.round.lock();
        if round.failure.is_none() && !round.files.may_have_changed() {
            return;
        }
        let mut files = Files::default();
        match (self.build)(&mut files).and_then(|new| self.not_worse(new, now)) {
            Ok(new) => {
                let is_new = !files.equal(&round.files);
                *round = Round { files, failure: None };
                if is_new {
                    let certificate = new.identity().map(|identity| identity.file.display().to_string());
                    let expiry = new.identity().map(|identity| identity.certificate.expiry());
                    *self.current.write() = Arc::new(new);
                    tracing::info!(
                        certificate = certificate.unwrap_or_default(),
                        expiry = expiry.unwrap_or_default(),
                        "loaded changed TLS files"
                    );
                }
            }
            Err(error) => {
                let text = error.to_string();
                let last = round.failure.take().filter(|(last, _)| *last == text);
                if let Some((_, false)) = last {
                    tracing::warn!(
                        error = text,
                        "failed to load changed TLS files; the old ones stay in use"
                    );
                }
                round.failure = Some((text, last.is_some()));
            }
        }
    }

    /// Refuses an expired certificate in place of a valid one.
    fn not_worse(&self, new: T, now: SystemTime) -> Result<T, ConfigError> {
        let has_expired = |identity: &&Identity| identity.certificate.not_after() < now;
        let current = self.get();
        match new.identity().filter(has_expired) {
            Some(expired) if current.identity().is_some_and(|old| !has_expired(&old)) => {
                let problem = Problem::Expired { at: expired.certificate.expiry() };
                Err(LoadError { file: expired.file.clone(), problem }.into())
            }
            _ => Ok(new),
        }
    }
}
