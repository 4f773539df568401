//! Checks the URL of a key set, and fetches it with one GET request. The caller sets the timeout.

use std::io;

use http_body_util::Full;
use hyper::header::{ACCEPT, CONNECTION};
use hyper::{Request, StatusCode, Uri};
use ottla_config::secret::redacted_url;
use ottla_platform::host::Host;

use crate::http_client::{Endpoint, HttpConnection};
use crate::tls::TlsClient;

/// The size limit of a key set.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A parsed HTTP or HTTPS URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpUrl {
    pub(super) server: Endpoint,
    uri: Uri,
}

impl HttpUrl {
    /// # Errors
    /// The URL is invalid or unsupported.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let redacted = redacted_url(url);
        let uri = url
            .parse::<Uri>()
            .map_err(|error| format!("{redacted} is not a valid URL: {error}"))?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(format!(
                "{redacted}: only file:///PATH, https:// and http:// are supported"
            ));
        }
        let has_login = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
        let server = Endpoint::from_uri(&uri).filter(|_| !has_login);
        // The message omits the URL, which may contain a password.
        let server = server.ok_or("the URL must have a host and no user name or password")?;
        Ok(Self { server, uri })
    }

    /// Sends the request and returns the body of a 200 response.
    ///
    /// # Errors
    /// The connection fails, the status is not 200, or the body is invalid.
    pub(super) async fn get(&self, from: &Host, tls: Option<&TlsClient>) -> Result<String, String> {
        let opened = HttpConnection::open(from, &self.server, tls).await;
        let result = self.exchange(opened.map_err(|error| error.to_string())?).await;
        let body = result.map_err(|error| format!("{}: {error}", self.server.address))?;
        String::from_utf8(body).map_err(|_| "the response is not valid UTF-8".to_owned())
    }

    async fn exchange(&self, mut connection: HttpConnection) -> io::Result<Vec<u8>> {
        let request =
            Request::get(&self.uri).header(ACCEPT, "application/json").header(CONNECTION, "close");
        let request = request.body(Full::default()).map_err(io::Error::other)?;
        let (head, body) = connection.send(request).await.map_err(io::Error::other)?.into_parts();
        if head.status != StatusCode::OK {
            return Err(io::Error::other(format!("the server responded with {}", head.status)));
        }
        Ok(connection.read_body(body, RESPONSE_BYTES_MAX).await?.into())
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
        assert_eq!(address.server.address, "id.example:443");
        assert_eq!(address.server.host_header, "id.example");
        let server = HttpUrl::parse("http://[::1]:8080").unwrap().server;
        assert_eq!((&*server.host, &*server.address), ("::1", "[::1]:8080"));
        assert_eq!(server.host_header, "[::1]:8080");
        for wrong in ["ftp://a/b", "https://", "https://ann:geheim@a/", "a b", "/keys"] {
            assert!(HttpUrl::parse(wrong).is_err(), "{wrong}");
        }
    }

    /// Runs a GET against a mock server that sends the given response.
    async fn get_from_mock(response: String) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}?x=1", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                stream.read_buf(&mut request).await.unwrap();
            }
            assert!(request.starts_with(b"GET /?x=1 HTTP/1.1\r\n"));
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
