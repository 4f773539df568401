//! Tests TLS handshakes with certificates created by `openssl` and `keytool`.

use std::io::ErrorKind;

use ottla_config::Secret;
use ottla_config::security::ListenerSecurity;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::PeerSecurity;

fn file(name: &str) -> PathBuf {
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files");
    Path::new(stores).join(name)
}

fn store(path: PathBuf, password: Option<&str>) -> Option<KeyStoreConfig> {
    let format = if password.is_some() { KeyStoreFormat::Java } else { KeyStoreFormat::Pem };
    Some(KeyStoreConfig::File { path, format, password: password.map(Secret::new) })
}

/// Presents the `CN=broker` certificate for localhost, and trusts its CA.
fn config() -> TlsConfig {
    TlsConfig {
        key_store: store(file("java.p12"), Some("geheim")),
        key_password: None,
        trust_store: store(file("trust.jks"), Some("geheim")),
        client_auth: ClientAuth::None,
        protocols: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "RULE:^CN=(.*?),.*$/$1/".to_owned(),
    }
}

fn without_certificate() -> TlsConfig {
    TlsConfig { key_store: None, ..config() }
}

/// Returns the client's principal as the server sees it, after one round trip.
async fn handshake(
    server: &TlsConfig,
    client: &TlsConfig,
    target: (&str, HostCheck),
) -> io::Result<Option<Principal>> {
    let (principal, client_result) = handshake_results(server, client, target).await;
    client_result?;
    principal
}

/// Returns the server's and the client's results.
async fn handshake_results(
    server: &TlsConfig,
    client: &TlsConfig,
    (host, check): (&str, HostCheck),
) -> (io::Result<Option<Principal>>, io::Result<()>) {
    let (near, far) = tokio::io::duplex(4096);
    let (near, far) = (Stream::Custom(Box::new(near)), Stream::Custom(Box::new(far)));
    let listening = TlsServer::new(server, MonoTime::default()).map_err(io::Error::other);
    let connecting = TlsClient::new(client, check).map_err(io::Error::other);
    let (listening, connecting) = match (listening, connecting) {
        (Ok(listening), Ok(connecting)) => (listening, connecting),
        (listening, connecting) => {
            return (listening.map(|_| None), connecting.map(|_| ()));
        }
    };
    let serve = async {
        let (mut stream, principal) = listening.accept(server, MonoTime::default(), near).await?;
        let mut buffer = [0; 4];
        stream.read_exact(&mut buffer).await?;
        stream.write_all(&buffer).await?;
        stream.flush().await?;
        Ok(principal)
    };
    let ping = async {
        let mut stream = connecting.connect(host, far).await?;
        stream.write_all(b"ping").await?;
        stream.flush().await?;
        let mut buffer = [0; 4];
        stream.read_exact(&mut buffer).await?;
        assert_eq!(&buffer, b"ping");
        io::Result::Ok(())
    };
    tokio::join!(serve, ping)
}

#[tokio::test]
async fn a_requested_client_certificate_sets_the_principal() {
    let here = ("localhost", HostCheck::Strict);
    assert_eq!(
        handshake(&config(), &config(), here).await.unwrap(),
        None,
        "no certificate was requested"
    );
    for client_auth in [ClientAuth::Requested, ClientAuth::Required] {
        let server = TlsConfig { client_auth, ..config() };
        let principal = handshake(&server, &config(), here).await.unwrap();
        assert_eq!(principal, Some(Principal::user("broker")));
        let anonymous = handshake(&server, &without_certificate(), here).await;
        assert_eq!(anonymous.is_ok(), client_auth == ClientAuth::Requested);
    }
    let server = TlsConfig {
        client_auth: ClientAuth::Required,
        mapping_rules: "RULE:x/y/".into(),
        ..config()
    };
    assert!(handshake(&server, &config(), here).await.is_err(), "no rule matches");
}

/// The CA has signed this certificate, whose subject has a SEQUENCE in place of a SET.
#[tokio::test]
async fn a_client_certificate_with_a_malformed_subject_is_refused() {
    let client = TlsConfig { key_store: store(file("malformed-subject.pem"), None), ..config() };
    for client_auth in [ClientAuth::Requested, ClientAuth::Required] {
        let trust_store = store(file("malformed-subject-ca.pem"), None);
        let server =
            TlsConfig { client_auth, trust_store, mapping_rules: "DEFAULT".into(), ..config() };
        let (accepted, ping) =
            handshake_results(&server, &client, ("localhost", HostCheck::Strict)).await;
        let error = accepted.unwrap_err().to_string();
        assert!(error.contains("the client certificate is malformed"), "{error}");
        assert!(ping.is_err());
    }
}

