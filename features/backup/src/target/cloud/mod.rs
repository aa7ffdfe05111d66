//! Buckets of S3, Google Cloud Storage and Azure as targets, through `object_store`.

mod failure;
mod http;
mod proxy;
mod settings;
mod store;

use std::fmt;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _};
use tokio::runtime::{Builder, Runtime};

use self::store::Store;
use super::address::Cloud;
use super::{InvalidAddress, Listed, Result, Target, TargetError, Variables};
use crate::live_file::LiveFile;

/// Time limit of an operation with its repetitions.
const LIMIT: Duration = Duration::from_secs(60);
/// Number of names that the services return for one request.
const PAGE: usize = 1000;

/// A bucket that keeps the objects of an archive.
pub(super) struct Bucket {
    cloud: Cloud,
    client: Client,
    /// The folder that has the archive.
    root: OnceLock<Path>,
    /// Created by the first operation, because a thread of another runtime must not drop it.
    runtime: OnceLock<Runtime>,
}

enum Client {
    Fixed(Arc<Store>),
    /// A client for the present text of the credentials file.
    OfFile(LiveFile<Store>, Variables),
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.cloud.address).finish()
    }
}

impl Bucket {
    pub(super) fn new(cloud: Cloud, variables: &Variables) -> std::result::Result<Bucket, InvalidAddress> {
        let store = Store::new(&cloud, variables)?;
        let client = match &variables.file {
            None => Client::Fixed(Arc::new(store)),
            Some((path, text)) => Client::OfFile(LiveFile::new(path, text.clone(), store), variables.clone()),
        };
        Ok(Bucket { cloud, client, root: OnceLock::new(), runtime: OnceLock::new() })
    }

    fn store(&self) -> Arc<Store> {
        match &self.client {
            Client::Fixed(store) => store.clone(),
            Client::OfFile(file, variables) => file.get(|text, previous| {
                let store =
                    Store::new(&self.cloud, &variables.with_text(text)).map_err(|error| error.to_string())?;
                // A file that is half written may lack the endpoint, and then means the default service.
                if !store.settings.has_place_of(&previous.settings) {
                    return Err("another endpoint or account needs a restart".to_owned());
                }
                Ok(store)
            }),
        }
    }

    /// Returns the folder of the archive. It has the name in the address. An archive of format 1 may be in a folder with
    /// escapes instead, such as `team%7Ea` for `team~a`.
    async fn root(&self, store: &Store) -> object_store::Result<Path> {
        if let Some(root) = self.root.get() {
            return Ok(root.clone());
        }
        let escaped = Path::from(self.cloud.folder.as_str());
        let Some(literal) = Path::parse(&self.cloud.folder).ok().filter(|literal| *literal != escaped) else {
            return Ok(self.root.get_or_init(|| escaped).clone());
        };
        for (root, is_escaped) in [(&literal, false), (&escaped, true)] {
            match store.objects.list(Some(root)).try_next().await {
                Ok(Some(_)) => return Ok(self.root.get_or_init(|| root.clone()).clone()),
                Ok(None) => {}
                // A policy may allow only the folder in the address.
                Err(error) if is_escaped && failure::is_forbidden(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(literal)
    }

    /// Runs an operation on this thread. It gets the client and the folder of the archive.
    fn run<T>(
        &self,
        operation: &'static str,
        name: &str,
        run: impl AsyncFnOnce(&Store, &Path) -> object_store::Result<T>,
    ) -> Result<T> {
        let place = || format!("{}/{name}", self.cloud.address.trim_end_matches('/'));
        let failed = |cause: String| TargetError { operation, place: place(), cause };
        let runtime = match self.runtime.get() {
            Some(runtime) => runtime,
            None => {
                let runtime = Builder::new_current_thread().enable_all().build();
                let runtime = runtime.map_err(|cause| failed(cause.to_string()))?;
                self.runtime.get_or_init(|| runtime)
            }
        };
        let store = self.store();
        if store.settings.has_unfit_token_file() {
            return Err(failed(failure::UNFIT.to_owned()));
        }
        let work = failure::explained(async { run(&store, &self.root(&store).await?).await });
        let done = runtime.block_on(async { tokio::time::timeout(LIMIT, work).await });
        done.map_err(|_| failed(format!("no response within {LIMIT:?}")))?.map_err(failed)
    }
}

/// Returns the path of an object or folder, without escapes.
fn path(root: &Path, name: &str) -> object_store::Result<Path> {
    Ok(Path::parse(format!("{root}/{name}"))?)
}

impl Target for Bucket {
    fn put(&self, name: &str, object: Bytes) -> Result<()> {
        self.run("write", name, async |store, root| store.create(&path(root, name)?, &object).await)
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.run("read", name, async |store, root| store.objects.get(&path(root, name)?).await?.bytes().await)
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        self.run("list", folder, async |store, root| {
            let prefix = path(root, folder)?;
            let found = match after {
                "" => store.objects.list(Some(&prefix)),
                after => store.objects.list_with_offset(Some(&prefix), &path(root, after)?),
            };
            let own = |path: Path| {
                Some(path.as_ref().strip_prefix(root.as_ref())?.trim_start_matches('/').to_owned())
            };
            // Some services ignore the start of a listing.
            let mut found = found
                .try_filter_map(|meta| ready(Ok(own(meta.location).filter(|name| name.as_str() > after))));
            let mut names: Vec<String> = found.by_ref().take(PAGE).try_collect().await?;
            let is_full = names.len() == PAGE;
            let has_more = is_full && names.is_sorted();
            if is_full && !has_more {
                // The service has another order, so the last name does not say where to continue.
                names.extend(found.try_collect::<Vec<_>>().await?);
            }
            names.sort_unstable();
            Ok(Listed { names, has_more })
        })
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.run("delete", name, async |store, root| match store.objects.delete(&path(root, name)?).await {
            Err(Error::NotFound { .. }) => Ok(()),
            done => done,
        })
    }
}
