//! The flags that name the archive of a continuous backup.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use stanchion_backup::format::Keys;
use stanchion_backup::target::{self, Target, Variables};

use crate::failure::{Failure, error};

/// Flags for the place of an archive.
#[derive(Debug, Args)]
pub(crate) struct Place {
    /// The archive: the value of the server's flag --backup-to.
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// File with the keys of an encrypted archive.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath, value_parser = path())]
    pub(crate) key_file: Option<PathBuf>,
    /// File with the credentials for a bucket, in lines NAME=value. Default: the environment.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath, value_parser = path())]
    pub(crate) credentials_file: Option<PathBuf>,
}

/// Parses a path that may be empty. As in the server's flags, that means no file.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

impl Place {
    /// Opens the archive and reads the keys.
    pub(crate) fn open(&self) -> Result<(Arc<dyn Target>, Keys), Failure> {
        let invalid = |file: &PathBuf, cause: String| error(format_args!("{}: {cause}", file.display()));
        let is_named = |file: &&PathBuf| !file.as_os_str().is_empty();
        let keys = match self.key_file.as_ref().filter(is_named) {
            None => Keys::default(),
            Some(file) => Keys::of_file(file).map_err(|cause| invalid(file, cause))?,
        };
        let mut variables = Variables::of_environment();
        if let Some(file) = self.credentials_file.as_ref().filter(is_named) {
            variables = variables.with_file(file).map_err(|cause| invalid(file, cause))?;
        }
        Ok((target::open(&self.from, &variables).map_err(error)?, keys))
    }
}