/// A file used as both key store and trust store trusts one certificate, not all that its CA has signed.
#[tokio::test]
async fn a_key_entry_in_a_trust_store_trusts_only_its_own_certificate() {
    let here = ("localhost", HostCheck::Strict);
    let one = store(file("one.p12"), Some("geheim"));
    let both = TlsConfig {
        key_store: one.clone(),
        trust_store: one,
        client_auth: ClientAuth::Required,
        mapping_rules: "DEFAULT".to_owned(),
        ..config()
    };
    assert!(handshake(&both, &both, here).await.is_ok(), "the same certificate");
    let neighbour = signed_by_ca("neighbour.pem");
    assert!(handshake(&both, &neighbour, here).await.is_err());
    let among_brokers = TlsConfig { trusts_chain: true, ..both.clone() };
    assert!(handshake(&among_brokers, &neighbour, here).await.is_ok());
    let named = TlsConfig { trust_store: neighbour.trust_store.clone(), ..both };
    assert!(handshake(&named, &neighbour, here).await.is_ok(), "the authority itself is trusted");
}

/// A config with a certificate signed by `authority.pem`. The files were created by `openssl` with `-subj
/// /O=Example/CN=NAME` and are valid for 100 years. `one.p12` also contains the CA certificate, added with
/// `-certfile`.
fn signed_by_ca(name: &str) -> TlsConfig {
    let trust_store = store(file("authority.pem"), None);
    TlsConfig { key_store: store(file(name), None), trust_store, ..config() }
}

/// The certificate comes from `openssl x509 -req` without `-extfile`, as in Kafka's old documentation.
#[test]
fn a_certificate_of_version_1_is_served_with_its_own_key_only() {
    TlsServer::new(&signed_by_ca("version1.pem"), MonoTime::default()).unwrap();
    TlsClient::new(&signed_by_ca("version1.pem"), HostCheck::Strict).unwrap();
    let other = signed_by_ca("version1-other-key.pem");
    let error = TlsServer::new(&other, MonoTime::default()).unwrap_err();
    assert!(error.to_string().contains("KeyMismatch"), "{error}");
}

#[tokio::test]
async fn a_version_1_certificate_is_rejected_with_a_hint() {
    let server = TlsConfig { client_auth: ClientAuth::Required, ..signed_by_ca("neighbour.pem") };
    let old = signed_by_ca("version1.pem");
    let (server_result, _) =
        handshake_results(&server, &old, ("localhost", HostCheck::Strict)).await;
    let message = crate::authenticator::explain_tls_error(server_result.unwrap_err()).to_string();
    assert!(message.contains("-extfile"), "{message}");
    // For a version 1 server certificate, the client reports the hint.
    let (server, client) = (signed_by_ca("version1.pem"), signed_by_ca("neighbour.pem"));
    let (_, client_result) =
        handshake_results(&server, &client, ("localhost", HostCheck::Strict)).await;
    let problem = SecurityProblem::from_io_error(&client_result.unwrap_err()).unwrap();
    assert!(problem.hint.contains("-extfile"), "{problem:?}");
}

/// A certificate for localhost from one of the CAs in `cas.pem`. `openssl` made them, valid for 100 years. Kafka
/// 4.4's `DefaultSslEngineFactory` accepts all on both sides, except `common-name-and-other` as a server, and
/// the EdDSA and PSS keys in PEM files.
fn private(name: &str) -> TlsConfig {
    let path =
        |name: &str| format!("{}/src/tls/files/{name}.pem", env!("CARGO_MANIFEST_DIR")).into();
    let (key_store, trust_store) = (store(path(name), None), store(path("cas"), None));
    let mapping_rules = "DEFAULT".to_owned();
    TlsConfig {
        key_store,
        trust_store,
        client_auth: ClientAuth::Required,
        mapping_rules,
        ..config()
    }
}

