//! Turns the errors and panics of `object_store` into one line with a remedy.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;

/// Number of characters that a message takes from an error, which contains the whole answer of the service.
const CHARACTERS_MAX: usize = 1000;

/// Parts of errors, and their remedies.
const REMEDIES: [(&str, &str); 8] = [
    ("NoSuchBucket", "create the bucket, or correct its name; the endpoint must not contain it"),
    ("InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"),
    ("SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
    ("ExpiredToken", "renew the credentials"),
    ("RequestTimeTooSkewed", "set the clock of this machine"),
    ("incorrectly configured region", "set AWS_REGION to the region of the bucket"),
    ("does not look like a TLS handshake", "check the port, or use http:// in the endpoint"),
    ("407 Proxy Authentication", "check the user and the password in the proxy's URL"),
];

/// The error for credentials with characters that no URL or header can contain. `object_store` would panic.
pub(super) const UNFIT: &str =
    "the credentials do not fit into a request; check the service or the token file that they come from";

/// Runs requests. A panic of `object_store` about credentials that nothing has checked before becomes an error.
pub(super) async fn explained<T>(work: impl Future<Output = object_store::Result<T>>) -> Result<T, String> {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(done) => done.map_err(|error| line(&error.to_string())),
        Err(_) => Err(UNFIT.to_owned()),
    }
}

fn line(error: &str) -> String {
    let words = error.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String =
        words.chars().filter(|character| !character.is_control()).take(CHARACTERS_MAX).collect();
    match REMEDIES.iter().find(|(part, _)| error.contains(part)) {
        Some((_, remedy)) => format!("{text}; {remedy}"),
        None => text,
    }
}
