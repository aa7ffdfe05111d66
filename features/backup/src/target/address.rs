//! Addresses of archives and credentials for clouds.
//!
//! Credentials are always explicit. Without them, `object_store` would ask other hosts, such as the metadata service of a
//! virtual machine.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Place of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// A directory.
    Directory(PathBuf),
    /// A bucket or container.
    Cloud(Cloud),
}

/// Place in a cloud, with everything that a client needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cloud {
    pub(super) bucket: String,
    /// Folder in the bucket; empty, or without slashes at both ends.
    pub(super) folder: String,
    pub(super) access: Access,
}

/// Service with its credentials.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Access {
    S3 {
        key_id: String,
        secret: String,
        token: Option<String>,
        region: String,
        /// URL of another service with S3's interface.
        endpoint: Option<String>,
    },
    Google {
        /// Key of a service account: JSON text.
        key: String,
    },
    Azure {
        account: String,
        key: String,
    },
}

impl fmt::Debug for Access {
    /// Omits the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Access::S3 { .. } => "S3",
            Access::Google { .. } => "Google",
            Access::Azure { .. } => "Azure",
        })
    }
}

/// An address that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// The form is unknown.
    #[error(
        "{0}: an archive is a directory, s3://bucket/folder, gs://bucket/folder or az://container/folder"
    )]
    Form(String),
    /// A credential is missing.
    #[error("{address} needs credentials: set {variable} in the environment or in the credentials file")]
    Credentials {
        /// The address.
        address: String,
        /// Name of the missing variable.
        variable: &'static str,
    },
    /// This program was built without clouds.
    #[error("{0}: this program was built without the feature `cloud`; use a directory")]
    Unsupported(String),
    /// A client cannot be created.
    #[error("{address}: {cause}")]
    Client {
        /// The address.
        address: String,
        /// The reason.
        cause: String,
    },
}

/// Variables with credentials, such as `AWS_ACCESS_KEY_ID`.
#[derive(Clone, Default)]
pub struct Variables(BTreeMap<String, String>);

impl fmt::Debug for Variables {
    /// Omits the values.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Variables {
    /// Takes the variables of the process.
    #[must_use]
    pub fn of_environment() -> Variables {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Variables(std::env::vars_os().filter_map(text).collect())
    }

    /// Parses a credentials file with lines `NAME=value`. Other lines are ignored.
    #[must_use]
    pub fn parse(text: &str) -> Variables {
        let variable = |line: &str| {
            let (name, value) = line.trim().split_once('=')?;
            Some((name.trim().to_owned(), value.trim().to_owned()))
        };
        Variables(text.lines().filter_map(variable).collect())
    }

    fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }
}

impl Address {
    /// Parses an address and selects its credentials.
    pub(super) fn parse(address: &str, variables: &Variables) -> Result<Address, InvalidAddress> {
        let (scheme, rest) = match address.split_once("://") {
            None if !address.is_empty() => return Ok(Address::Directory(address.into())),
            Some(("file", path)) if path.starts_with('/') => return Ok(Address::Directory(path.into())),
            Some(parts) => parts,
            None => return Err(InvalidAddress::Form(address.to_owned())),
        };
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        let needed = |variable: &'static str| {
            let missing = || InvalidAddress::Credentials { address: address.to_owned(), variable };
            variables.get(variable).ok_or_else(missing)
        };
        let access = match scheme {
            _ if bucket.is_empty() => return Err(InvalidAddress::Form(address.to_owned())),
            "s3" => Access::S3 {
                key_id: needed("AWS_ACCESS_KEY_ID")?,
                secret: needed("AWS_SECRET_ACCESS_KEY")?,
                token: variables.get("AWS_SESSION_TOKEN"),
                region: variables
                    .get("AWS_REGION")
                    .or_else(|| variables.get("AWS_DEFAULT_REGION"))
                    .unwrap_or_else(|| "us-east-1".to_owned()),
                endpoint: variables.get("AWS_ENDPOINT_URL"),
            },
            "gs" => Access::Google { key: needed("GOOGLE_SERVICE_ACCOUNT_KEY")? },
            "az" => Access::Azure {
                account: needed("AZURE_STORAGE_ACCOUNT_NAME")?,
                key: needed("AZURE_STORAGE_ACCOUNT_KEY")?,
            },
            _ => return Err(InvalidAddress::Form(address.to_owned())),
        };
        let folder = folder.trim_matches('/').to_owned();
        Ok(Address::Cloud(Cloud { bucket: bucket.to_owned(), folder, access }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(address: &str, variables: &str) -> Result<Address, InvalidAddress> {
        Address::parse(address, &Variables::parse(variables))
    }

    #[test]
    fn directories_are_paths_or_urls() {
        for (address, path) in [("/a/b", "/a/b"), ("a", "a"), ("file:///a", "/a")] {
            assert_eq!(parse(address, ""), Ok(Address::Directory(path.into())));
        }
        for address in ["", "file://host/a", "ftp://a/b", "s3://", "s3:///a"] {
            assert_eq!(parse(address, ""), Err(InvalidAddress::Form(address.to_owned())));
        }
    }

    #[test]
    fn a_cloud_without_explicit_credentials_is_refused() {
        for (address, variables, missing) in [
            ("s3://b/f", "", "AWS_ACCESS_KEY_ID"),
            ("s3://b/f", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY"),
            ("s3://b/f", "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=", "AWS_SECRET_ACCESS_KEY"),
            ("s3://b/f", "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://a", "AWS_ACCESS_KEY_ID"),
            ("gs://b", "AWS_ACCESS_KEY_ID=a", "GOOGLE_SERVICE_ACCOUNT_KEY"),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME=a", "AZURE_STORAGE_ACCOUNT_KEY"),
        ] {
            let refused = parse(address, variables).unwrap_err();
            assert_eq!(
                refused,
                InvalidAddress::Credentials { address: address.to_owned(), variable: missing }
            );
            assert!(refused.to_string().contains(missing));
        }
    }

    #[test]
    fn credentials_are_complete_and_hidden() {
        let file = "# a comment\nAWS_ACCESS_KEY_ID = id\nAWS_SECRET_ACCESS_KEY=se=cret\n";
        let address = parse("s3://b/f/g/", file).unwrap();
        let access = Access::S3 {
            key_id: "id".to_owned(),
            secret: "se=cret".to_owned(),
            token: None,
            region: "us-east-1".to_owned(),
            endpoint: None,
        };
        assert_eq!(
            address,
            Address::Cloud(Cloud { bucket: "b".to_owned(), folder: "f/g".to_owned(), access })
        );
        assert!(!format!("{address:?}{:?}", Variables::parse(file)).contains("cret"));
    }
}
