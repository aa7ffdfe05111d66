//! Places that keep an archive: a directory, or a store of objects in a cloud.

mod address;
#[cfg(feature = "cloud")]
mod cloud;
mod directory;
mod variables;
mod watched;

use std::fmt;
use std::process;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use stanchion_disk::RealDisk;

use address::Address;
pub use address::InvalidAddress;
pub use directory::Directory;
pub use variables::Variables;
pub use watched::{Operation, Watched};

/// Result of an operation on a target.
pub type Result<T> = std::result::Result<T, TargetError>;

/// A failed operation on a target.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {place}: {cause}")]
pub struct TargetError {
    /// The operation, such as `write`.
    pub operation: &'static str,
    /// Path or URL of the object. It has no credentials.
    pub place: String,
    /// The reason.
    pub cause: String,
}

/// The beginning of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// Sorted names.
    pub names: Vec<String>,
    /// Whether further names may follow the last one.
    pub has_more: bool,
}

/// A place that keeps objects by name. Names have the form of relative paths.
///
/// Calls block, also for a long time if the target hangs. Several threads may call at the same time.
pub trait Target: fmt::Debug + Send + Sync {
    /// Writes an object, durably and as a whole. An existing object stays as it is.
    ///
    /// # Errors
    /// The object may exist or not.
    fn put(&self, name: &str, object: Bytes) -> Result<()>;

    /// Reads an object.
    ///
    /// # Errors
    /// The object is missing or cannot be read.
    fn get(&self, name: &str) -> Result<Bytes>;

    /// Returns the first names that begin with `folder` and come after `after`: as many as one request yields. `folder` is
    /// empty or ends with a slash.
    ///
    /// # Errors
    /// The target cannot be read.
    fn list_part(&self, folder: &str, after: &str) -> Result<Listed>;

    /// Returns all parts of a listing. Each part has its own time limit.
    ///
    /// # Errors
    /// The target cannot be read.
    fn list(&self, folder: &str, after: &str) -> Result<Vec<String>> {
        let mut all: Vec<String> = Vec::new();
        loop {
            let Listed { names, has_more } =
                self.list_part(folder, all.last().map_or(after, String::as_str))?;
            all.extend(names);
            if !has_more {
                return Ok(all);
            }
        }
    }

    /// Deletes an object. It may be missing already.
    ///
    /// # Errors
    /// The object may exist or not.
    fn delete(&self, name: &str) -> Result<()>;
}

/// Opens the archive at `address`, a path or a URL. Does not access it yet. Clouds need credentials in `variables`.
///
/// # Errors
/// [`InvalidAddress`].
#[cfg_attr(not(feature = "cloud"), expect(unused_variables, reason = "only clouds have variables"))]
pub fn open(address: &str, variables: &Variables) -> std::result::Result<Arc<dyn Target>, InvalidAddress> {
    match Address::parse(address)? {
        Address::Directory(path) => {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let writer = format!("{}-{}", process::id(), since.as_nanos());
            Ok(Arc::new(Directory::new(Arc::new(RealDisk), &path, &writer)))
        }
        #[cfg(feature = "cloud")]
        Address::Cloud(place) => Ok(Arc::new(cloud::Bucket::new(place, variables)?)),
        #[cfg(not(feature = "cloud"))]
        Address::Cloud(_) => Err(InvalidAddress::Unsupported(address.to_owned())),
    }
}
