//! Host and origin checks that protect the console against DNS rebinding and CSRF.
//!
//! Decides which `Host` values are allowed, whether a request is same-origin, whether a connection is safe
//! for passwords, and the client address behind a proxy. This module is pure and does not authenticate users.
//!
//! Any web page can make a browser send requests to a port of this machine. It cannot choose a `Host` that is
//! an IP address or `localhost` unless it is served from there, and it cannot claim the console's origin.

use std::net::{IpAddr, SocketAddr};

use ottla_security::address::{self, Network};

/// The origin headers of a request, and the properties of its connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestOrigin<'a> {
    pub(crate) host: Option<&'a str>,
    pub(crate) origin: Option<&'a str>,
    /// `Sec-Fetch-Site`, which scripts cannot set.
    pub(crate) fetch_site: Option<&'a str>,
    pub(crate) peer_is_loopback: bool,
    /// The connection uses TLS that ends at this broker.
    pub(crate) is_tls: bool,
    /// The request has a proxy's forwarding header.
    pub(crate) is_forwarded: bool,
}

/// The name within `name:port` or `[address]:port`.
fn host_name(authority: &str) -> &str {
    if let Some(end) = authority.rfind(']') {
        return authority.get(..=end).unwrap_or(authority).trim_matches(['[', ']']);
    }
    authority.split_once(':').map_or(authority, |(name, _)| name)
}

/// Scheme and authority of `https://kafka.example/ottla/`.
fn split_url(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    Some((scheme, rest.split('/').next().unwrap_or(rest)))
}

/// Returns the client's address, as far as trusted proxies report it.
///
/// `forwarded_for` holds the `X-Forwarded-For` headers. Each proxy appends the address that it saw, so
/// entries are read from the end, and only those added by trusted proxies count. Any client could have forged
/// the earlier ones.
pub(crate) fn client_address<'a>(
    peer: IpAddr,
    forwarded_for: impl DoubleEndedIterator<Item = &'a str>,
    proxies: &[Network],
) -> IpAddr {
    let is_trusted = |ip: IpAddr| proxies.iter().any(|network| network.contains(ip));
    let mut sender = peer;
    for text in forwarded_for.flat_map(|header| header.split(',')).rev() {
        if !is_trusted(sender) {
            break;
        }
        let Some(previous) = parse_address(text.trim()) else { break };
        sender = previous;
    }
    sender
}

/// The address in `10.0.0.7`, `10.0.0.7:4711`, `2001:db8::7` or `[2001:db8::7]:4711`.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical());
    address::parse(text.trim_matches(['[', ']'])).or_else(with_port)
}

