//! Sends the console's HTTP requests to its OpenID Connect provider.
//!
//! It trusts the CAs that a listener's OAUTHBEARER mechanism trusts for its JWKS endpoint, or else the
//! system's. The console chooses the URL and the timeout.

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, StatusCode};
use ottla_authentication::http_client::{Endpoint, HttpConnection};
use ottla_authentication::sasl::issuer_tls_client;
use ottla_config::security::{ListenerSecurity, MechanismConfig};
use ottla_security::sasl::Mechanism;

use crate::platform::host::Host;

const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub(super) const NO_LISTENER: &str = "no listener accepts its tokens: add OAUTHBEARER to sasl.enabled.mechanisms, or set \
     ottla.console.oidc.token=id";

pub(super) fn oauth_mechanism(security: &ListenerSecurity) -> Option<&MechanismConfig> {
    let mechanisms = &security.sasl.as_ref()?.mechanisms;
    mechanisms.iter().find(|mechanism| mechanism.name == Mechanism::OAuthBearer.name())
}

pub(super) async fn call(
    host: &Host,
    mechanism: Option<&MechanismConfig>,
    request: Request<Bytes>,
) -> Result<(StatusCode, Bytes), String> {
    let server = Endpoint::from_uri(request.uri()).ok_or("a URL has no host")?;
    // Created for each request, because the trusted CAs may change.
    let tls = server.is_https.then(|| issuer_tls_client(mechanism)).transpose()?;
    let opened = HttpConnection::open(host, &server, tls.as_ref()).await;
    let mut connection = opened.map_err(|error| error.to_string())?;
    let response = connection.send(request.map(Full::new)).await;
    let (head, body) =
        response.map_err(|error| format!("{}: {error}", server.address))?.into_parts();
    let body = connection.read_body(body, RESPONSE_BYTES_MAX).await;
    Ok((head.status, body.map_err(|error| format!("{}: {error}", server.address))?))
}
