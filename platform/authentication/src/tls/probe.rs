//! Fetches a server's certificate without trusting it.
//!
//! The handshake is aborted as soon as the certificate arrives, so no request data is ever sent.

use std::sync::{Arc, OnceLock};

use ottla_platform::stream::Stream;
use ottla_security::certificate::Certificate;
use rustls::client::UnbufferedClientConnection;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::algorithms;
use super::stream::TlsStream;

#[derive(Debug)]
struct CapturingVerifier {
    captured: OnceLock<Certificate>,
    schemes: Vec<SignatureScheme>,
}

/// The certificate that a server presents; `None` if the server does not use TLS.
pub async fn probe_certificate(host: &str, stream: Stream) -> Option<Certificate> {
    let provider = Arc::new(algorithms::provider());
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let verifier = Arc::new(CapturingVerifier { captured: OnceLock::new(), schemes });
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let connection = UnbufferedClientConnection::new(Arc::new(config), name).ok()?;
    // The verifier always fails the handshake.
    let _aborted = TlsStream::handshake(connection, stream).await;
    verifier.captured.get().cloned()
}

fn abort_error() -> Error {
    Error::General("the probe stopped after reading the certificate".to_owned())
}

impl ServerCertVerifier for CapturingVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(certificate) = Certificate::parse(end_entity) {
            // A handshake presents the certificate only once.
            let _first = self.captured.set(certificate);
        }
        Err(abort_error())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(abort_error())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(abort_error())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}