impl RequestOrigin<'_> {
    /// Whether `Host` is an IP address, `localhost`, or the configured name.
    pub(crate) fn is_allowed_host(&self, url: Option<&str>) -> bool {
        let Some(host) = self.host else { return false };
        let name = host_name(host);
        name.parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || self.is_configured_host(url)
    }

    fn is_configured_host(&self, url: Option<&str>) -> bool {
        let ours = url.and_then(split_url).map(|(_, authority)| host_name(authority));
        ours.zip(self.host).is_some_and(|(ours, host)| host_name(host).eq_ignore_ascii_case(ours))
    }

    /// Whether the request comes from the console's own page, and not from another site open in the browser.
    pub(crate) fn is_same_origin(&self, url: Option<&str>) -> bool {
        if let Some(site) = self.fetch_site {
            return site == "same-origin";
        }
        let Some((_, from)) = self.origin.and_then(split_url) else { return false };
        let is_same = |ours: &str| ours.eq_ignore_ascii_case(from);
        self.host.is_some_and(is_same)
            || url.and_then(split_url).is_some_and(|(_, ours)| is_same(ours))
    }

    /// Whether the request comes from this machine, without a proxy, and is addressed to a loopback host.
    pub(crate) fn is_local(&self) -> bool {
        let is_here = |authority: &str| {
            let name = host_name(authority);
            let is_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
            name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(is_loopback)
        };
        // A proxy may send no forwarding header and rewrite `Host`, but `Origin` still has the page's
        // address.
        let page = self.origin.and_then(split_url).map(|(_, authority)| authority);
        self.peer_is_loopback
            && !self.is_forwarded
            && self.host.is_some_and(is_here)
            && page.is_none_or(is_here)
    }

    /// Whether a password is safe from eavesdropping between the browser and this machine.
    pub(crate) fn is_confidential(&self, url: Option<&str>) -> bool {
        self.is_tls || self.is_local() || self.is_behind_tls(url)
    }

    /// Whether the request came through a TLS proxy. A browser that bypasses the proxy for the plaintext port
    /// sends the same name in `Host`, but another scheme in `Origin`.
    fn is_behind_tls(&self, url: Option<&str>) -> bool {
        let Some(("https", ours)) = url.and_then(split_url) else { return false };
        match self.origin.and_then(split_url) {
            Some((scheme, from)) => {
                scheme == "https"
                    && (self.is_configured_host(url) || from.eq_ignore_ascii_case(ours))
            }
            None => self.is_configured_host(url),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: Option<&str> = Some("https://kafka.example/ottla/");

    fn request_to(host: &str) -> RequestOrigin<'_> {
        RequestOrigin { host: Some(host), peer_is_loopback: true, ..RequestOrigin::default() }
    }

    #[test]
    fn foreign_host_names_are_rejected() {
        for host in ["127.0.0.1:9644", "localhost:9644", "LOCALHOST", "[::1]:9644", "10.0.0.3:1"] {
            assert!(request_to(host).is_allowed_host(None), "{host}");
        }
        for host in ["evil.example:9644", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert!(!request_to(host).is_allowed_host(URL), "{host}");
        }
        assert!(!RequestOrigin::default().is_allowed_host(URL));
        assert!(
            request_to("kafka.example").is_allowed_host(URL)
                && request_to("Kafka.example:443").is_allowed_host(URL)
        );
        assert!(!request_to("kafka.example").is_allowed_host(None));
    }

    #[test]
    fn only_same_origin_requests_are_accepted() {
        let request = |origin, fetch_site| RequestOrigin {
            origin,
            fetch_site,
            ..request_to("localhost:9644")
        };
        assert!(request(Some("http://localhost:9644"), None).is_same_origin(None));
        assert!(!request(Some("http://localhost:3000"), None).is_same_origin(None));
        assert!(!request(Some("null"), None).is_same_origin(None));
        assert!(!request(None, None).is_same_origin(None));
        assert!(request(Some("https://kafka.example"), None).is_same_origin(URL));
        assert!(request(None, Some("same-origin")).is_same_origin(None));
        for fetch_site in ["cross-site", "same-site", "none"] {
            let came = request(Some("http://localhost:9644"), Some(fetch_site));
            assert!(!came.is_same_origin(None), "{fetch_site}");
        }
    }

    #[test]
    fn a_proxy_without_forwarding_headers_is_not_a_local_client() {
        let request =
            |origin| RequestOrigin { origin: Some(origin), ..request_to("127.0.0.1:9644") };
        assert!(
            request("http://localhost:9644").is_local() && request("http://[::1]:9644").is_local()
        );
        assert!(!request("https://kafka.example").is_local());
        assert!(request("https://kafka.example").is_confidential(URL));
        assert!(!request("https://kafka.example").is_confidential(None));
    }

    #[test]
    fn forwarded_for_is_accepted_only_from_trusted_proxies() {
        let proxies = ["10.0.0.0/24", "::1/128"].map(|text| Network::parse(text).unwrap());
        let address = |peer: &str, forwarded_for: &[&str]| {
            client_address(peer.parse().unwrap(), forwarded_for.iter().copied(), &proxies)
                .to_string()
        };
        assert_eq!(address("10.0.0.1", &["192.0.2.7"]), "192.0.2.7");
        assert_eq!(address("10.0.0.1", &["198.51.100.1, 192.0.2.7", "10.0.0.2"]), "192.0.2.7");
        assert_eq!(address("::1", &["[2001:db8::7]:4711"]), "2001:db8::7");
        assert_eq!(address("10.0.0.1", &["192.0.2.7:4711"]), "192.0.2.7");
        // An untrusted peer's header is ignored, and so is an entry that is not an address.
        assert_eq!(address("192.0.2.9", &["10.0.0.5"]), "192.0.2.9");
        assert_eq!(address("10.0.0.1", &["192.0.2.7, unknown"]), "10.0.0.1");
        assert_eq!(address("10.0.0.1", &[]), "10.0.0.1");
    }

    #[test]
    fn passwords_need_tls_or_a_local_connection() {
        assert!(
            request_to("localhost:9644").is_confidential(None)
                && request_to("[::1]:1").is_confidential(None)
        );
        assert!(!request_to("10.0.0.3:9644").is_confidential(None));
        assert!(
            RequestOrigin { is_tls: true, ..request_to("10.0.0.3:9644") }.is_confidential(None)
        );
        assert!(
            !RequestOrigin { peer_is_loopback: false, ..request_to("localhost") }
                .is_confidential(None)
        );
        assert!(
            !RequestOrigin { is_forwarded: true, ..request_to("localhost") }.is_confidential(None)
        );
        assert!(request_to("kafka.example").is_confidential(URL));
        assert!(!request_to("kafka.example").is_confidential(Some("http://kafka.example")));
        // Bypasses the proxy for the plaintext port.
        let request = |origin, host| RequestOrigin { origin: Some(origin), ..request_to(host) };
        assert!(!request("http://kafka.example:9644", "kafka.example:9644").is_confidential(URL));
        assert!(request("https://kafka.example", "kafka.example").is_confidential(URL));
    }
}
