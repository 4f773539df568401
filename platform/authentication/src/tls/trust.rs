//! Verifies client and server certificates against a trust store.
//!
//! Like a Java trust store, [`TrustStore`] holds both CAs and directly trusted certificates, such as the
//! self-signed ones from `openssl req -x509`. The caller loads the configured store.
//! Invariant: a directly trusted certificate must still be within its validity period and pass the host name
//! check.

use std::sync::Arc;

use ottla_security::certificate::Certificate;
use ottla_security::certificate::properties::Properties;
use ottla_security::stores::{KeyStore, Passwords};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use super::UnsupportedCertificate;
use super::unsupported::Position;
use super::{HostCheck, TlsError};

/// The paths of the CA bundle on common systems.
const SYSTEM_CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
    "/etc/ssl/ca-bundle.pem",
];

/// The trusted certificates.
#[derive(Debug, Default)]
pub(super) struct TrustStore(Vec<CertificateDer<'static>>);

impl TrustStore {
    pub(super) fn new(certificates: impl IntoIterator<Item = Vec<u8>>) -> Self {
        Self(certificates.into_iter().map(CertificateDer::from).collect())
    }

    /// The system's CAs, and those in `SSL_CERT_FILE`. That file often has only an object store's CA.
    pub(super) fn from_system() -> Option<Self> {
        let system = SYSTEM_CA_BUNDLES.iter().find_map(|path| std::fs::read(path).ok());
        let named = std::env::var_os("SSL_CERT_FILE").and_then(|path| std::fs::read(path).ok());
        let read =
            |bytes: Vec<u8>| Some(KeyStore::read(&bytes, Passwords::default()).ok()?.certificates);
        let all =
            [system, named].into_iter().flatten().filter_map(read).reduce(|a, b| [a, b].concat());
        all.map(Self::new)
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        // A certificate that is unusable as a CA can still be trusted directly.
        roots.add_parsable_certificates(self.0.iter().cloned());
        Arc::new(roots)
    }

    pub(super) fn into_client_verifier(
        self,
        is_required: bool,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots(), provider);
        let builder = if is_required { builder } else { builder.allow_unauthenticated() };
        let webpki = builder.build().map_err(|_| TlsError::NoTrust)?;
        Ok(Arc::new(ClientVerifier { webpki, store: self }))
    }

    pub(super) fn into_server_verifier(
        self,
        host: HostCheck,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        let builder = WebPkiServerVerifier::builder_with_provider(self.roots(), provider);
        let webpki = builder.build().map_err(|_| TlsError::NoCaCertificates)?;
        Ok(Arc::new(ServerVerifier { webpki, store: self, host }))
    }

    fn properties(&self) -> impl Iterator<Item = Properties> {
        self.0.iter().filter_map(|der| Properties::parse(der))
    }

    /// The CAs whose signatures or name constraints cannot be verified.
    pub(super) fn unsupported(&self) -> impl Iterator<Item = UnsupportedCertificate> {
        self.properties().filter_map(|one| {
            UnsupportedCertificate::find(&one, Position::Anchor)
                .or_else(|| UnsupportedCertificate::in_name_constraints(&one, |_| true))
        })
    }

    /// A peer's certificates, followed by the trusted ones that are named as their issuers.
    fn peer_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Vec<(Properties, Position)> {
        let Some(leaf) = Properties::parse(leaf) else { return Vec::new() };
        let sent = intermediates.iter().filter(|der| !self.0.contains(der));
        let sent = sent.filter_map(|der| Some((Properties::parse(der)?, Position::Intermediate)));
        self.with_issuers(std::iter::once((leaf, Position::Leaf)).chain(sent).collect())
    }

    /// The same for a key store's chain. A self-signed certificate is meant for a trust store.
    pub(super) fn own_chain(&self, chain: &[Vec<u8>]) -> Vec<(Properties, Position)> {
        let parsed = chain.iter().filter_map(|der| Properties::parse(der));
        // The issuers of a directly trusted certificate do not matter.
        if chain.first().is_some_and(|leaf| self.0.iter().any(|trusted| trusted[..] == leaf[..])) {
            return parsed.take(1).map(|leaf| (leaf, Position::Anchor)).collect();
        }
        let placed = parsed.enumerate().map(|(index, certificate)| {
            let position = match index {
                _ if certificate.subject == certificate.issuer => Position::Anchor,
                0 => Position::Leaf,
                _ => Position::Intermediate,
            };
            (certificate, position)
        });
        self.with_issuers(placed.collect())
    }

    fn with_issuers(&self, mut chain: Vec<(Properties, Position)>) -> Vec<(Properties, Position)> {
        let is_issuer = |ca: &Properties| chain.iter().any(|(one, _)| one.issuer == ca.subject);
        let anchors = Vec::from_iter(self.properties().filter(is_issuer));
        chain.extend(anchors.into_iter().map(|ca| (ca, Position::Anchor)));
        chain
    }

    /// Replaces a cryptic error with the property of the chain that has caused it.
    fn explain(
        &self,
        error: Error,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Error {
        use CertificateError as Cause;
        if !matches!(
            error,
            Error::InvalidCertificate(
                Cause::Other(_)
                    | Cause::BadSignature
                    | Cause::InvalidPurposeContext { .. }
                    | Cause::UnsupportedSignatureAlgorithmContext { .. }
                    | Cause::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
            )
        ) {
            return error;
        }
        // rustls has no variant for this error of webpki.
        let is_violation = matches!(&error, Error::InvalidCertificate(Cause::Other(other))
            if other.0.to_string() == "NameConstraintViolation");
        let chain = self.peer_chain(leaf, intermediates);
        let violation =
            || UnsupportedCertificate::outside_name_constraints(&chain).filter(|_| is_violation);
        UnsupportedCertificate::in_chain(&chain).or_else(violation).map_or(error, into_error)
    }

    /// Accepts a leaf that names the host in its subject, and otherwise fails with `mismatch`. Name
    /// constraints are not applied to the subject, so no CA that may be part of the path may have any.
    fn verify_common_name(
        &self,
        mismatch: Error,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<ServerCertVerified, Error> {
        let chain = self.peer_chain(leaf, intermediates);
        let Some(((leaf, _), cas)) = chain.split_first() else { return Err(mismatch) };
        // An unreadable CA is missing from the chain, and may have constraints.
        let is_readable = |der: &CertificateDer<'_>| Properties::parse(der).is_some();
        if !leaf.has_host_in_subject(&host.to_str())
            || !intermediates.iter().all(is_readable)
            || !self.0.iter().all(is_readable)
        {
            return Err(mismatch);
        }
        if cas.iter().all(|(ca, _)| ca.name_constraints.is_none()) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(UnsupportedCertificate::constrained_common_name(&chain).map_or(mismatch, into_error))
    }

    /// Whether the certificate itself is in the store and is currently valid.
    fn trusts_directly(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let is_valid =
            |parsed: Certificate| (parsed.not_before..=parsed.not_after).contains(&seconds);
        self.0.iter().any(|trusted| trusted == certificate)
            && Certificate::parse(certificate).is_some_and(is_valid)
    }
}

fn into_error(cause: UnsupportedCertificate) -> Error {
    CertificateError::Other(OtherError(Arc::new(cause))).into()
}

#[derive(Debug)]
struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    store: TrustStore,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.store.trusts_directly(end_entity, now) {
            return Ok(ClientCertVerified::assertion());
        }
        let verified = self.webpki.verify_client_cert(end_entity, intermediates, now);
        verified.map_err(|error| self.store.explain(error, end_entity, intermediates))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = self.webpki.verify_tls12_signature(message, cert, dss);
        verified.map_err(|error| self.store.explain(error, cert, &[]))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = self.webpki.verify_tls13_signature(message, cert, dss);
        verified.map_err(|error| self.store.explain(error, cert, &[]))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[derive(Debug)]
struct ServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    store: TrustStore,
    host: HostCheck,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = if !self.store.trusts_directly(end_entity, now) {
            self.webpki.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            )
        } else if self.host == HostCheck::Strict {
            ParsedCertificate::try_from(end_entity)
                .and_then(|parsed| verify_server_name(&parsed, server_name))
                .map(|()| ServerCertVerified::assertion())
        } else {
            Ok(ServerCertVerified::assertion())
        };
        match verified {
            // The host name is checked last, so all other checks have passed.
            Err(
                mismatch @ Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                ),
            ) => match self.host {
                HostCheck::Off => Ok(ServerCertVerified::assertion()),
                HostCheck::Strict => {
                    self.store.verify_common_name(mismatch, end_entity, intermediates, server_name)
                }
            },
            verified => {
                verified.map_err(|error| self.store.explain(error, end_entity, intermediates))
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = self.webpki.verify_tls12_signature(message, cert, dss);
        verified.map_err(|error| self.store.explain(error, cert, &[]))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = self.webpki.verify_tls13_signature(message, cert, dss);
        verified.map_err(|error| self.store.explain(error, cert, &[]))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
