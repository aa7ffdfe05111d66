//! Buckets of S3, Google Cloud Storage and Azure as targets, through `object_store`.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3Builder, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureCredential, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{
    Error, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions, RetryConfig, StaticCredentialProvider,
};
use tokio::runtime::{Builder, Runtime};

use super::address::{Access, Cloud};
use super::http::Http;
use super::{Listed, Result, Target, TargetError};
use crate::format::MAX_OBJECT_BYTES;

/// Time limit of an operation with its repetitions.
const LIMIT: Duration = Duration::from_secs(60);
/// Time in which a failed request is repeated.
const RETRIES: Duration = Duration::from_secs(15);
/// Number of names that the services return for one request.
const PAGE: usize = 1000;

/// A bucket that keeps the objects of an archive.
#[derive(Debug)]
pub(super) struct Bucket {
    store: Box<dyn ObjectStore>,
    folder: String,
    /// Created by the first operation, because a thread of another runtime must not drop it.
    runtime: OnceLock<Runtime>,
}

impl Bucket {
    /// Creates a client. Every credential is explicit, so it only contacts the service itself.
    pub(super) fn new(cloud: &Cloud) -> std::result::Result<Bucket, String> {
        let http = Http::new()?;
        let retry = RetryConfig { max_retries: 5, retry_timeout: RETRIES, ..RetryConfig::default() };
        let store = match cloud.access.clone() {
            Access::S3 { key_id, secret, token, region, endpoint } => {
                let credential = AwsCredential { key_id, secret_key: secret, token };
                let mut builder = AmazonS3Builder::new()
                    .with_bucket_name(&cloud.bucket)
                    .with_region(region)
                    .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
                    .with_http_connector(http)
                    .with_retry(retry);
                if let Some(endpoint) = endpoint {
                    builder =
                        builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(endpoint);
                }
                builder.build().map(|store| Box::new(store) as Box<dyn ObjectStore>)
            }
            Access::Google { key } => GoogleCloudStorageBuilder::new()
                .with_bucket_name(&cloud.bucket)
                .with_service_account_key(key)
                .with_http_connector(http)
                .with_retry(retry)
                .build()
                .map(|store| Box::new(store) as Box<dyn ObjectStore>),
            Access::Azure { account, key } => AzureAccessKey::try_new(&key)
                .map_err(|_| "AZURE_STORAGE_ACCOUNT_KEY is not valid base64".to_owned())
                .map(|key| {
                    let credential = AzureCredential::AccessKey(key);
                    MicrosoftAzureBuilder::new()
                        .with_container_name(&cloud.bucket)
                        .with_account(account)
                        .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
                        .with_http_connector(http)
                        .with_retry(retry)
                })?
                .build()
                .map(|store| Box::new(store) as Box<dyn ObjectStore>),
        };
        let store = store.map_err(|error| error.to_string())?;
        Ok(Bucket { store, folder: cloud.folder.clone(), runtime: OnceLock::new() })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.folder))
    }

    /// Runs an operation on this thread.
    fn run<T>(
        &self,
        operation: &'static str,
        name: &str,
        future: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let failed = |cause: String| TargetError { operation, place: self.path(name).to_string(), cause };
        let runtime = match self.runtime.get() {
            Some(runtime) => runtime,
            None => {
                let runtime = Builder::new_current_thread().enable_all().build();
                let runtime = runtime.map_err(|cause| failed(cause.to_string()))?;
                self.runtime.get_or_init(|| runtime)
            }
        };
        let done = runtime.block_on(async { tokio::time::timeout(LIMIT, future).await });
        let done = done.map_err(|_| failed(format!("no response within {LIMIT:?}")))?;
        done.map_err(|cause| failed(cause.to_string()))
    }
}

impl Target for Bucket {
    fn put(&self, name: &str, object: Bytes) -> Result<()> {
        let (path, options) = (self.path(name), PutOptions::from(PutMode::Create));
        self.run("write", name, async {
            match self.store.put_opts(&path, object.into(), options).await {
                // An attempt without a response may have written it.
                Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let path = self.path(name);
        self.run("read", name, async {
            let found = self.store.get(&path).await?;
            if found.meta.size > MAX_OBJECT_BYTES as u64 {
                let source = "it is too long for an object".into();
                return Err(Error::Generic { store: "archive", source });
            }
            found.bytes().await
        })
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        let prefix = self.path(folder);
        let prefix = (!prefix.as_ref().is_empty()).then_some(&prefix);
        let found = if after.is_empty() {
            self.store.list(prefix)
        } else {
            self.store.list_with_offset(prefix, &self.path(after))
        };
        let own = |path: Path| {
            let path = path.as_ref();
            let name = if self.folder.is_empty() { Some(path) } else { path.strip_prefix(&self.folder) };
            name.map(|name| name.trim_start_matches('/').to_owned())
        };
        let names = found.try_filter_map(|meta| std::future::ready(Ok(own(meta.location))));
        let mut names: Vec<String> = self.run("list", folder, names.take(PAGE).try_collect())?;
        names.sort_unstable();
        if names.first().is_some_and(|first| first.as_str() <= after) {
            let cause = "the service ignores the start of a listing".to_owned();
            return Err(TargetError { operation: "list", place: self.path(folder).to_string(), cause });
        }
        Ok(Listed { has_more: names.len() == PAGE, names })
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.path(name);
        self.run("delete", name, async {
            match self.store.delete(&path).await {
                Err(Error::NotFound { .. }) => Ok(()),
                done => done,
            }
        })
    }
}
