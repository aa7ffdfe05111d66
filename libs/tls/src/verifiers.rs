//! Certificate verifiers for rustls.

use std::time::{Duration, SystemTime};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::allowed::Allowed;
use crate::reason::refuse;
use crate::trust::Trust;
use crate::weak;
use crate::x509::{Certificate, Role, handshake_schemes, has_signed_handshake, verify_host};

/// The methods that both traits have for the signatures of handshakes.
macro_rules! verify_handshakes {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_signature(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_signature(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            handshake_schemes()
        }
    };
}

/// Demands certificates of clients.
#[derive(Debug)]
pub(crate) struct OfClients {
    pub(crate) trust: Trust,
    /// Names of authorities that are sent to clients.
    pub(crate) hints: Vec<DistinguishedName>,
    pub(crate) allowed: Allowed,
}

impl ClientCertVerifier for OfClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let certificate = decode(certificate)?;
        let verified =
            self.trust.verify_chain(&certificate, intermediates, Role::Client, time(now), weak::report);
        verified.map_err(refuse)?;
        self.allowed.check(&certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_handshakes!();
}

/// Verifies the server that was dialled.
#[derive(Debug)]
pub(crate) struct OfServer {
    /// Absent if any certificate will do.
    pub(crate) trust: Option<Trust>,
    pub(crate) allowed: Allowed,
}

impl ServerCertVerifier for OfServer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            let certificate = decode(certificate)?;
            let verified =
                trust.verify_chain(&certificate, intermediates, Role::Server, time(now), weak::report);
            verified.and_then(|()| verify_host(&certificate, &name.to_str())).map_err(refuse)?;
            self.allowed.check(&certificate)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshakes!();
}

fn decode(certificate: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::decode(certificate).map_err(|error| refuse(error.into()))
}

fn time(now: UnixTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs())
}

/// Verifies that the other side has the key of its certificate.
fn verify_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = decode(certificate)?;
    if !has_signed_handshake(&certificate, message, signed, is_tls13) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}
