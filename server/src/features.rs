//! The optional parts of a member. Without its cargo feature, each of them does nothing.

use std::sync::Arc;

use anyhow::Result;
use stanchion_otlp::Exporter;

use crate::config::Config;
use crate::front::{Front, HttpService};
use crate::member::MemberHandle;
use crate::metrics::Metrics;
#[cfg(feature = "backup")]
pub(crate) use with_backup::{Archive, Backup};
#[cfg(not(feature = "backup"))]
pub(crate) use without_backup::{Archive, Backup};

/// Starts to export the spans of the calls of `front`, if that is configured.
pub(crate) fn start_tracing(config: &Config, front: &Front) -> Option<Exporter> {
    config
        .distributed_tracing
        .as_ref()
        .map(Exporter::start)
        .inspect(|exporter| front.trace_with(exporter.tracer()))
}

/// Starts the enabled HTTP services of other crates.
#[cfg_attr(not(feature = "console"), expect(unused, reason = "only the console needs all arguments"))]
pub(crate) fn http_services(
    config: &Config,
    archive: Option<&Archive>,
    member: &MemberHandle,
    metrics: &Arc<Metrics>,
) -> Vec<Arc<dyn HttpService>> {
    let mut services: Vec<Arc<dyn HttpService>> = Vec::new();
    #[cfg(feature = "console")]
    if config.enable_console {
        services.push(crate::console::start(config, archive, member.clone(), metrics.clone()));
    }
    #[cfg(feature = "v2")]
    if config.enable_v2 {
        let settings = stanchion_v2::Settings {
            memory: stanchion_startup::settings::budget(config).events(),
            request_timeout: config.request_timeout(),
            compacts: config.v2_compacts,
        };
        services.push(Arc::new(stanchion_v2::V2::start(member.clone(), metrics.clone(), settings)));
    }
    services
}

/// Refuses a directory of etcd 3.5 or older with keys of the v2 API. The first snapshot of this member would drop them, also
/// for the way back.
#[cfg(feature = "tools")]
pub(crate) fn refuse_v2_keys(config: &Config) -> Result<()> {
    let has_log = stanchion_wal::exists(&stanchion_disk::RealDisk, &config.wal_dir).unwrap_or(false);
    if config.drop_v2_keys || !has_log {
        return Ok(());
    }
    match stanchion_ctl::util::has_v2_keys(&config.data_dir, &config.wal_dir) {
        Ok(false) => {}
        Ok(true) => anyhow::bail!(
            "{} has keys of etcd's v2 API, which a start would drop; the directory is unchanged. To keep them, copy the \
             directory, start with --enable-v2 --v2-deprecation=write-only-drop-data, and run `stanchion util import-v2 \
             COPY`. To drop them, add only the second flag",
            config.data_dir.display()
        ),
        // The start reports or repairs damaged files.
        Err(error) => {
            tracing::warn!(error, "the data directory could not be searched for keys of the v2 API")
        }
    }
    Ok(())
}

#[cfg(feature = "backup")]
mod with_backup {
    use anyhow::Context as _;
    use stanchion_backup::format::Keys;
    use stanchion_backup::service::{self, open_archive};
    use stanchion_backup::target::Target;
    use stanchion_replica::boot::Layout;

    use super::{Arc, Config, MemberHandle, Metrics, Result};
    use crate::runtime::AppliedObserver;

    /// The target of `--backup-to`, with its keys.
    pub(crate) struct Archive {
        pub(crate) settings: crate::config::Backup,
        pub(crate) target: Arc<dyn Target>,
        pub(crate) keys: Keys,
    }

    impl Archive {
        /// Checks the settings, and reads their files.
        pub(crate) fn open(config: &Config) -> Result<Option<Archive>> {
            let Some(settings) = config.backup.clone() else { return Ok(None) };
            let (key_file, credentials_file) =
                (settings.key_file.as_deref(), settings.credentials_file.as_deref());
            let (target, keys) = open_archive("--backup-to", &settings.to, key_file, credentials_file)?;
            Ok(Some(Archive { settings, target, keys }))
        }
    }

    /// The continuous backup of a member. It does nothing without `--backup-to`.
    pub(crate) struct Backup {
        waiting: Option<service::Backup>,
        running: Option<service::Running>,
    }

    impl Backup {
        pub(crate) fn new(archive: Option<&Archive>) -> Backup {
            let waiting = archive.map(|Archive { settings, target, keys }| {
                service::Backup::new(target.clone(), &settings.to, keys.clone(), settings.retention)
                    .with_files(settings.key_file.as_deref(), settings.credentials_file.as_deref())
            });
            Backup { waiting, running: None }
        }

        /// The observer for the member's runtime.
        pub(crate) fn observer(&self) -> Option<Arc<dyn AppliedObserver>> {
            self.waiting.as_ref().map(service::Backup::observer)
        }

        /// Says why the archive forbids a new cluster.
        pub(crate) async fn traces(&self) -> Option<String> {
            self.waiting.as_ref()?.traces().await
        }

        pub(crate) fn start(
            &mut self,
            config: &Config,
            member: &MemberHandle,
            metrics: &Arc<Metrics>,
        ) -> Result<()> {
            let layout = Layout::new(&config.data_dir, Some(&config.wal_dir));
            let started =
                self.waiting.take().map(|backup| backup.start(member.clone(), layout, metrics.clone()));
            self.running = started.transpose().context("no thread for the backup")?;
            Ok(())
        }

        /// Writes the last entries.
        pub(crate) fn stop(&mut self) {
            self.running.take().into_iter().for_each(service::Running::stop);
        }
    }
}

/// The same functions for a build without backups. Its builder refuses their settings.
#[cfg(not(feature = "backup"))]
mod without_backup {
    use super::{Arc, Config, MemberHandle, Metrics, Result};
    use crate::runtime::AppliedObserver;

    pub(crate) enum Archive {}

    impl Archive {
        pub(crate) fn open(_: &Config) -> Result<Option<Archive>> {
            Ok(None)
        }
    }

    pub(crate) struct Backup;

    impl Backup {
        pub(crate) fn new(_: Option<&Archive>) -> Backup {
            Backup
        }

        pub(crate) fn observer(&self) -> Option<Arc<dyn AppliedObserver>> {
            None
        }

        pub(crate) async fn traces(&self) -> Option<String> {
            None
        }

        pub(crate) fn start(&mut self, _: &Config, _: &MemberHandle, _: &Arc<Metrics>) -> Result<()> {
            Ok(())
        }

        pub(crate) fn stop(&mut self) {}
    }
}
