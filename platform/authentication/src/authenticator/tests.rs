//! Tests the SASL exchange of a listener, message by message.

use ottla_config::Secret;
use ottla_config::security::{MechanismConfig, OAuthBearerConfig};
use ottla_platform::clock::{ManualClock, TimeSource};
use ottla_platform::host::Host;
use ottla_protocol::model::MonoTime;
use ottla_security::sasl::TokenCredential;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use tokio::io::DuplexStream;

use super::*;
use crate::testing::MockProvider;

struct NoCredentials;

/// A broker whose data dates from a release that accepted tokens for any audience.
struct LegacyCredentials;

impl Credentials for LegacyCredentials {
    fn scram(&self, _hash: ScramHash, _user: &str) -> Option<ScramCredential> {
        None
    }

    fn delegated(&self, _hash: ScramHash, _token_id: &str) -> Option<TokenCredential> {
        None
    }

    fn accepts_any_audience(&self) -> bool {
        true
    }
}

impl Credentials for NoCredentials {
    fn scram(&self, _hash: ScramHash, _user: &str) -> Option<ScramCredential> {
        None
    }

    fn delegated(&self, _hash: ScramHash, _token_id: &str) -> Option<TokenCredential> {
        None
    }
}

fn security(session_max: Option<Duration>) -> ListenerSecurity {
    let line = "x.PlainLoginModule required user_ann=\"geheim\" user_bob=\"anders\";";
    let plain =
        MechanismConfig { name: "PLAIN".into(), jaas: Some(Secret::new(line)), session_max };
    let scram = MechanismConfig { name: "SCRAM-SHA-256".into(), jaas: None, session_max };
    let tokens = OAuthBearerConfig {
        jwks_url: None,
        jwks_refresh: Duration::ZERO,
        jwks_retry: Duration::ZERO,
        jwks_retry_max: Duration::ZERO,
        audiences: Vec::new(),
        any_audience: false,
        console_audience: None,
        issuer: None,
        any_issuer: false,
        subject_claim: "sub".into(),
        groups_claim: None,
        clock_skew: Duration::ZERO,
    };
    let sasl = SaslConfig {
        mechanisms: vec![plain, scram],
        message_bytes_max: 1024,
        tokens,
        kerberos_rules: Vec::new(),
    };
    ListenerSecurity { tls: None, sasl: Some(sasl) }
}

/// A client whose connection is being authenticated.
struct Fixture {
    client: DuplexStream,
    clock: Arc<ManualClock>,
    listener: Arc<Listener>,
    server: tokio::task::JoinHandle<Result<Authenticated, AuthError>>,
}

struct Listener {
    authenticator: Authenticator,
    security: ListenerSecurity,
}

impl Listener {
    fn handshake_again(&self, session: &AuthSession, mechanism: &str) -> i16 {
        self.authenticator.begin_reauthentication(&self.security, session, mechanism).error_code
    }
}

fn connect(session_max: Option<Duration>) -> Fixture {
    connect_to(security(session_max))
}

fn connect_to(security: ListenerSecurity) -> Fixture {
    connect_with(security, Arc::new(NoCredentials))
}

fn connect_with(security: ListenerSecurity, credentials: Arc<dyn Credentials>) -> Fixture {
    let (client, server) = tokio::io::duplex(4096);
    let clock = Arc::new(ManualClock::default());
    let shared: Clock = clock.clone();
    let host_env = HostEnv { clock: Arc::clone(&shared), host: Host::System };
    let authenticator = Authenticator::new("OUT", &security, credentials, host_env).unwrap();
    let listener = Arc::new(Listener { authenticator, security });
    let serving = Arc::clone(&listener);
    let admitted = tokio::spawn(async move {
        let Listener { authenticator, security } = &*serving;
        let versions = |_frame: Bytes| Ok(Bytes::from_static(b"\0\0\0\x01v"));
        let stream = Stream::Custom(Box::new(server));
        authenticator.authenticate(security, Duration::ZERO, stream, (&shared, &versions)).await
    });
    Fixture { client, clock, listener, server: admitted }
}

impl Fixture {
    async fn send<R: Request>(&mut self, version: i16, request: &R) -> R::Response
    where
        R::Response: Decodable + HeaderVersion,
    {
        let frame = frame::encode_request(version, 7, None, request).unwrap();
        let mut response = self.exchange(&frame).await;
        response.advance(4 + usize::from(R::Response::header_version(version) >= 1));
        R::Response::decode(&mut response, version).unwrap()
    }

