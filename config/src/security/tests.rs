//! Tests of security settings: per-listener and per-mechanism overrides, and validation.

use super::*;
use crate::key::Scope;
use crate::layers::Values;
use crate::listener::ListenerRole;

fn check(protocol: SecurityProtocol, pairs: &[(&str, &str)]) -> Result<SecurityConfig, String> {
    let values: Values = pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    let listener = |name: &str| Listener {
        name: name.to_owned(),
        protocol,
        host: None,
        port: 0,
        role: ListenerRole::Broker,
    };
    let listeners = [listener("OUT"), listener("IN")];
    SecurityConfig::from_typed(TypedValues::new(Scope::Broker, &values), &listeners)
        .map_err(|error| error.to_string())
}

#[test]
fn the_most_specific_key_wins() {
    let pairs = [
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("connections.max.reauth.ms", "5000"),
        ("listener.name.in.connections.max.reauth.ms", "6000"),
        ("listener.name.in.plain.connections.max.reauth.ms", "0"),
        ("listener.name.in.plain.sasl.jaas.config", "a.B required;"),
        ("listener.name.out.sasl.jaas.config", "of no mechanism"),
        ("listener.name.out.sasl.enabled.mechanisms", "PLAIN"),
    ];
    let config = check(SecurityProtocol::SaslPlaintext, &pairs).unwrap();
    let summary = |listener: &str| {
        let security = config.listener(listener).unwrap();
        assert_eq!(security.tls, None);
        let mechanisms = &security.sasl.as_ref().unwrap().mechanisms;
        let summaries = mechanisms.iter().map(|entry| {
            let jaas = entry.jaas.as_ref().map(|jaas| jaas.expose().to_owned());
            (entry.name.clone(), jaas, entry.session_max.map(|max| max.as_secs()))
        });
        summaries.collect::<Vec<_>>()
    };
    let (plain, scram) = ("PLAIN".to_owned(), "SCRAM-SHA-512".to_owned());
    let line = Some("a.B required;".to_owned());
    assert_eq!(summary("IN"), [(plain.clone(), line, None), (scram, None, Some(6))]);
    assert_eq!(summary("OUT"), [(plain, None, Some(5))]);
}

#[test]
fn keystores_are_files_or_inline_pem() {
    let pairs = [
        ("ssl.keystore.location", "/k.jks"),
        ("ssl.keystore.password", "geheim"),
        ("ssl.client.auth", "required"),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", "-----BEGIN"),
        ("listener.name.out.ssl.client.auth", "none"),
    ];
    let config = check(SecurityProtocol::Ssl, &pairs).unwrap();
    let tls = |name: &str| config.listener(name).unwrap().tls.clone().unwrap();
    let key_store = KeyStoreConfig::File {
        path: "/k.jks".into(),
        format: KeyStoreFormat::Java,
        password: Some(Secret::new("geheim")),
    };
    assert_eq!(tls("IN").key_store, Some(key_store));
    let certificates = Secret::new("-----BEGIN");
    assert_eq!(tls("IN").trust_store, Some(KeyStoreConfig::Inline { certificates, key: None }));
    assert_eq!(tls("IN").client_auth, ClientAuth::Required);
    assert_eq!(tls("OUT").client_auth, ClientAuth::None);
    assert!(!format!("{config:?}").contains("geheim"));
}

#[test]
fn the_authorizer_is_kafkas_standard_one_or_none() {
    let authorizer = |pairs: &[(&str, &str)]| {
        check(SecurityProtocol::Plaintext, pairs).map(|config| config.authorizer)
    };
    assert_eq!(authorizer(&[("super.users", "User:a")]), Ok(None));
    let class = ("authorizer.class.name", STANDARD_AUTHORIZER);
    let found = authorizer(&[class, ("allow.everyone.if.no.acl.found", "True")]).unwrap();
    let expected = AuthorizerConfig { super_users: String::new(), allow_without_acl: true };
    assert_eq!(found, Some(expected));
    for class in ZOOKEEPER_AUTHORIZERS {
        assert!(authorizer(&[("authorizer.class.name", class)]).unwrap().is_some(), "{class}");
    }
    let other = authorizer(&[("authorizer.class.name", "com.example.Mine")]).unwrap_err();
    assert!(other.contains("runs no Java classes"), "{other}");
}

