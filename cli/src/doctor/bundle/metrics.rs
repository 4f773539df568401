//! Fetches `/metrics` from the nodes' HTTP listeners for a bundle.
//!
//! Invariants: no password is sent. A response is kept only if it has Ottla's metrics, and is filed under a
//! broker only if it has that broker's id.

use std::net::IpAddr;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Uri};
use ottla_authentication::http_client::{Endpoint, HttpConnection};
use ottla_broker::host::Host;
use ottla_client::configs::ConfigEntry;
use ottla_client::metadata::{BrokerView, host_and_port};

use crate::settings::{Settings, security};

const RESPONSE_BYTES_MAX: usize = 256 << 20;
const FIX: &str = "give its address with --metrics-url";

/// Parses `http[s]://HOST:PORT[/PATH]`. The path is `/metrics` by default.
pub(in crate::doctor) fn parse_url(text: &str) -> Result<Uri, String> {
    let invalid =
        || "write http://HOST:PORT or https://HOST:PORT, without a login or query".to_owned();
    let url: Uri = text.parse().map_err(|_| invalid())?;
    let authority = url.authority().ok_or_else(invalid)?;
    let is_port_valid = authority.port_u16().is_some() || authority == authority.host();
    if !matches!(url.scheme_str(), Some("http" | "https"))
        || text.contains(['@', '?'])
        || !is_port_valid
    {
        return Err(invalid());
    }
    if url.path() != "/" {
        return Ok(url);
    }
    format!("{}/metrics", text.trim_end_matches('/')).parse().map_err(|_| invalid())
}

/// The URL of a broker's metrics, given its `ottla.http.listener`. `is_local` says whether the broker runs on
/// this machine.
fn url_of(listener: &str, broker_host: &str, is_local: bool) -> Result<Uri, String> {
    let (scheme, address) = listener.split_once("://").unwrap_or(("http", listener));
    let (host, port) = address.rsplit_once(':').unwrap_or(("", address));
    let host = host.trim_matches(['[', ']']);
    let Some(port) = port.parse().ok().filter(|port| *port != 0) else {
        return Err(format!("the port of its HTTP listener is unknown; {FIX}"));
    };
    let ip = host.parse::<IpAddr>().ok();
    if !is_local && (host == "localhost" || ip.is_some_and(|ip| ip.is_loopback())) {
        return Err(format!(
            "its HTTP listener, {address}, is reachable only on its own machine; create a bundle there"
        ));
    }
    let is_wildcard = host.is_empty() || ip.is_some_and(|ip| ip.is_unspecified());
    let host = if is_wildcard { broker_host } else { host };
    parse_url(&format!("{}://{}", scheme.to_ascii_lowercase(), host_and_port(host, port)))
}

pub(super) async fn scrape_broker(
    broker: &BrokerView,
    configs: &[ConfigEntry],
    settings: &Settings,
) -> Result<Vec<u8>, String> {
    let entry = configs.iter().find(|entry| entry.name == "ottla.http.listener");
    let listener = entry.and_then(|entry| entry.value.as_deref()).filter(|one| !one.is_empty());
    let listener = listener.ok_or("the broker has no HTTP listener")?;
    // Only an address of this machine can be bound.
    let is_local = tokio::net::UdpSocket::bind((broker.host.as_str(), 0)).await.is_ok();
    let url = url_of(listener, &broker.host, is_local)?;
    let text = scrape(&url, settings).await.map_err(|cause| format!("{cause}; {FIX}"))?;
    if !has_line(&text, &format!("kafka_broker_info{{id=\"{}\",", broker.id)) {
        return Err(format!("{url} belongs to another node; {FIX}"));
    }
    Ok(text)
}

pub(super) async fn scrape(url: &Uri, settings: &Settings) -> Result<Vec<u8>, String> {
    let timeout = settings.millis("request.timeout.ms", 0).map_err(|failure| failure.message)?;
    match tokio::time::timeout(timeout, Box::pin(get(url, settings))).await {
        Ok(Ok(text)) if has_line(&text, "ottla_build_info") => Ok(text.into()),
        Ok(Ok(_)) => Err(format!("{url} does not serve Ottla's metrics")),
        Ok(Err(error)) => Err(format!("{url}: {error:#}")),
        Err(_) => Err(format!("{url}: no response in time")),
    }
}

async fn get(url: &Uri, settings: &Settings) -> anyhow::Result<Bytes> {
    let server = Endpoint::from_uri(url).ok_or_else(|| anyhow::anyhow!("it has no host"))?;
    let tls = server.is_https.then(|| security::tls_client(settings)).transpose();
    let tls = tls.map_err(|failure| anyhow::anyhow!(failure.message))?;
    let opened = HttpConnection::open(&Host::System, &server, tls.as_ref()).await;
    let mut connection: HttpConnection = opened.map_err(|failed| failed.error)?;
    let request = Request::get(url).body(Full::default())?;
    let (head, body) = connection.send(request).await?.into_parts();
    anyhow::ensure!(head.status.is_success(), "status {}", head.status);
    Ok(connection.read_body(body, RESPONSE_BYTES_MAX).await?)
}

fn has_line(text: &[u8], start: &str) -> bool {
    text.split(|byte| *byte == b'\n').any(|line| line.starts_with(start.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_machines_loopback_listener_is_not_looked_for_here() {
        for (listener, is_local, expected) in [
            ("0.0.0.0:9644", false, Some("http://node1:9644/metrics")),
            ("https://[::]:9644", false, Some("https://node1:9644/metrics")),
            ("[fd00::1]:9644", false, Some("http://[fd00::1]:9644/metrics")),
            ("127.0.0.1:9644", true, Some("http://127.0.0.1:9644/metrics")),
            ("127.0.0.1:9644", false, None),
            ("localhost:9644", false, None),
            ("0.0.0.0:0", true, None),
        ] {
            let url = url_of(listener, "node1", is_local).ok().map(|url| url.to_string());
            assert_eq!(url.as_deref(), expected, "{listener}");
        }
        for url in
            ["node1:9644", "ftp://node1", "http://a:b@node1", "http://h/?token=a", "http://h:x"]
        {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
