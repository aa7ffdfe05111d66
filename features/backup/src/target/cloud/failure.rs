//! Turns the errors and panics of `object_store` into one line with a remedy. No other module reads their texts.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;
use object_store::Error;

/// Number of characters that a message takes from an error, which contains the whole answer of the service.
const CHARACTERS_MAX: usize = 1000;

/// Parts of errors, and their remedies.
const REMEDIES: [(&str, &str); 9] = [
    ("<Code>NoSuchBucket", "create the bucket, or correct its name; the endpoint must not contain it"),
    ("<Code>InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"),
    ("<Code>SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
    ("<Code>ExpiredToken", "renew the credentials"),
    ("<Code>RequestTimeTooSkewed", "set the clock of this machine"),
    ("incorrectly configured region", "set AWS_REGION to the region of the bucket"),
    ("does not look like a TLS handshake", "check the port, or use http:// in the endpoint"),
    ("407 Proxy Authentication", "check the user and the password in the proxy's URL"),
    ("metadata service is silent", "a container on EC2 needs a hop limit of 2 in the metadata options"),
];

/// The error for credentials with characters that no URL or header can contain. `object_store` would panic.
pub(super) const UNFIT: &str =
    "the credentials do not fit into a request; check the service or the token file that they come from";

/// Runs requests. A panic of `object_store` about credentials that nothing has checked before becomes an error.
pub(super) async fn explained<T>(work: impl Future<Output = object_store::Result<T>>) -> Result<T, String> {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(done) => done.map_err(|error| line(&error)),
        Err(_) => Err(UNFIT.to_owned()),
    }
}

/// The answer of the service, or the error of the connection. `object_store` has the status only in this text. The outer
/// errors and some elements of the answer have the URL and the path, in which any word may occur.
fn answer(error: &Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let is_name =
        |element: &str| ["Key>", "Resource>", "BucketName>"].iter().any(|tag| element.starts_with(tag));
    cause.to_string().split('<').filter(|element| !is_name(element)).collect::<Vec<_>>().join("<")
}

/// Tells whether a service has refused the access.
pub(super) fn is_forbidden(error: &Error) -> bool {
    answer(error).contains("403 Forbidden")
}

/// Tells whether a service may have refused a header.
pub(super) fn is_about_form(error: &Error) -> bool {
    let text = answer(error);
    text.contains("400 Bad Request") || text.contains("501 Not Implemented")
}

/// Tells whether a service says that it lacks a feature of the request.
pub(super) fn is_about_feature(error: &Error) -> bool {
    let text = answer(error).to_lowercase();
    is_about_form(error)
        && ["implemented", "supported", "if-none-match"].iter().any(|word| text.contains(word))
}

fn line(error: &Error) -> String {
    let (whole, answer) = (error.to_string(), answer(error));
    let words = whole.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String =
        words.chars().filter(|character| !character.is_control()).take(CHARACTERS_MAX).collect();
    match REMEDIES.iter().find(|(part, _)| answer.contains(part)) {
        Some((_, remedy)) => format!("{text}; {remedy}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_path_do_not_count() {
        let error = |answer: &str| Error::PermissionDenied {
            path: "supported/403 Forbidden".to_owned(),
            source: answer.into(),
        };
        let other = error("400 Bad Request: <Error><Key>supported/403 Forbidden</Key></Error>");
        assert!(is_about_form(&other) && !is_about_feature(&other) && !is_forbidden(&other));
        assert!(is_about_feature(&error("400 Bad Request: <Error><Code>NotImplemented</Code></Error>")));
    }
}
