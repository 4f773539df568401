//! Explains client-side TLS and SASL failures with a cause and a suggested fix.
//!
//! All tools share these messages. An [`SecurityProblem`] never contains a password.

use std::io;

use ottla_security::calendar::format_utc_seconds;
use ottla_security::sasl::Mechanism;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};

use crate::kerberos::{KerberosError, KerberosLogin, TicketSource};

/// The first two bytes of a TLS alert, which arrive in place of a frame's length.
const TLS_ALERT_PREFIX: u32 = 0x1503;
const PLAINTEXT_HINT: &str =
    "set security.protocol to PLAINTEXT, or to SASL_PLAINTEXT if the listener requires a password";

const KDC_HINT: &str = "check the KDC that krb5.conf (or KRB5_CONFIG) names, and the network to it";

/// Why Ottla does not accept a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}: {fix}")]
pub struct UnsupportedCertificate {
    pub cause: String,
    pub fix: String,
}

impl UnsupportedCertificate {
    /// The explanation that a verifier has put into this error, if any.
    pub(crate) fn in_error(error: &Error) -> Option<&Self> {
        let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
        other.0.downcast_ref()
    }
}

/// Why a client cannot complete TLS or SASL with a listener.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct SecurityProblem {
    pub cause: String,
    /// The suggested fix.
    pub hint: String,
}

impl SecurityProblem {
    pub(crate) fn new(cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { cause: cause.into(), hint: hint.into() }
    }

    /// Explains an error from the handshake or the established connection. Returns `None` if neither TLS nor
    /// SASL caused it.
    #[must_use]
    pub fn from_io_error(error: &io::Error) -> Option<Self> {
        let inner = error.get_ref()?;
        let from_tls = || Some(Self::from_tls_error("this host", inner.downcast_ref::<Error>()?));
        inner.downcast_ref::<Self>().cloned().or_else(from_tls)
    }

    /// Explains an error from the TLS handshake with `host`, if its cause is recognized.
    pub(crate) fn wrap_handshake_error(host: &str, error: io::Error) -> io::Error {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
        let problem = match (inner, error.kind()) {
            (Some(inner), _) => Self::from_tls_error(host, inner),
            (
                None,
                io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe,
            ) => Self::new(
                "it closed the connection during the TLS handshake, as a plaintext listener does",
                PLAINTEXT_HINT,
            ),
            _ => return error,
        };
        io::Error::other(problem)
    }

    fn from_tls_error(host: &str, error: &Error) -> Self {
        if let Some(UnsupportedCertificate { cause, fix }) = UnsupportedCertificate::in_error(error)
        {
            return Self::new(cause, fix);
        }
        match error {
            Error::InvalidCertificate(reason) => Self::from_certificate_error(host, reason),
            Error::InvalidMessage(_) => {
                Self::new("the server's response to the handshake is not TLS", PLAINTEXT_HINT)
            }
            Error::AlertReceived(alert) => Self::from_alert(*alert),
            other => Self::new(
                format!("the TLS handshake failed: {other}"),
                "compare ssl.enabled.protocols and ssl.cipher.suites on both sides",
            ),
        }
    }

