//! A minimal HTTP(S) client for one GET request with a bounded response size.
//!
//! It has no timeout, follows no redirects, and closes the connection after the response.

use std::pin::pin;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use ottla_config::secret::redacted_url;
use ottla_platform::host::Host;
use ottla_platform::stream::Stream;

use crate::tls::TlsClient;

/// The size limit of a key set.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A parsed HTTP or HTTPS URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpUrl {
    pub(super) is_https: bool,
    /// Without the brackets of an IPv6 address.
    host: String,
    /// `host:port`.
    host_port: String,
    /// The value of the HTTP Host header.
    authority: String,
    path: String,
}

impl HttpUrl {
    /// # Errors
    /// The URL is invalid or unsupported.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let redacted = redacted_url(url);
        let uri = url
            .parse::<Uri>()
            .map_err(|error| format!("{redacted} is not a valid URL: {error}"))?;
        let (is_https, default_port) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => {
                return Err(format!(
                    "{redacted}: only file:///PATH, https:// and http:// are supported"
                ));
            }
        };
        let named = uri
            .authority()
            .filter(|authority| !authority.as_str().contains('@') && !authority.host().is_empty());
        // The message omits the URL, which may contain a password.
        let authority = named.ok_or("the URL must have a host and no user name or password")?;
        let port = authority.port_u16().unwrap_or(default_port);
        Ok(Self {
            is_https,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            host_port: format!("{}:{port}", authority.host()),
            authority: authority.to_string(),
            path: uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
        })
    }

    /// Sends the request and returns the body of a 200 response.
    ///
    /// # Errors
    /// The connection fails, the status is not 200, or the body is invalid.
    pub(super) async fn get(&self, from: &Host, tls: Option<&TlsClient>) -> Result<String, String> {
        let describe = |error: std::io::Error| format!("{}: {error}", self.host_port);
        let mut stream = from.dial(&self.host_port).await.map_err(describe)?;
        if let Some(tls) = tls {
            stream = tls.connect(&self.host, stream).await.map_err(describe)?;
        }
        let result = self.send_request(stream).await;
        let body = result.map_err(|error| format!("{}: {error}", self.host_port))?;
        String::from_utf8(body.into()).map_err(|_| "the response is not valid UTF-8".to_owned())
    }

    async fn send_request(
        &self,
        stream: Stream,
    ) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::get(&self.path)
            .header(HOST, &self.authority)
            .header(USER_AGENT, "ottla")
            .header(ACCEPT, "application/json")
            .header(CONNECTION, "close")
            .body(Empty::<Bytes>::new())?;
        let mut exchange = pin!(async {
            let response = sender.send_request(request).await?;
            if response.status() != StatusCode::OK {
                return Err(format!("the server responded with {}", response.status()).into());
            }
            Ok(Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes())
        });
        tokio::select! {
            biased;
            result = &mut exchange => result,
            // After the connection ends, the exchange still yields the data already read, or the error.
            _ended = connection => exchange.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_http_and_https_urls_are_parsed() {
        let address = HttpUrl::parse("https://id.example/keys?x=1").unwrap();
        assert_eq!((&*address.host_port, &*address.path), ("id.example:443", "/keys?x=1"));
        let address = HttpUrl::parse("http://[::1]:8080").unwrap();
        assert_eq!((&*address.host, &*address.host_port), ("::1", "[::1]:8080"));
        assert_eq!((&*address.authority, &*address.path), ("[::1]:8080", "/"));
        for wrong in ["ftp://a/b", "https://", "https://ann:geheim@a/", "a b", "/keys"] {
            assert!(HttpUrl::parse(wrong).is_err(), "{wrong}");
        }
    }

    /// Runs a GET against a mock server that sends the given response.
    async fn get_from_mock(response: String) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/keys", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                stream.read_buf(&mut request).await.unwrap();
            }
            // The client may disconnect before it has read everything.
            let _sent = stream.write_all(response.as_bytes()).await;
        };
        let address = HttpUrl::parse(&address).unwrap();
        tokio::join!(address.get(&Host::System, None), serve).0
    }

    #[tokio::test]
    async fn the_body_is_read_according_to_its_framing() {
        let ok = "HTTP/1.1 200 OK\r\n";
        for whole in [
            "Content-Length: 4\r\n\r\nkeys",
            "\r\nkeys",
            "Transfer-Encoding: chunked\r\n\r\n3\r\nkey\r\n1;x\r\ns\r\n0\r\n\r\n",
        ] {
            assert_eq!(get_from_mock(format!("{ok}{whole}")).await, Ok("keys".to_owned()));
        }
        let long = "x".repeat(RESPONSE_BYTES_MAX + 1);
        for wrong in [
            "SSH-2.0\r\n\r\n",
            "HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nkeys",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n",
            &format!("{ok}\r\n{long}"),
        ] {
            assert!(
                get_from_mock(wrong.to_owned()).await.is_err(),
                "{}",
                &wrong[..wrong.len().min(80)]
            );
        }
    }
}
