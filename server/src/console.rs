//! Starts the console with the member's settings (`--enable-console`).

use std::sync::Arc;

use stanchion_backup::lineage::LineageFile;
use stanchion_backup::objects::Objects;
use stanchion_console::{Backup, Console, Settings};
use stanchion_disk::RealDisk;
use stanchion_replica::boot::Layout;

use crate::config::{self, Config};
use crate::features::Archive;
use crate::member::MemberHandle;
use crate::metrics::Metrics;

pub(crate) fn start(
    config: &Config,
    archive: Option<&Archive>,
    member: MemberHandle,
    metrics: Arc<Metrics>,
) -> Arc<Console> {
    let tls = &config.client_tls;
    let settings = Settings {
        allows_changes: config.console_writes,
        needs_certificate: tls.client_cert_auth || !tls.trusted_ca_file.as_os_str().is_empty(),
        backup: archive.map(|archive| backup(config, archive)),
    };
    Console::start(member, metrics, settings)
}

fn backup(config: &Config, Archive { settings, target, keys }: &Archive) -> Backup {
    let config::Backup { to, key_file, credentials_file, .. } = settings;
    let lineage = LineageFile::new(Arc::new(RealDisk), &Layout::new(&config.data_dir, Some(&config.wal_dir)));
    let (url, tls) = (config.advertise_client_urls.first().map(ToString::to_string), &config.client_tls);
    Backup::new(to.clone(), Objects::new(target.clone(), keys.clone()), lineage)
        .with_connection(url, [&tls.trusted_ca_file, &tls.cert_file, &tls.key_file].map(AsRef::as_ref))
        .with_files(key_file.as_deref(), credentials_file.as_deref())
}
