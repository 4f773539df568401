//! One GET over HTTP or HTTPS.
//!
//! Owns: the request, and a bound on the bytes of its answer. Never: a time limit, a redirect, or a
//! connection that outlives the answer.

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

/// No set of keys is longer.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Where to ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) is_https: bool,
    /// Without the brackets of an IPv6 address.
    host: String,
    /// `host:port`.
    dialed: String,
    /// What the server knows itself by.
    authority: String,
    path: String,
}

impl Address {
    /// # Errors
    /// What is wrong with it.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let shown = redacted_url(url);
        let uri = url.parse::<Uri>().map_err(|error| format!("{shown} is no URL: {error}"))?;
        let (is_https, usual) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(format!("{shown}: file:///PATH, https:// and http:// are asked")),
        };
        let named =
            uri.authority().filter(|of| !of.as_str().contains('@') && !of.host().is_empty());
        // Without the URL: there may be a password in it.
        let authority = named.ok_or("the URL has no host, or a user before it")?;
        let port = authority.port_u16().unwrap_or(usual);
        Ok(Self {
            is_https,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            dialed: format!("{}:{port}", authority.host()),
            authority: authority.to_string(),
            path: uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
        })
    }

    /// Asks, and gives the body of an answer that is 200.
    ///
    /// # Errors
    /// What is wrong with the way, the server or its answer.
    pub(super) async fn get(&self, from: &Host, tls: Option<&TlsClient>) -> Result<String, String> {
        let broken = |error: std::io::Error| format!("{}: {error}", self.dialed);
        let mut stream = from.dial(&self.dialed).await.map_err(broken)?;
        if let Some(tls) = tls {
            stream = tls.connect(&self.host, stream).await.map_err(broken)?;
        }
        let asked = self.ask(stream).await;
        let body = asked.map_err(|error| format!("{}: {error}", self.dialed))?;
        String::from_utf8(body.into()).map_err(|_| "the answer is no text".to_owned())
    }

    async fn ask(&self, stream: Stream) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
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
                return Err(format!("the server answers {}", response.status()).into());
            }
            Ok(Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await?.to_bytes())
        });
        tokio::select! {
            biased;
            answer = &mut exchange => answer,
            // What it has read by then is still to be had; what went wrong is told there, too.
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
    fn addresses_are_those_of_servers() {
        let address = Address::parse("https://id.example/keys?x=1").unwrap();
        assert_eq!((&*address.dialed, &*address.path), ("id.example:443", "/keys?x=1"));
        let address = Address::parse("http://[::1]:8080").unwrap();
        assert_eq!((&*address.host, &*address.dialed), ("::1", "[::1]:8080"));
        assert_eq!((&*address.authority, &*address.path), ("[::1]:8080", "/"));
        for wrong in ["ftp://a/b", "https://", "https://ann:geheim@a/", "a b", "/keys"] {
            assert!(Address::parse(wrong).is_err(), "{wrong}");
        }
    }

    /// What the server of a test says, and what becomes of it.
    async fn answered(says: String) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/keys", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                stream.read_buf(&mut request).await.unwrap();
            }
            // A client that has heard enough goes.
            let _gone = stream.write_all(says.as_bytes()).await;
        };
        let address = Address::parse(&address).unwrap();
        tokio::join!(address.get(&Host::System, None), serve).0
    }

    #[tokio::test]
    async fn an_answer_ends_where_it_says() {
        let ok = "HTTP/1.1 200 OK\r\n";
        for whole in [
            "Content-Length: 4\r\n\r\nkeys",
            "\r\nkeys",
            "Transfer-Encoding: chunked\r\n\r\n3\r\nkey\r\n1;x\r\ns\r\n0\r\n\r\n",
        ] {
            assert_eq!(answered(format!("{ok}{whole}")).await, Ok("keys".to_owned()));
        }
        let long = "x".repeat(ANSWER_BYTES_MAX + 1);
        for wrong in [
            "SSH-2.0\r\n\r\n",
            "HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nkeys",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n",
            &format!("{ok}\r\n{long}"),
        ] {
            assert!(answered(wrong.to_owned()).await.is_err(), "{}", &wrong[..wrong.len().min(80)]);
        }
    }
}
