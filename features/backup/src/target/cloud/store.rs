//! The client of a bucket for one set of credentials, and the forms of writing that services accept.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{ClientOptions, Error, ObjectStore, ObjectStoreExt as _, PutMode, Result, RetryConfig};
use parking_lot::Mutex;

use super::failure::{is_about_feature, is_about_form};
use super::http::Http;
use super::proxy::Proxies;
use super::settings::Settings;
use crate::target::address::{Cloud, Service};
use crate::target::{InvalidAddress, Variables};

/// Time in which a failed request is repeated.
const RETRIES: Duration = Duration::from_secs(15);
/// Number of repetitions of a write after a conflict, and the pause before each.
const CONFLICTS: usize = 3;
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

/// Form of a write. S3 with Object Lock needs a checksum, while some other services refuse it, or the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Manner {
    has_checksum: bool,
    /// Whether the request has `If-None-Match`. Otherwise an earlier request looks for the object.
    is_conditional: bool,
}

/// A client.
pub(super) struct Store {
    pub(super) objects: Arc<dyn ObjectStore>,
    /// For S3, a client that sends checksums.
    checked: Option<Arc<dyn ObjectStore>>,
    /// The form of the last successful write.
    manner: Mutex<Manner>,
    pub(super) settings: Settings,
}

impl Store {
    pub(super) fn new(cloud: &Cloud, variables: &Variables) -> Result<Store, InvalidAddress> {
        let failed = |cause: String| InvalidAddress::Client { address: cloud.address.clone(), cause };
        let settings = Settings::new(cloud, variables)?;
        let http = Http::new(Proxies::new(variables, settings.local_urls())?).map_err(failed)?;
        Store::build(cloud, settings, http).map_err(|error| failed(error.to_string()))
    }

    fn build(cloud: &Cloud, settings: Settings, http: Http) -> Result<Store> {
        let retry = RetryConfig { max_retries: 5, retry_timeout: RETRIES, ..RetryConfig::default() };
        let client = ClientOptions::new()
            .with_allow_http(settings.has_plain_endpoint())
            .with_connect_timeout(stanchion_http::CONNECT_TIMEOUT);
        let mut checked: Option<Arc<dyn ObjectStore>> = None;
        let objects: Arc<dyn ObjectStore> = match cloud.service {
            Service::S3 => {
                let builder = configured(AmazonS3Builder::new(), AmazonS3Builder::with_config, &settings)?
                    .with_bucket_name(&cloud.bucket)
                    // Not all services have the request that deletes several objects.
                    .with_disable_bulk_delete(true)
                    .with_client_options(client)
                    .with_http_connector(http)
                    .with_retry(retry);
                let plain = builder.clone().build()?;
                let builder = builder.with_credentials(plain.credentials().clone());
                checked = Some(Arc::new(builder.with_checksum_algorithm(Checksum::SHA256).build()?));
                Arc::new(plain)
            }
            Service::Google => Arc::new(
                configured(
                    GoogleCloudStorageBuilder::new(),
                    GoogleCloudStorageBuilder::with_config,
                    &settings,
                )?
                .with_bucket_name(&cloud.bucket)
                .with_client_options(client)
                .with_http_connector(http)
                .with_retry(retry)
                .build()?,
            ),
            Service::Azure => Arc::new(
                configured(MicrosoftAzureBuilder::new(), MicrosoftAzureBuilder::with_config, &settings)?
                    .with_container_name(&cloud.bucket)
                    .with_client_options(client)
                    .with_http_connector(http)
                    .with_retry(retry)
                    .build()?,
            ),
        };
        let manner = Mutex::new(Manner { has_checksum: checked.is_some(), is_conditional: true });
        Ok(Store { objects, checked, manner, settings })
    }

    /// Writes an object unless it exists. If the service refuses the form of the request, tries the other forms.
    pub(super) async fn create(&self, path: &Path, object: &Bytes) -> Result<()> {
        let usual = *self.manner.lock();
        let mut refusal = match self.create_in(usual, path, object).await {
            Err(error) if self.checked.is_some() && is_about_form(&error) => error,
            done => return done,
        };
        let other = Manner { has_checksum: !usual.has_checksum, ..usual };
        let unconditional = [usual, other].map(|manner| Manner { is_conditional: false, ..manner });
        let mut lacks_feature = is_about_feature(&refusal);
        for manner in [other].into_iter().chain(unconditional) {
            // A passing refusal must not end the use of conditions.
            if manner != other && !(usual.is_conditional && lacks_feature) {
                break;
            }
            match self.create_in(manner, path, object).await {
                Ok(()) => {
                    let Manner { has_checksum: checksum, is_conditional: conditional } = manner;
                    tracing::info!(checksum, conditional, %refusal, "the bucket needs another form of writes");
                    *self.manner.lock() = manner;
                    return Ok(());
                }
                Err(error) if is_about_feature(&error) => (lacks_feature, refusal) = (true, error),
                Err(error) if is_about_form(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Err(refusal)
    }

    async fn create_in(&self, manner: Manner, path: &Path, object: &Bytes) -> Result<()> {
        if !manner.is_conditional && self.exists(path).await? {
            return Ok(());
        }
        let store = self.checked.as_ref().filter(|_| manner.has_checksum).unwrap_or(&self.objects);
        let mode = if manner.is_conditional { PutMode::Create } else { PutMode::Overwrite };
        let mut conflicts = 0;
        loop {
            match store.put_opts(path, object.clone().into(), mode.clone().into()).await {
                // `object_store` reports each status 409 so. For S3 it means that the write has failed.
                Err(Error::AlreadyExists { .. }) if self.exists(path).await? => return Ok(()),
                Err(Error::AlreadyExists { .. }) if conflicts < CONFLICTS => conflicts += 1,
                Err(Error::AlreadyExists { source, .. }) => {
                    return Err(Error::Generic { store: "bucket", source });
                }
                done => return done.map(drop),
            }
            tokio::time::sleep(CONFLICT_PAUSE).await;
        }
    }

    async fn exists(&self, path: &Path) -> Result<bool> {
        match self.objects.head(path).await {
            Err(Error::NotFound { .. }) => Ok(false),
            found => found.map(|_| true),
        }
    }
}

fn configured<B, K: FromStr<Err = Error>>(
    builder: B,
    set: fn(B, K, String) -> B,
    settings: &Settings,
) -> Result<B> {
    settings
        .options()
        .try_fold(builder, |builder, (name, value)| Ok(set(builder, name.parse()?, value.to_owned())))
}
