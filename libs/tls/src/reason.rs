//! Passes the reason of a refused certificate around the TLS library. The library's errors select the alert for the other
//! side, but have no place for the reason.

use std::cell::Cell;
use std::future::Future;
use std::io;

use rustls::{CertificateError, Error};

use crate::text::translated;
use crate::x509::Refusal;

tokio::task_local! {
    /// Why this handshake has refused the certificate of the other side.
    static REASON: Cell<Option<Refusal>>;
}

/// Runs a handshake. If it refuses a certificate, its error says why.
pub(crate) async fn explained<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let explained = async {
        let done = handshake.await;
        done.map_err(|error| match REASON.with(Cell::take) {
            Some(reason) => {
                let text = format!("tls: failed to verify certificate: x509: {reason}");
                io::Error::new(io::ErrorKind::InvalidData, text)
            }
            None => translated(error),
        })
    };
    REASON.scope(Cell::new(None), explained).await
}

/// Records the reason. The result makes the TLS library send the same alert as Go.
pub(crate) fn refuse(reason: Refusal) -> Error {
    let alert = alert(&reason);
    // Outside of a handshake, the reason is dropped.
    let _ = REASON.try_with(|place| place.set(Some(reason)));
    alert.into()
}

/// The library's error with the right alert.
fn alert(reason: &Refusal) -> CertificateError {
    match reason {
        Refusal::Expired { .. } | Refusal::NotYetValid { .. } => CertificateError::Expired,
        Refusal::UnknownAuthority { unfit } => match unfit.as_ref().map(|(_, reason)| &**reason) {
            None | Some(Refusal::NoAuthority | Refusal::WrongSignature) => CertificateError::UnknownIssuer,
            Some(reason) => alert(reason),
        },
        _ => CertificateError::BadEncoding,
    }
}
