//! Errors of reading certificates, keys and lists. Each names the file, the cause and the remedy.

use std::path::PathBuf;

/// Why a file of the TLS configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", file.display())]
pub struct LoadError {
    /// The file.
    pub file: PathBuf,
    /// The cause and the remedy.
    pub problem: Problem,
}

/// A defect of a file, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// The file system refuses it.
    #[error("cannot be read: {0}")]
    Unreadable(String),
    /// It is larger than any list of certificates.
    #[error("is larger than {limit} bytes; is it the right file?")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// It has the binary form.
    #[error(
        "is in DER form, and PEM is needed; convert it: openssl {command} -inform DER -in FILE -out FILE.pem"
    )]
    Der {
        /// The command of openssl that knows such files.
        command: &'static str,
    },
    /// It is text of two bytes a character.
    #[error("is UTF-16 text; save it as UTF-8")]
    Utf16,
    /// A block of base64 text is damaged.
    #[error("is no valid PEM file: {0}; copy it again")]
    MalformedPem(String),
    /// The file contains no certificate.
    #[error("has no certificate; a line -----BEGIN CERTIFICATE----- must begin one")]
    NoCertificate,
    /// The file contains no private key.
    #[error("has no private key; a line -----BEGIN PRIVATE KEY----- must begin it")]
    NoKey,
    /// The private key needs a passphrase.
    #[error(
        "is encrypted; write the key without its passphrase (openssl pkey -in FILE -out FILE.plain) and let only this user read it"
    )]
    EncryptedKey,
    /// The private key is of an unknown kind.
    #[error(
        "has a private key that cannot be used; RSA of 1024 to 4096 bits, P-256, P-384, P-521 and Ed25519 can be"
    )]
    UnsupportedKey,
    /// Key and certificate do not belong together.
    #[error(
        "does not belong to the first certificate in {}; give the key of that certificate, and put it before those of its issuers",
        certificate.display()
    )]
    KeyMismatch {
        /// The certificate's file.
        certificate: PathBuf,
    },
    /// A certificate is damaged.
    #[error("certificate {number} in it cannot be read: {reason}; issue it again")]
    MalformedCertificate {
        /// Its place in the file; the first is 1.
        number: usize,
        /// The error of the decoder.
        reason: String,
    },
    /// A certificate was replaced by one that has expired.
    #[error("its certificate expired at {at}; issue a new one")]
    Expired {
        /// When.
        at: String,
    },
    /// The certificate of a proxy names a user.
    #[error(
        "cert has non empty Common Name ({0}); members would treat all clients as this user, so create a certificate without one"
    )]
    CommonName(String),
    /// A revocation list is damaged.
    #[error("is no certificate revocation list: {0}; a list in DER or PEM form is needed")]
    MalformedCrl(String),
}

/// Why TLS cannot be configured as the flags say.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] LoadError),
    /// One of certificate and key is missing.
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    Incomplete {
        /// The key's file.
        key: String,
        /// The certificate's file.
        cert: String,
    },
    /// One of client certificate and key is missing.
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}]"
    )]
    ClientIncomplete {
        /// The key's file.
        key: String,
        /// The certificate's file.
        cert: String,
    },
    /// Names and host names cannot both be demanded.
    #[error("AllowedCNs and AllowedHostnames are mutually exclusive (cns={cns:?}, hostnames={hostnames:?})")]
    AmbiguousNames {
        /// Common names.
        cns: Vec<String>,
        /// Host names.
        hostnames: Vec<String>,
    },
    /// An invalid host name.
    #[error("{0:?} is no host name and no IP address")]
    HostName(String),
    /// An unknown cipher suite.
    #[error("unexpected TLS cipher suite {name:?} (must be one of: {available})")]
    UnknownSuite {
        /// The name.
        name: String,
        /// Names of all that can be used.
        available: String,
    },
    /// A cipher suite that the TLS library lacks because it is weak.
    #[error("TLS cipher suite {name:?} is not available because it is weak; choose among: {available}")]
    WeakSuite {
        /// The name.
        name: String,
        /// Names of all that can be used.
        available: String,
    },
    /// Clients could not use HTTP/2 with TLS 1.2.
    #[error(
        "the cipher suites lack one that HTTP/2 requires; add TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 or \
         TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    )]
    NoHttp2Suite,
    /// An unknown TLS version.
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    UnknownVersion(String),
    /// The range of versions is empty.
    #[error("min version ({min}) is greater than max version ({max})")]
    EmptyRange {
        /// Lowest version.
        min: String,
        /// Highest version.
        max: String,
    },
    /// Cipher suites of TLS 1.3 are fixed.
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    SuitesOfTls13,
    /// The TLS library refuses the combination.
    #[error("TLS cannot be configured: {0}")]
    Library(String),
}
