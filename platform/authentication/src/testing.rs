//! A mock OAuth identity provider that serves a JWKS on its own port, rotates keys and signs tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_config::security::OAuthBearerConfig;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// The keys of a [`MockProvider`], by their ids.
type Signers = Vec<(&'static str, EcdsaKeyPair)>;

pub(crate) struct MockProvider {
    url: String,
    keys: Mutex<Signers>,
    requests: AtomicU32,
}

impl MockProvider {
    /// Starts the provider. It responds with 503 while it has no keys.
    pub(crate) async fn start(ids: &[&'static str]) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let provider = Arc::new(Self { url, keys: Mutex::default(), requests: AtomicU32::new(0) });
        provider.rotate_keys(ids);
        let serving = Arc::clone(&provider);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.unwrap();
                }
                assert!(request.starts_with(b"GET /keys HTTP/1.1\r\n"));
                assert!(String::from_utf8_lossy(&request).contains("\r\nhost: 127.0.0.1:"));
                let response = serving.jwks_response();
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        provider
    }

    /// Replaces all keys with new ones that have these ids.
    pub(crate) fn rotate_keys(&self, ids: &[&'static str]) {
        let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = |id: &&'static str| {
            let document = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
            (*id, EcdsaKeyPair::from_pkcs8(kind, document.as_ref(), &random).unwrap())
        };
        *self.keys.lock() = ids.iter().map(key).collect();
    }

    /// The number of JWKS requests so far.
    pub(crate) fn requests(&self) -> u32 {
        self.requests.load(Ordering::Relaxed)
    }

    /// The broker settings for this provider.
    pub(crate) fn config(&self) -> OAuthBearerConfig {
        OAuthBearerConfig {
            jwks_url: Some(self.url.clone()),
            jwks_refresh: Duration::from_secs(3_600),
            jwks_retry: Duration::from_millis(10),
            jwks_retry_max: Duration::from_millis(20),
            audiences: Vec::new(),
            any_audience: false,
            console_audience: None,
            issuer: None,
            any_issuer: false,
            subject_claim: "sub".to_owned(),
            groups_claim: None,
            clock_skew: Duration::ZERO,
        }
    }

    pub(crate) fn jwks_response(&self) -> String {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let keys = self.keys.lock();
        if keys.is_empty() {
            return "HTTP/1.1 503 Later\r\n\r\n".to_owned();
        }
        let keys = keys.iter().map(|(id, pair)| {
            let [x, y] = [1, 33].map(|at| BASE64.encode(&pair.public_key().as_ref()[at..at + 32]));
            format!(r#"{{"kty":"EC","crv":"P-256","kid":"{id}","x":"{x}","y":"{y}"}}"#)
        });
        let body = format!(r#"{{"keys":[{}]}}"#, keys.collect::<Vec<_>>().join(","));
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    /// A client's first OAUTHBEARER message, with a token for `user` that is signed with the last key and
    /// expires in 2100.
    pub(crate) fn first_message(&self, user: &str) -> Vec<u8> {
        self.first_message_with(&format!(r#""sub":"{user}""#))
    }

    /// Like `first_message`, with these claims.
    pub(crate) fn first_message_with(&self, claims: &str) -> Vec<u8> {
        let keys = self.keys.lock();
        let (id, pair) = keys.last().unwrap();
        let header = BASE64.encode(format!(r#"{{"alg":"ES256","kid":"{id}"}}"#));
        let claims = BASE64.encode(format!(r#"{{{claims},"iat":0,"exp":4102444800}}"#));
        let message = format!("{header}.{claims}");
        let signature = pair.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        let token = format!("{message}.{}", BASE64.encode(signature));
        format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
    }
}