#[tokio::test]
async fn the_keys_and_signatures_of_private_cas_work_on_both_sides() {
    let names = "p521-key p521-ca-sha256 p521-ca-sha384 p521-ca-sha512 p384-ca-sha512 p256-ca-sha512 \
                 ed25519 pss-signature pss-ca common-name";
    for name in names.split(' ') {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let both = TlsConfig { protocols: vec![version.to_owned()], ..private(name) };
            let principal = handshake(&both, &both, ("localhost", HostCheck::Strict)).await;
            assert!(matches!(principal, Ok(Some(_))), "{name} with {version}: {principal:?}");
        }
    }
}

#[tokio::test]
async fn an_added_algorithm_refuses_a_changed_signature() {
    for name in ["p521-ca-sha512", "p384-ca-sha512", "p256-ca-sha512", "pss-ca"] {
        let config = private(name);
        let trusted = load_trust_store(&config, ChainTrust::Whole).unwrap().unwrap();
        let verifier =
            trusted.into_client_verifier(true, Arc::new(algorithms::provider())).unwrap();
        let mut der = load_identity(&config).unwrap().unwrap().chain.remove(0);
        for is_intact in [true, false] {
            let now = rustls::pki_types::UnixTime::now();
            let verified = verifier.verify_client_cert(&der.clone().into(), &[], now);
            assert_eq!(verified.is_ok(), is_intact, "{name}");
            *der.last_mut().unwrap() ^= 1;
        }
    }
}

#[tokio::test]
async fn a_common_name_counts_only_without_a_dns_name() {
    let client = private("ed25519");
    for (name, host) in [("common-name", "elsewhere"), ("common-name-and-other", "localhost")] {
        let error =
            handshake(&private(name), &client, (host, HostCheck::Strict)).await.unwrap_err();
        assert!(error.to_string().contains(&format!("not for {host}")), "{name}: {error}");
        assert!(!error.to_string().contains("is for ,"), "{name}: {error}");
    }
}

#[tokio::test]
async fn a_refused_certificate_is_explained_by_its_property_on_both_sides() {
    let (usual, here) = (private("ed25519"), ("localhost", HostCheck::Strict));
    for (name, property) in [
        ("ca-true", "CN=ca-true is a CA's certificate (CA:TRUE)"),
        ("sha1", "CN=sha1 is signed with SHA-1"),
        ("rsa1024-ca", "CN=ca-rsa1024 has a key of the type RSA with 1024 bits"),
        ("ed448-ca", "CN=ca-ed448 has a key of the type Ed448"),
        ("pss-long-salt", "is signed with RSASSA-PSS, with a salt"),
        ("critical-policy", "marks its extension certificatePolicies as critical"),
        ("any-usage", "has only anyExtendedKeyUsage"),
    ] {
        let (at_server, _) = handshake_results(&usual, &private(name), here).await;
        let logged = crate::authenticator::explain_tls_error(at_server.unwrap_err()).to_string();
        assert!(logged.contains(property), "{name}: {logged}");
        let (_, at_client) = handshake_results(&private(name), &usual, here).await;
        let problem = SecurityProblem::from_io_error(&at_client.unwrap_err()).unwrap();
        assert!(problem.cause.contains(property), "{name}: {problem:?}");
        assert_eq!(problem.hint.contains("rsa_pss_saltlen:digest"), name == "pss-long-salt");
    }
    for (name, kind) in [("ed448-key", "Ed448"), ("pss-key", "RSASSA-PSS")] {
        let error = TlsServer::new(&private(name), MonoTime::default()).unwrap_err().to_string();
        assert!(error.contains(&format!("has a key of the type {kind}")), "{error}");
    }
    let has_problem =
        |name| TlsClient::new(&private(name), here.1).unwrap().certificate_problem().is_some();
    assert_eq!(["ca-true", "p521-ca-sha512", "pss-ca"].map(has_problem), [true, false, false]);
}

/// A certificate for localhost, with its intermediate CA if it has one. `constrained-cas.pem` has the roots:
/// `root`, and `dir-root` with a dirName constraint. Only `constrained-outside` violates a constraint.
fn constrained(name: &str) -> TlsConfig {
    let trust_store = private("constrained-cas").key_store;
    TlsConfig { trust_store, ..private(&format!("constrained-{name}")) }
}