    async fn exchange(&mut self, frame: &[u8]) -> Bytes {
        self.client.write_all(frame).await.unwrap();
        let size = self.client.read_u32().await.unwrap();
        let mut response = vec![0; size as usize];
        self.client.read_exact(&mut response).await.unwrap();
        response.into()
    }

    async fn handshake(&mut self, version: i16, mechanism: &'static str) -> i16 {
        let mechanism = StrBytes::from_static_str(mechanism);
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
        self.send(version, &request).await.error_code
    }

    async fn failure(self) -> String {
        self.server.await.unwrap().unwrap_err().to_string()
    }
}

fn auth_request(text: &'static str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(text.as_bytes()))
}

#[tokio::test]
async fn a_client_authenticates_and_reauthenticates() {
    let mut fixture = connect(Some(Duration::from_secs(60)));
    let versions =
        frame::encode_request(0, 1, None, &kafka_protocol::messages::ApiVersionsRequest::default());
    assert_eq!(&fixture.exchange(&versions.unwrap()).await[..], b"v");
    assert_eq!(fixture.handshake(1, "PLAIN").await, 0);
    let response = fixture.send(2, &auth_request("\0ann\0geheim")).await;
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 60_000));
    let authenticated = fixture.server.await.unwrap().unwrap();
    assert_eq!(*authenticated.session.principal(), Principal::user("ann"));
    // Re-authentication succeeds for the same user and fails for another.
    let session = authenticated.session;
    fixture.clock.advance(Duration::from_secs(50));
    let clock: Clock = fixture.clock.clone();
    let now = || TimeSource::now(&*fixture.clock);
    assert_eq!(fixture.listener.handshake_again(&session, "PLAIN"), 0);
    let renewed =
        session.authenticate(&Bytes::from_static(b"\0ann\0geheim"), &clock).await.unwrap();
    assert_eq!((renewed.error_code, renewed.session_lifetime_ms), (0, 60_000));
    fixture.clock.advance(Duration::from_secs(59));
    assert!(!session.is_expired(now().mono));
    assert_eq!(fixture.listener.handshake_again(&session, "PLAIN"), 0);
    let other = session
        .authenticate(&Bytes::from_static(b"\0bob\0anders"), &clock)
        .await
        .unwrap_err()
        .unwrap();
    assert!(other.error_message.unwrap().contains("Cannot change principals"));
    assert!(session.failure().is_some(), "the connection must close, to prevent password guessing");
    assert!(session.failure_at_close().unwrap().ends_with("(user 'bob')"));
    fixture.clock.advance(Duration::from_secs(1));
    assert!(session.is_expired(now().mono));
}

#[tokio::test]
async fn a_user_who_was_removed_cannot_reauthenticate() {
    let mut fixture = connect(Some(Duration::from_secs(60)));
    assert_eq!(fixture.handshake(1, "PLAIN").await, 0);
    assert_eq!(fixture.send(2, &auth_request("\0bob\0anders")).await.error_code, 0);
    let session = fixture.server.await.unwrap().unwrap().session;
    let mut changed = security(Some(Duration::from_secs(60)));
    changed.sasl.as_mut().unwrap().mechanisms[0].jaas =
        Some(Secret::new("x.PlainLoginModule required user_ann=\"geheim\";"));
    let begun = fixture.listener.authenticator.begin_reauthentication(&changed, &session, "PLAIN");
    assert_eq!(begun.error_code, 0);
    let clock: Clock = fixture.clock.clone();
    assert!(session.authenticate(&Bytes::from_static(b"\0bob\0anders"), &clock).await.is_err());
}

#[tokio::test]
async fn raw_tokens_are_accepted_after_handshake_v0() {
    let mut fixture = connect(None);
    assert_eq!(fixture.handshake(0, "PLAIN").await, 0);
    assert_eq!(fixture.exchange(b"\0\0\0\x0b\0ann\0geheim").await.len(), 0);
    let authenticated = fixture.server.await.unwrap().unwrap();
    assert!(!authenticated.session.is_expired(MonoTime::from_start(Duration::from_secs(1 << 30))));
}