#[test]
fn unsupported_settings_are_rejected_with_a_suggested_fix() {
    let (ssl, sasl) = (SecurityProtocol::Ssl, SecurityProtocol::SaslSsl);
    let inline = ("ssl.keystore.certificate.chain", "-----BEGIN");
    for (protocol, pairs, part) in [
        (sasl, &[][..], "has GSSAPI, which needs a keytab"),
        (sasl, &[("sasl.enabled.mechanisms", "NTLM")], "has NTLM, which Ottla does not support"),
        (sasl, &[("sasl.enabled.mechanisms", "PLAIN"), (GROUPS_CLAIM, "groups")], "JSON pointer"),
        (sasl, &[("sasl.enabled.mechanisms", "PLAIN"), (GROUPS_CLAIM, "/https://a/groups")], "~1"),
        (sasl, &[("sasl.enabled.mechanisms", "")], "has no mechanism"),
        (ssl, &[inline], "set ssl.keystore.type=PEM"),
        (ssl, &[inline, ("ssl.keystore.location", "/k")], "keep one"),
        (
            ssl,
            &[
                ("ssl.keystore.type", "PEM"),
                ("ssl.keystore.location", "/k"),
                ("ssl.keystore.password", "geheim"),
            ],
            "ssl.key.password",
        ),
        (ssl, &[("ssl.keystore.type", "BCFKS"), ("ssl.keystore.location", "/k")], "BCFKS"),
    ] {
        let sentence = check(protocol, pairs).unwrap_err();
        assert!(sentence.contains(part) && !sentence.contains("geheim"), "{pairs:?}: {sentence}");
    }
}

#[test]
fn delegation_tokens_need_a_key() {
    let delegation = |pairs: &[(&str, &str)]| {
        check(SecurityProtocol::Plaintext, pairs).map(|config| config.delegation)
    };
    let key = "delegation.token.secret.key";
    assert_eq!(delegation(&[("delegation.token.max.lifetime.ms", "5000")]), Ok(None));
    assert_eq!(delegation(&[(key, "")]), Ok(None));
    let found = delegation(&[(key, "geheim"), ("delegation.token.max.lifetime.ms", "5000")]);
    let expected = DelegationConfig {
        secret_key: Secret::new("geheim"),
        lifetime_max: Duration::from_secs(5),
        renewal: Duration::from_secs(24 * 60 * 60),
        check_interval: Duration::from_secs(60 * 60),
    };
    assert!(!format!("{found:?}").contains("geheim"));
    assert_eq!(found, Ok(Some(expected)));
}

fn load_peers(
    role: ListenerRole,
    protocol: SecurityProtocol,
    pairs: &[(&str, &str)],
) -> Result<SecurityConfig, String> {
    let values: Values = pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    let listener = Listener { name: "PEERS".to_owned(), protocol, host: None, port: 0, role };
    SecurityConfig::from_typed(TypedValues::new(Scope::Broker, &values), &[listener])
        .map_err(|error| error.to_string())
}

#[test]
fn the_secret_of_a_cluster_is_for_its_controller_listeners() {
    let load = |role, pairs: &[(&str, &str)]| load_peers(role, SecurityProtocol::Plaintext, pairs);
    let secret = ("ottla.cluster.secret.file", "/s");
    let config = load(ListenerRole::Controller, &[secret]).unwrap();
    assert_eq!(
        config.peers.secret,
        Some(ClusterSecretConfig { path: "/s".into(), is_required: true })
    );
    let without = load(ListenerRole::Controller, &[]).unwrap();
    assert!(without.listener("PEERS").unwrap().is_plaintext());
    assert_eq!(without.peers.is_auth_required, None, "the cluster decides");
    let closing = load(ListenerRole::Controller, &[("ottla.cluster.secret.required", "true")]);
    assert_eq!(closing.unwrap().peers.is_auth_required, Some(true));
    let proving = without.listener("PEERS").unwrap().with_peer_auth(Secret::new("geheim"));
    assert!(proving.requires_auth() && !format!("{proving:?}").contains("geheim"));
    let alone = load(ListenerRole::Broker, &[secret]).unwrap_err();
    assert!(alone.contains("controller.listener.names"), "{alone}");
}

#[test]
fn beside_the_secret_clients_get_the_mechanisms_that_are_set_up() {
    let offered = |more: &[(&str, &str)]| {
        let pairs = [&[("ottla.cluster.secret.file", "/s")], more].concat();
        let config =
            load_peers(ListenerRole::Controller, SecurityProtocol::SaslPlaintext, &pairs).unwrap();
        let sasl = config.listener("PEERS").unwrap().sasl.clone().unwrap();
        sasl.mechanisms.into_iter().map(|one| one.name).collect::<Vec<_>>().join(",")
    };
    assert_eq!(offered(&[]), "", "the default is GSSAPI, which has no keytab here");
    let all = ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER,GSSAPI,OTHER");
    assert_eq!(offered(&[all]), "SCRAM-SHA-256");
    let accounts = ("listener.name.peers.plain.sasl.jaas.config", "x required user_a=\"b\";");
    let keys = ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys");
    assert_eq!(offered(&[all, accounts, keys]), "PLAIN,SCRAM-SHA-256,OAUTHBEARER");
}
