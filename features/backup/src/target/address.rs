//! Addresses of archives.

use std::path::PathBuf;

/// Place of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// A directory.
    Directory(PathBuf),
    /// A bucket or container.
    Cloud(Cloud),
}

/// Place in a cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cloud {
    /// The address as the user wrote it.
    pub(super) address: String,
    pub(super) service: Service,
    pub(super) bucket: String,
    /// Folder in the bucket, without empty parts.
    pub(super) folder: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Google,
    Azure,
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
    #[error(
        "{address} needs credentials: set {variable}=VALUE in the credentials file or, without one, in the \
         environment; STANCHION_IDENTITY=pod or =machine selects an identity in place of keys"
    )]
    Credentials {
        /// The address.
        address: String,
        /// Name of the missing variable.
        variable: &'static str,
    },
    /// A variable has an invalid value, or another one needs it.
    #[error("{variable} {problem}")]
    Variable {
        /// Its name. The error omits the value, which may be secret.
        variable: &'static str,
        /// The rest of the sentence.
        problem: &'static str,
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

impl Address {
    pub(super) fn parse(address: &str) -> Result<Address, InvalidAddress> {
        // A user and a password must not reach the log.
        let invalid = || match (address.split_once("://"), address.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, place))) => InvalidAddress::Form(format!("{scheme}://...@{place}")),
            _ => InvalidAddress::Form(address.to_owned()),
        };
        let (service, rest) = match address.split_once("://") {
            None if !address.is_empty() => return Ok(Address::Directory(address.into())),
            Some(("file", path)) if path.starts_with('/') => return Ok(Address::Directory(path.into())),
            Some(("s3", rest)) => (Service::S3, rest),
            Some(("gs", rest)) => (Service::Google, rest),
            Some(("az", rest)) => (Service::Azure, rest),
            _ => return Err(invalid()),
        };
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        // Ceph has names of the form `tenant:bucket`, and Azure has `$root`.
        let is_name = bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:$".contains(&byte));
        if !is_name || bucket.trim_matches('.').is_empty() {
            return Err(invalid());
        }
        let folder = folder.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
        Ok(Address::Cloud(Cloud { address: address.to_owned(), service, bucket: bucket.to_owned(), folder }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_paths_or_urls() {
        for (address, path) in [("/a/b", "/a/b"), ("a", "a"), ("file:///a", "/a")] {
            assert_eq!(Address::parse(address), Ok(Address::Directory(path.into())));
        }
        for address in ["", "file://host/a", "ftp://a/b", "s3://", "s3:///a", "s3://a b/c", "s3://../a"] {
            assert_eq!(Address::parse(address), Err(InvalidAddress::Form(address.to_owned())));
        }
        assert_eq!(
            Address::parse("s3://id:secret@b/f"),
            Err(InvalidAddress::Form("s3://...@b/f".to_owned()))
        );
    }

    #[test]
    fn a_folder_has_no_empty_parts() {
        for (address, expected) in [("s3://b", ""), ("gs://b//f/", "f"), ("az://b/prod//etcd", "prod/etcd")] {
            let Ok(Address::Cloud(Cloud { bucket, folder, .. })) = Address::parse(address) else { panic!() };
            assert_eq!((bucket.as_str(), folder.as_str()), ("b", expected));
        }
    }
}