#[tokio::test]
async fn a_wrong_password_gets_an_error_and_closes_the_connection() {
    for message in ["\0ann\0falsch", "\0eve\0geheim"] {
        let mut fixture = connect(None);
        fixture.handshake(1, "PLAIN").await;
        let response = fixture.send(2, &auth_request(message)).await;
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed.code());
        let error_message = response.error_message.unwrap();
        assert_eq!(&*error_message, "Authentication failed: Invalid username or password");
        assert_eq!(fixture.client.read(&mut [0; 1]).await.unwrap(), 0, "the connection closes");
        let reason = fixture.failure().await;
        assert!(!reason.contains("falsch") && !reason.contains("geheim"), "{reason}");
    }
}

#[tokio::test]
async fn invalid_handshake_input_is_rejected() {
    let mut other = connect(None);
    assert_eq!(other.handshake(1, "GSSAPI").await, ErrorCode::UnsupportedSaslMechanism.code());
    assert!(other.failure().await.contains("Unsupported SASL mechanism GSSAPI"));
    for (bytes, reason) in [
        (&[0, 1, 0, 0][..], "above sasl.server.max.receive.size=1024"),
        (&[0x16, 3, 1, 0], "the client speaks TLS"),
        (&[0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 255, 255, 0, 0, 0, 0], "request of type Metadata"),
        (&[0, 0, 0, 1, 0], "request header"),
    ] {
        let mut fixture = connect(None);
        fixture.client.write_all(bytes).await.unwrap();
        let failure = fixture.failure().await;
        assert!(failure.contains(reason), "{failure}");
    }
}

#[tokio::test]
async fn a_token_is_accepted_once_its_key_is_fetched() {
    let provider = MockProvider::start(&["first"]).await;
    let mut security = security(None);
    let sasl = security.sasl.as_mut().unwrap();
    let (name, jaas, session_max) = ("OAUTHBEARER".to_owned(), None, None);
    sasl.mechanisms = vec![MechanismConfig { name, jaas, session_max }];
    sasl.tokens = provider.config();
    // The first client connects before the keys are fetched.
    let mut fixture = connect_to(security);
    assert_eq!(fixture.handshake(1, "OAUTHBEARER").await, 0);
    let token_request = |user| {
        SaslAuthenticateRequest::default().with_auth_bytes(provider.first_message(user).into())
    };
    assert_eq!(fixture.send(2, &token_request("ann")).await.error_code, 0);
    let session = fixture.server.await.unwrap().unwrap().session;
    assert_eq!(*session.principal(), Principal::user("ann"));
    // The client re-authenticates with a token signed by a new key.
    provider.rotate_keys(&["second"]);
    assert_eq!(fixture.listener.handshake_again(&session, "OAUTHBEARER"), 0);
    let (message, clock): (_, Clock) = (token_request("ann").auth_bytes, fixture.clock.clone());
    let mut waiting = std::pin::pin!(session.authenticate(&message, &clock));
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("the key is not there yet"),
        () = std::future::ready(()) => {}
    }
    // The next JWKS request waits for a short backoff.
    fixture.clock.advance(Duration::from_millis(10));
    assert_eq!(waiting.await.unwrap().error_code, 0);
}

