//! Tunnels outgoing HTTPS through the proxy in `HTTPS_PROXY`, unless `NO_PROXY` exempts the server.
//!
//! Plain HTTP and servers on this machine never use it, so a cloud's metadata service is reached directly.
//! Invariants: TLS runs between this process and the server, inside the tunnel. No error has the proxy's
//! password.

use std::io;
use std::net::IpAddr;

use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use ottla_platform::host::Host;
use ottla_platform::stream::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Endpoint;

const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Connects to the server, or to a tunnel that ends there.
pub(super) async fn dial(from: &Host, to: &Endpoint) -> io::Result<Stream> {
    // A simulation must not depend on the environment.
    let variable = |name: &str| std::env::var(name).ok().filter(|_| matches!(from, Host::System));
    match Proxy::select(to, &variable)? {
        None => from.dial(&to.address).await,
        Some(proxy) => proxy.tunnel(from, &to.address).await.map_err(|error| {
            io::Error::new(error.kind(), format!("proxy {} (HTTPS_PROXY): {error}", proxy.address))
        }),
    }
}

#[derive(Debug)]
struct Proxy {
    address: String,
    authorization: Option<HeaderValue>,
}

impl Proxy {
    fn select(
        to: &Endpoint,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> io::Result<Option<Self>> {
        let is_local = to.host.eq_ignore_ascii_case("localhost")
            || to.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
        let first_set = |names: [&str; 2]| {
            names.into_iter().filter_map(variable).find(|value| !value.trim().is_empty())
        };
        let url = first_set(["HTTPS_PROXY", "https_proxy"]).filter(|_| to.is_https && !is_local);
        let Some(url) = url else { return Ok(None) };
        let server: Uri = format!("https://{}", to.address).parse().map_err(io::Error::other)?;
        let exempt = first_set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        // The library knows neither `*.DOMAIN` nor `HOST:PORT`, which Go accepts.
        let port = format!(":{}", server.port_u16().unwrap_or(443));
        let hosts = exempt.split(',').map(str::trim).map(|entry| {
            let entry =
                entry.strip_suffix(&port).filter(|host| !host.contains(':')).unwrap_or(entry);
            entry.strip_prefix('*').filter(|domain| domain.starts_with('.')).unwrap_or(entry)
        });
        let hosts = Vec::from_iter(hosts).join(",");
        let intercept = |url: &str| {
            Matcher::builder()
                .https(url.to_owned())
                .no(hosts.clone())
                .build_lossy()
                .intercept(&server)
        };
        // The library ignores an invalid URL, so the exemption is checked with a valid one.
        if exempt.trim() == "*" || intercept("http://proxy").is_none() {
            return Ok(None);
        }
        let found = intercept(url.trim()).filter(|found| found.uri().scheme_str() == Some("http"));
        let proxy = found.and_then(|found| {
            let address = Endpoint::from_uri(found.uri())?.address;
            Some(Self { address, authorization: found.basic_auth().cloned() })
        });
        let invalid = "write HTTPS_PROXY as http://[USER:PASSWORD@]HOST:PORT, or add this server \
                       to NO_PROXY";
        proxy.map(Some).ok_or_else(|| io::Error::other(invalid))
    }

    async fn tunnel(&self, from: &Host, to: &str) -> io::Result<Stream> {
        let mut stream = from.dial(&self.address).await?;
        let mut request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        stream.write_all(&request).await?;
        stream.flush().await?;
        // Byte by byte, because all that follows the headers belongs to the server.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() >= RESPONSE_BYTES_MAX {
                return Err(io::Error::other("its response is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let status = head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1));
        match status.and_then(|status| status.parse::<u16>().ok()) {
            Some(200..=299) => Ok(stream),
            Some(status) => Err(io::Error::other(format!("it refused with status {status}"))),
            None => Err(io::Error::other("its response is not HTTP")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn select(url: &str, variables: &[(&str, &str)]) -> io::Result<Option<Proxy>> {
        let server = Endpoint::from_uri(&url.parse().unwrap()).unwrap();
        Proxy::select(&server, &|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, url)| (*url).to_owned())
        })
    }

    #[test]
    fn only_https_to_other_machines_uses_the_proxy() {
        let exempt = ("NO_PROXY", ".svc, 10.0.0.0/8, *.corp, sso.example:443");
        for variable in ["HTTPS_PROXY", "https_proxy"] {
            for (url, is_proxied) in [
                ("https://id.example", true),
                ("https://[2001:db8::1]:8443", true),
                ("http://id.example", false),
                ("https://localhost:1", false),
                ("https://[::1]:1", false),
                ("https://minio.storage.svc", false),
                ("https://10.1.2.3", false),
                ("https://id.corp", false),
                ("https://sso.example", false),
                ("https://sso.example:8443", true),
            ] {
                let proxy = select(url, &[(variable, "gateway:3128"), exempt]).unwrap();
                let expected = is_proxied.then(|| "gateway:3128".to_owned());
                assert_eq!(proxy.map(|proxy| proxy.address), expected, "{url}");
            }
        }
        assert!(select("https://id.example", &[("HTTPS_PROXY", "")]).unwrap().is_none());
        let none = [("HTTPS_PROXY", "gateway:3128"), ("NO_PROXY", "*")];
        assert!(select("https://192.0.2.1", &none).unwrap().is_none());
        for wrong in ["socks5://ann:geheim@gateway", "http://ann:geheim @gateway"] {
            let variables = [("HTTPS_PROXY", wrong), exempt];
            let error = select("https://id.example", &variables).unwrap_err().to_string();
            assert!(error.contains("write HTTPS_PROXY") && !error.contains("geheim"), "{error}");
            assert!(select("https://minio.svc", &variables).unwrap().is_none());
        }
    }

    #[tokio::test]
    async fn a_tunnel_opens_only_after_the_proxys_consent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://ann:a%40b@{}", listener.local_addr().unwrap());
        let proxy = select("https://id.example", &[("HTTPS_PROXY", &url)]).unwrap().unwrap();
        for (response, expected) in [
            ("HTTP/1.0 200 Connection established\r\nVia: x\r\n\r\n7", Ok(b'7')),
            ("HTTP/1.1 407 Login\r\n\r\n", Err("it refused with status 407")),
            ("SSH-2.0 200\r\n\r\n", Err("its response is not HTTP")),
        ] {
            let serve = async {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                stream.write_all(response.as_bytes()).await.unwrap();
                String::from_utf8(request).unwrap()
            };
            let read =
                async { proxy.tunnel(&Host::System, "id.example:443").await?.read_u8().await };
            let (request, first_byte) = tokio::join!(serve, read);
            let sent = "CONNECT id.example:443 HTTP/1.1\r\nHost: id.example:443\r\n\
                        Proxy-Authorization: Basic YW5uOmFAYg==\r\n\r\n";
            assert_eq!(request, sent);
            assert_eq!(first_byte.map_err(|error| error.to_string()), expected.map_err(From::from));
        }
    }
}