#[tokio::test]
async fn name_constraints_are_explained_on_both_sides() {
    let (usual, here) = (constrained("dns"), ("localhost", HostCheck::Strict));
    for (name, property, fix) in [
        ("dir", "CN=dir-ca,O=Ex has name constraints on dirName", "without dirName"),
        ("dir-root", "CN=dir-root,O=Ex has name constraints on dirName", "without dirName"),
        ("email", "CN=email-ca,O=Ex has name constraints on email", "without its email"),
        ("uri", "CN=uri-ca,O=Ex has name constraints on URI", "without its URI"),
        ("outside", "the CA CN=outside-ca,O=Ex do not allow", "names that the CA permits"),
    ] {
        let refused = constrained(name);
        let (at_server, _) = handshake_results(&usual, &refused, here).await;
        let logged = crate::authenticator::explain_tls_error(at_server.unwrap_err()).to_string();
        assert!(logged.contains(property) && logged.contains(fix), "{name}: {logged}");
        let (_, at_client) = handshake_results(&refused, &usual, here).await;
        let problem = SecurityProblem::from_io_error(&at_client.unwrap_err()).unwrap();
        assert!(problem.cause.contains(property) && problem.hint.contains(fix), "{problem:?}");
        if name != "outside" {
            let client = TlsClient::new(&refused, here.1).unwrap();
            assert!(client.certificate_problem().unwrap().cause.contains(property), "{name}");
        }
        // The other fix: trust the certificate itself.
        let direct = TlsConfig { trust_store: refused.key_store.clone(), ..refused };
        handshake(&direct, &direct, here).await.unwrap();
        assert_eq!(TlsClient::new(&direct, here.1).unwrap().certificate_problem(), None);
    }
    let trusted = load_trust_store(&usual, ChainTrust::Whole).unwrap().unwrap();
    let warnings = Vec::from_iter(trusted.unsupported().map(|problem| problem.cause));
    assert!(matches!(&warnings[..], [one] if one.contains("CN=dir-root")), "{warnings:?}");
}

/// The CA constrains DNS names, email addresses and URIs, and the certificate has only a DNS name.
#[tokio::test]
async fn constraints_on_names_that_a_certificate_lacks_are_no_problem() {
    let both = constrained("dns");
    handshake(&both, &both, ("localhost", HostCheck::Strict)).await.unwrap();
    assert_eq!(TlsClient::new(&both, HostCheck::Strict).unwrap().certificate_problem(), None);
}

#[tokio::test]
async fn a_common_name_does_not_count_below_a_constrained_ca() {
    let (client, here) = (constrained("dns"), ("localhost", HostCheck::Strict));
    let error = handshake(&constrained("cn"), &client, here).await.unwrap_err();
    let problem = SecurityProblem::from_io_error(&error).unwrap();
    assert!(problem.cause.contains("name constraints of the CA CN=cn-ca"), "{problem:?}");
    assert!(problem.hint.contains("subjectAltName=DNS:HOST"), "{problem:?}");
    // The constraints of another trusted CA do not matter.
    handshake(&constrained("cn-elsewhere"), &client, here).await.unwrap();
}

#[tokio::test]
async fn the_server_host_name_is_verified() {
    assert!(
        handshake(&config(), &without_certificate(), ("elsewhere", HostCheck::Strict))
            .await
            .is_err()
    );
    assert!(
        handshake(&config(), &without_certificate(), ("elsewhere", HostCheck::Off)).await.is_ok()
    );
    // A certificate that is trusted directly, without its CA.
    let own = TlsConfig { trust_store: store(file("plain.pem"), None), ..without_certificate() };
    assert!(handshake(&config(), &own, ("localhost", HostCheck::Strict)).await.is_ok());
    assert!(handshake(&config(), &own, ("elsewhere", HostCheck::Strict)).await.is_err());
}

#[tokio::test]
async fn protocols_and_suites_are_those_of_the_settings() {
    let here = ("localhost", HostCheck::Strict);
    let only = |version: &str, suite: &str| TlsConfig {
        protocols: vec![version.to_owned()],
        cipher_suites: vec![suite.to_owned(), "TLS_RSA_WITH_AES_128_CBC_SHA".to_owned()],
        ..config()
    };
    let (old, new) = (
        only("TLSv1.2", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
        only("TLSv1.3", "TLS_AES_256_GCM_SHA384"),
    );
    assert!(
        handshake(&old, &old, here).await.is_ok() && handshake(&new, &config(), here).await.is_ok()
    );
    assert!(handshake(&old, &new, here).await.is_err());
    assert_eq!(protocols::config_warnings(&old).len(), 1);
    let old = only("SSLv3", "TLS_AES_256_GCM_SHA384");
    let none = TlsServer::new(&old, MonoTime::default()).unwrap_err().to_string();
    assert!(none.contains("TLSv1.3,TLSv1.2"), "{none}");
}

#[test]
fn certificates_are_read_again_when_their_file_changes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.pem");
    std::fs::copy(file("plain.pem"), &path).unwrap();
    let config = TlsConfig { key_store: store(path.clone(), None), ..config() };
    let server = TlsServer::new(&config, MonoTime::default()).unwrap();
    let at = |seconds| {
        server.current(&config, MonoTime::from_start(Duration::from_secs(seconds))).unwrap()
    };
    let first = at(0).server;
    assert!(Arc::ptr_eq(&first, &at(2).server));
    std::fs::copy(file("sec1.pem"), &path).unwrap();
    let second = at(4).server;
    assert!(!Arc::ptr_eq(&first, &second));
    std::fs::write(&path, "half a file").unwrap();
    assert!(Arc::ptr_eq(&second, &at(6).server), "the previous config is kept");
}