#[tokio::test]
async fn only_a_legacy_broker_accepts_a_token_for_another_audience() {
    let provider = MockProvider::start(&["key"]).await;
    let message = provider.first_message_with(r#""sub":"ann","aud":"wiki""#);
    let cases: [(Arc<dyn Credentials>, &[u8]); 2] = [
        (Arc::new(LegacyCredentials), b""),
        (Arc::new(NoCredentials), br#"{"status":"invalid_token"}"#),
    ];
    for (credentials, response) in cases {
        let mut security = security(None);
        let sasl = security.sasl.as_mut().unwrap();
        let (name, jaas, session_max) = ("OAUTHBEARER".to_owned(), None, None);
        sasl.mechanisms = vec![MechanismConfig { name, jaas, session_max }];
        sasl.tokens = provider.config();
        let mut fixture = connect_with(security, credentials);
        assert_eq!(fixture.handshake(1, "OAUTHBEARER").await, 0);
        let token_request =
            SaslAuthenticateRequest::default().with_auth_bytes(message.clone().into());
        assert_eq!(&fixture.send(2, &token_request).await.auth_bytes[..], response);
    }
}

#[tokio::test]
async fn an_incomplete_frame_times_out() {
    let mut fixture = connect(None);
    fixture.client.write_all(&[0, 0, 0, 20, 0]).await.unwrap();
    tokio::task::yield_now().await;
    while !fixture.server.is_finished() {
        fixture.clock.advance(Duration::from_secs(31));
        tokio::task::yield_now().await;
    }
    assert!(matches!(fixture.server.await.unwrap(), Err(AuthError::Timeout)));
}

#[tokio::test]
async fn our_own_client_authenticates() {
    use ottla_security::sasl::Mechanism;
    use ottla_security::sasl::client::Login;
    for (user, allowed) in [("ann", true), ("eve", false)] {
        let Fixture { client, server, .. } = connect(None);
        let (user, secret) = (user.to_owned(), "geheim".to_owned());
        let login =
            Some(Login { mechanism: Mechanism::Plain, user, secret, is_delegated: false }.into());
        let knock = crate::ClientSecurity { tls: None, login };
        let entered = knock.handshake("localhost", Stream::Custom(Box::new(client))).await;
        assert_eq!(entered.is_ok(), allowed);
        assert_eq!(server.await.unwrap().is_ok(), allowed);
    }
}

fn connect_with_oauth(provider: &MockProvider) -> Fixture {
    let mut security = security(None);
    let sasl = security.sasl.as_mut().unwrap();
    let (name, jaas, session_max) = ("OAUTHBEARER".to_owned(), None, None);
    sasl.mechanisms = vec![MechanismConfig { name, jaas, session_max }];
    sasl.tokens = provider.config();
    sasl.tokens.audiences = vec!["kafka".to_owned()];
    connect_to(security)
}

#[tokio::test]
async fn a_rejected_token_is_explained_if_the_client_disconnects_or_stalls() {
    let provider = MockProvider::start(&["key"]).await;
    for disconnects in [true, false] {
        let mut fixture = connect_with_oauth(&provider);
        assert_eq!(fixture.handshake(1, "OAUTHBEARER").await, 0);
        let message = provider.first_message_with(r#""sub":"ann","aud":"wiki""#);
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response = fixture.send(2, &request).await;
        assert_eq!(&response.auth_bytes[..], br#"{"status":"invalid_token"}"#);
        if disconnects {
            fixture.client.shutdown().await.unwrap();
        } else {
            fixture.clock.advance(HANDSHAKE_TIMEOUT * 2);
        }
        assert_eq!(fixture.client.read(&mut [0; 1]).await.unwrap(), 0, "nothing more is sent");
        assert_eq!(
            fixture.failure().await,
            "SASL: Authentication failed: the token was rejected (it is for another audience)"
        );
    }
}

#[tokio::test]
async fn our_own_client_suggests_what_to_check_in_a_rejected_token() {
    use ottla_security::sasl::Mechanism;
    use ottla_security::sasl::client::Login;
    let provider = MockProvider::start(&["key"]).await;
    let fixture = connect_with_oauth(&provider);
    let message = provider.first_message_with(r#""sub":"ann","aud":"wiki""#);
    let (_, token) = std::str::from_utf8(&message).unwrap().split_once(' ').unwrap();
    let (user, secret) = (String::new(), token.trim_end_matches('\x01').to_owned());
    let login = Login { mechanism: Mechanism::OAuthBearer, user, secret, is_delegated: false };
    let client = crate::ClientSecurity { tls: None, login: Some(login.into()) };
    let mut stream = Stream::Custom(Box::new(fixture.client));
    let error = client.log_in("localhost", &mut stream).await.unwrap_err();
    let problem = crate::SecurityProblem::from_io_error(&error).unwrap();
    assert!(problem.hint.contains("expiry, audience and issuer"), "{problem:?}");
}

#[tokio::test]
async fn a_token_rejected_at_reauthentication_is_explained_whatever_the_client_does_next() {
    let provider = MockProvider::start(&["key"]).await;
    for next in ["disconnect", "handshake", "\x01", "not an acknowledgement"] {
        let mut fixture = connect_with_oauth(&provider);
        assert_eq!(fixture.handshake(1, "OAUTHBEARER").await, 0);
        let valid = provider.first_message_with(r#""sub":"ann","aud":"kafka""#);
        fixture.send(2, &SaslAuthenticateRequest::default().with_auth_bytes(valid.into())).await;
        let clock: Clock = fixture.clock.clone();
        let session = fixture.server.await.unwrap().unwrap().session;
        assert_eq!(fixture.listener.handshake_again(&session, "OAUTHBEARER"), 0);
        assert_eq!(session.failure_at_close(), None);
        let invalid = Bytes::from(provider.first_message_with(r#""sub":"ann","aud":"wiki""#));
        session.authenticate(&invalid, &clock).await.unwrap();
        assert_eq!(session.failure(), None, "the connection stays open for the acknowledgement");
        match next {
            "disconnect" => {}
            "handshake" => assert_ne!(fixture.listener.handshake_again(&session, "OAUTHBEARER"), 0),
            message => assert!(session.authenticate(&Bytes::from(message), &clock).await.is_err()),
        }
        assert!(session.failure_at_close().unwrap().contains("another audience"), "{next:?}");
    }
}

/// The users `admin` and `a,b` and the delegation token `t1`. No password matches their credentials.
struct StoredCredentials;

impl Credentials for StoredCredentials {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramCredential> {
        let credential = ScramCredential::from_salted_password(hash, b"x", vec![1; 24], 4096);
        matches!(user, "admin" | "a,b").then_some(credential)
    }

    fn delegated(&self, hash: ScramHash, token_id: &str) -> Option<TokenCredential> {
        let credential = self.scram(hash, "admin").filter(|_| token_id == "t1")?;
        Some(TokenCredential { owner: "admin".to_owned(), expires_ms: i64::MAX, credential })
    }
}

#[tokio::test]
async fn only_the_logged_reason_describes_the_account() {
    use ottla_security::sasl::Mechanism;
    use ottla_security::sasl::client::Login;
    let scram = Mechanism::Scram(ScramHash::Sha256);
    for (mechanism, user, is_delegated, expected) in [
        (Mechanism::Plain, "ann", false, "(user 'ann')"),
        (Mechanism::Plain, "eve", false, "(unknown user)"),
        (scram, "a,b", false, "(user 'a,b')"),
        (scram, "bob", false, "(user 'bob')"),
        (scram, "ann", false, "(user 'ann': no password for this mechanism)"),
        (scram, "admin", false, "(user 'admin': a stored SCRAM credential overrides"),
        (scram, "t1", true, "(delegation token 't1')"),
        (scram, "t2", true, "(unknown delegation token)"),
    ] {
        let mut security = security(None);
        let line = r#"x.ScramLoginModule required user_admin="new" user_bob="other";"#;
        security.sasl.as_mut().unwrap().mechanisms[1].jaas = Some(Secret::new(line));
        let Fixture { client, server, .. } = connect_with(security, Arc::new(StoredCredentials));
        let (user, secret) = (user.to_owned(), "new".to_owned());
        let login = Some(Login { mechanism, user, secret, is_delegated }.into());
        let mut stream = Stream::Custom(Box::new(client));
        let client = crate::ClientSecurity { tls: None, login };
        let sent = client.log_in("localhost", &mut stream).await.unwrap_err().to_string();
        let logged = server.await.unwrap().unwrap_err().to_string();
        assert!(logged.contains(expected) && !sent.contains(expected), "{logged}\n{sent}");
    }
}

#[test]
fn a_user_is_removed_although_another_mechanism_has_invalid_settings() {
    let (security, clock) = (security(None), Arc::new(ManualClock::default()));
    let host_env = HostEnv { clock, host: Host::System };
    let authenticator =
        Authenticator::new("OUT", &security, Arc::new(NoCredentials), host_env).unwrap();
    let mut sasl = security.sasl.unwrap();
    sasl.mechanisms[0].jaas = Some(Secret::new("x.PlainLoginModule required user_ann=\"geheim\";"));
    sasl.mechanisms[1].jaas = Some(Secret::new("x.OtherModule required;"));
    let rules = authenticator.rules(&sasl).unwrap();
    assert_eq!(
        ["ann", "bob"].map(|user| rules.credential_fingerprint(user).is_some()),
        [true, false]
    );
    assert_eq!(rules.mechanism_names().len(), 1, "the other does not keep its earlier users");
    assert!(authenticator.sasl_error().unwrap().contains("OtherModule"));
    sasl.mechanisms[1].jaas = None;
    authenticator.rules(&sasl).unwrap();
    assert_eq!(authenticator.sasl_error(), None);
}