    fn from_certificate_error(host: &str, reason: &CertificateError) -> Self {
        const CLOCK_HINT: &str = "or correct this machine's clock if it is wrong";
        let text =
            |at: &UnixTime| format_utc_seconds(i64::try_from(at.as_secs()).unwrap_or(i64::MAX));
        match reason {
            CertificateError::NotValidForName => Self::hostname_mismatch(host, "other hosts"),
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                Self::new(
                    format!("its certificate has no subjectAltName, and its CN is not for {host}"),
                    "connect by the host name in its CN, or reissue the broker's certificate with a \
                     subjectAltName for this host",
                )
            }
            CertificateError::NotValidForNameContext { presented, .. } => {
                let names: Vec<&str> = presented.iter().map(|name| bare_name(name)).collect();
                Self::hostname_mismatch(host, &names.join(", "))
            }
            CertificateError::UnknownIssuer => Self::new(
                "its certificate is not signed by a trusted CA",
                "set ssl.truststore.location (ssl.ca.location with librdkafka) to the file with \
                 the CA certificate; or the broker's keystore lacks an intermediate certificate",
            ),
            CertificateError::Expired => Self::new(
                "its certificate has expired",
                format!("renew it on the broker, {CLOCK_HINT}"),
            ),
            CertificateError::ExpiredContext { time, not_after } => Self::new(
                format!(
                    "its certificate expired {}; the time is now {}",
                    text(not_after),
                    text(time)
                ),
                format!("renew it on the broker, {CLOCK_HINT}"),
            ),
            CertificateError::NotValidYet => {
                Self::new("its certificate is not valid yet", format!("wait, {CLOCK_HINT}"))
            }
            CertificateError::NotValidYetContext { time, not_before } => Self::new(
                format!(
                    "its certificate is valid from {}; the time is now {}",
                    text(not_before),
                    text(time)
                ),
                format!("wait, {CLOCK_HINT}"),
            ),
            other => Self::new(
                format!("its certificate was rejected: {other}"),
                "reissue it on the broker; `ottla cert dev` creates an example",
            ),
        }
    }

    fn hostname_mismatch(host: &str, names: &str) -> Self {
        Self::new(
            format!("its certificate is for {names}, not for {host}"),
            "connect by a name in the certificate, or reissue the broker's certificate with \
             this name too",
        )
    }

    fn from_alert(alert: AlertDescription) -> Self {
        const KEYSTORE_HINT: &str = "set the client certificate in ssl.keystore.location (ssl.certificate.location and \
             ssl.key.location with librdkafka)";
        match alert {
            AlertDescription::CertificateRequired => {
                Self::new("the server requires a client certificate", KEYSTORE_HINT)
            }
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied => {
                Self::new("the server does not trust the client certificate", KEYSTORE_HINT)
            }
            AlertDescription::CertificateExpired => {
                Self::new("the server reports that the client certificate has expired", "renew it")
            }
            // TLS 1.2 servers also send this alert for a missing client certificate.
            AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion => Self::new(
                "the server has no TLS version or cipher in common with this client, or \
                 requires a client certificate",
                KEYSTORE_HINT,
            ),
            other => Self::new(
                format!("the server aborted the TLS handshake with the alert {other:?}"),
                "see the broker's log for the reason",
            ),
        }
    }

    /// The listener has not enabled the requested mechanism.
    pub(crate) fn unsupported_mechanism(requested: Mechanism, enabled: &[&str]) -> Self {
        let cause = format!(
            "the listener does not enable {}; it enables {}",
            requested.name(),
            enabled.join(", ")
        );
        Self::new(cause, format!("set sasl.mechanism={}", enabled.first().unwrap_or(&"PLAIN")))
    }

    /// The listener does not use SASL.
    pub(crate) fn sasl_disabled(is_encrypted: bool) -> Self {
        let protocol = if is_encrypted { "SSL" } else { "PLAINTEXT" };
        Self::new("the listener does not use SASL", format!("set security.protocol={protocol}"))
    }

    /// The broker rejected the credentials.
    pub(crate) fn authentication_failed(mechanism: Mechanism, reason: &str) -> Self {
        let hint = match mechanism {
            Mechanism::OAuthBearer => {
                "check the token's expiry, audience and issuer; the broker's log says why it was \
                 rejected"
            }
            Mechanism::Gssapi => {
                "check sasl.kerberos.service.name, and connect by the host name in the broker's \
                 principal; the broker's log says why the ticket was rejected"
            }
            Mechanism::Plain => "check sasl.username and sasl.password",
            Mechanism::Scram(_) => {
                "check sasl.username and sasl.password; `ottla user list` shows the SCRAM users, \
                 except those in the broker's sasl.jaas.config"
            }
        };
        Self::new(reason, hint)
    }

    /// The client has no Kerberos ticket for the broker, and cannot get one.
    pub(crate) fn no_ticket(login: &KerberosLogin, host: &str, error: &KerberosError) -> Self {
        let hint = match login.tickets {
            _ if error.is_unknown_service() => {
                "connect by the host name in the broker's principal, or set \
                 client.dns.lookup=resolve_canonical_bootstrap_servers_only; check \
                 sasl.kerberos.service.name"
            }
            _ if error.is_kdc_unreachable() => KDC_HINT,
            _ if error.is_bad_config() => "correct that file, or name another one in KRB5_CONFIG",
            TicketSource::Cache(_) => "run `kinit`, or set sasl.kerberos.keytab",
            TicketSource::Keytab(_) => "check the keytab and its principal with `kinit -kt`",
        };
        Self::new(
            format!("cannot get a Kerberos ticket for {}/{host}: {error}", login.service),
            hint,
        )
    }

    /// A login has timed out while it waited for a ticket.
    #[must_use]
    pub fn silent_kdc() -> Self {
        Self::new("cannot get a Kerberos ticket: the KDC does not respond", KDC_HINT)
    }

    /// Explains an implausible frame length, which may be the start of a TLS alert.
    pub(crate) fn from_frame_length(length: u32) -> Self {
        if length >> 16 == TLS_ALERT_PREFIX {
            return Self::new("it speaks TLS", "set security.protocol=SASL_SSL");
        }
        Self::new("it does not speak Kafka's protocol", "check the port number")
    }
}

/// Extracts `localhost` from rustls' `DnsName("localhost")`.
fn bare_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.map_or(name, |inner| inner.trim_matches('"'))
}