#[test]
fn setup_errors_name_the_missing_setting_or_file() {
    let error =
        |config: TlsConfig| TlsServer::new(&config, MonoTime::default()).unwrap_err().to_string();
    assert!(error(without_certificate()).contains("set ssl.keystore.location"));
    let trust = TlsConfig { key_store: store(file("trust.p12"), Some("geheim")), ..config() };
    assert!(error(trust).contains("trust.p12 has no key"));
    let wrong = TlsConfig { key_store: store(file("java.p12"), Some("falsch")), ..config() };
    let message = error(wrong);
    assert!(message.contains("password is wrong") && !message.contains("falsch"), "{message}");
    let gone = TlsConfig { key_store: store(file("gone"), None), ..config() };
    assert!(error(gone).contains("cannot be read"));
    let auth = TlsConfig { client_auth: ClientAuth::Required, trust_store: None, ..config() };
    assert!(error(auth).contains("ssl.truststore.location"));
    let not_found = TlsClient::new(
        &TlsConfig { trust_store: store(file("gone"), None), ..without_certificate() },
        HostCheck::Off,
    );
    let Err(TlsError::File { error, .. }) = not_found else { panic!("expected a file error") };
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[test]
fn a_peer_client_retries_an_unreadable_file_whose_stamp_stays_the_same() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut pem) = (dir.path().join("key.pem"), std::fs::read(file("plain.pem")).unwrap());
    std::fs::write(&path, &pem).unwrap();
    let tls = Some(TlsConfig { key_store: store(path.clone(), None), ..config() });
    let peers = ottla_config::BrokerConfig::default().security.peers;
    let client = PeerSecurity::new("PEERS".to_owned(), ListenerSecurity { tls, sasl: None }, peers);
    let client = client.unwrap();
    assert_eq!(client.refresh(), None);
    // No mode stops root, so a directory stands in for the file. It grows to the size of that file.
    std::fs::remove_file(&path).unwrap();
    (0..200).for_each(|name| std::fs::create_dir_all(path.join(format!("{name:040}"))).unwrap());
    let stat = path.metadata().unwrap();
    assert!(client.refresh().unwrap().contains("cannot be read"));
    std::fs::remove_dir_all(&path).unwrap();
    pem.resize(pem.len().max(stat.len().try_into().unwrap()), b'\n');
    std::fs::write(&path, pem).unwrap();
    std::fs::set_permissions(&path, stat.permissions()).unwrap();
    std::fs::File::open(&path).unwrap().set_modified(stat.modified().unwrap()).unwrap();
    assert_eq!(client.refresh(), None);
}

#[test]
fn a_chain_of_seven_intermediates_is_explained() {
    let chain = load_identity(&config()).unwrap().unwrap().chain;
    let usual = ottla_security::certificate::properties::Properties::parse(&chain[0]).unwrap();
    let problem = |intermediates: usize| {
        let chain = (0..=intermediates).map(|depth| {
            let mut one = usual.clone();
            (one.subject, one.issuer) = (format!("CN={depth}"), format!("CN={}", depth + 1));
            let is_leaf = depth == 0;
            (
                one,
                if is_leaf {
                    unsupported::Position::Leaf
                } else {
                    unsupported::Position::Intermediate
                },
            )
        });
        UnsupportedCertificate::in_chain(&Vec::from_iter(chain)).map(|problem| problem.cause)
    };
    assert_eq!(problem(6), None);
    assert_eq!(problem(7).unwrap(), "the certificate CN=0 is below more than 6 intermediate CAs");
}
