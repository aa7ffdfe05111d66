//! Errors of `/v2/keys` and their answers.

use http::StatusCode;
use stanchion_member::refusal::{
    AUTH_FAILED, AUTH_OLD_REVISION, INVALID_TOKEN, NO_PASSWORD_USER, PERMISSION_DENIED, PREFIX_FULL,
    REQUEST_TOO_LARGE, RpcError, USER_EMPTY, USER_NOT_FOUND,
};

use crate::path::Path;

macro_rules! codes {
    ($($(#[doc = $doc:literal])* $name:ident = $code:literal $status:ident $message:literal;)*) => {
        /// Numbers that clients know.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($(#[doc = $doc])* $name = $code,)*
        }

        impl Code {
            /// The text that belongs to the number.
            #[must_use]
            pub(crate) fn message(self) -> &'static str {
                match self { $(Code::$name => $message,)* }
            }

            /// The HTTP status of the answer.
            #[must_use]
            pub(crate) fn status(self) -> StatusCode {
                match self { $(Code::$name => StatusCode::$status,)* }
            }
        }
    };
}

codes! {
    /// The node or a directory above it is missing.
    KeyNotFound = 100 NOT_FOUND "Key not found";
    /// The value or the index differs from the given one.
    CompareFailed = 101 PRECONDITION_FAILED "Compare failed";
    /// A directory where a file is needed.
    NotFile = 102 FORBIDDEN "Not a file";
    /// A file is in the way.
    NotDirectory = 104 BAD_REQUEST "Not a directory";
    /// The node exists already.
    Exists = 105 PRECONDITION_FAILED "Key already exists";
    /// The root directory cannot be changed.
    RootReadOnly = 107 BAD_REQUEST "Root is read only";
    /// The directory has content.
    NotEmpty = 108 FORBIDDEN "Directory not empty";
    /// Missing or wrong credentials, or a missing permission.
    Unauthorized = 110 UNAUTHORIZED "The request requires user authentication";
    /// `prevValue` is empty.
    PrevValueRequired = 201 BAD_REQUEST "PrevValue is Required in POST form";
    /// `ttl` is not a number.
    BadTtl = 202 BAD_REQUEST "The given TTL in POST form is not a number";
    /// `prevIndex` or `waitIndex` is not a number.
    BadIndex = 203 BAD_REQUEST "The given index in POST form is not a number";
    /// A parameter has an invalid value.
    InvalidField = 209 BAD_REQUEST "Invalid field";
    /// The parameters cannot be read, or the request is too large.
    InvalidForm = 210 BAD_REQUEST "Invalid POST form";
    /// A value together with `refresh`.
    RefreshValue = 211 BAD_REQUEST "Value provided on refresh";
    /// `refresh` without `ttl`.
    RefreshTtl = 212 BAD_REQUEST "A TTL must be provided on refresh";
    /// The cluster cannot process the request now.
    Raft = 300 INTERNAL_SERVER_ERROR "Raft Internal Error";
    /// The events from the requested index on are no longer complete.
    HistoryCleared = 401 BAD_REQUEST "The event in requested index is outdated and cleared";
}

/// Error of a request for keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Its number.
    pub(crate) code: Code,
    /// Place or reason.
    pub(crate) cause: String,
}

impl Error {
    /// Creates an error.
    pub(crate) fn new(code: Code, cause: impl Into<String>) -> Error {
        Error { code, cause: cause.into() }
    }

    /// Creates an error with a path as its cause.
    #[must_use]
    pub(crate) fn at(code: Code, path: &Path) -> Error {
        Error::new(code, path.text())
    }

    /// Error of a request without the required credentials or permission.
    #[must_use]
    pub(crate) fn unauthorized() -> Error {
        Error::new(Code::Unauthorized, "Insufficient credentials")
    }
}

impl From<RpcError> for Error {
    fn from(error: RpcError) -> Error {
        let credentials = [
            AUTH_FAILED,
            AUTH_OLD_REVISION,
            INVALID_TOKEN,
            NO_PASSWORD_USER,
            PERMISSION_DENIED,
            USER_EMPTY,
            USER_NOT_FOUND,
        ];
        if credentials.contains(&error) {
            return Error::unauthorized();
        }
        // Go clients would send a request with status 500 to every member.
        let is_too_large = error == REQUEST_TOO_LARGE || error.is(&PREFIX_FULL);
        let code = if is_too_large { Code::InvalidForm } else { Code::Raft };
        Error::new(code, error.message)
    }
}
