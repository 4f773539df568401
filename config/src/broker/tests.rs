//! Tests of the typed broker configuration.

use super::*;
use crate::console::ConsoleMode;
use crate::security::{ClientAuth, KeyStoreConfig};

fn check(pairs: &[(&str, &str)]) -> Result<BrokerConfig, String> {
    let values: Values = pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    BrokerConfig::from_layers(&ConfigLayers::from_static(values)).map_err(|error| error.to_string())
}

#[test]
fn defaults_start_a_node() {
    let config = BrokerConfig::default();
    assert_eq!(config.node.node_id, 1);
    assert!(config.node.quorum.is_broker && config.node.quorum.is_controller);
    assert_eq!(config.log.dirs, [PathBuf::from("./data")]);
    assert_eq!(config.http, Some(HttpListener { host: "127.0.0.1".to_owned(), port: 9644 }));
    assert_eq!(config.connections.request_bytes_max, ByteSize(104_857_600));
    assert_eq!(config.connections.queued_bytes_max, None);
    assert_eq!(config.connections.idle_max, Some(Duration::from_secs(600)));
    assert_eq!(config.offsets.retention, Duration::from_secs(7 * 24 * 3600));
    assert_eq!(config.log.cleaner.io_bytes_per_second_max, f64::MAX);
}

#[test]
fn log_dirs_win_over_log_dir() {
    let dirs = |pairs| check(pairs).unwrap().log.dirs;
    assert_eq!(dirs(&[("log.dir", "/a")]), [PathBuf::from("/a")]);
    let both = dirs(&[("log.dir", "/a"), ("log.dirs", "/b,/c")]);
    assert_eq!(both, [PathBuf::from("/b"), PathBuf::from("/c")]);
}

#[test]
fn the_http_port_is_an_address_or_off() {
    let http = |text| check(&[("ottla.http.listener", text)]).map(|config| config.http);
    assert_eq!(http(""), Ok(None));
    let six = HttpListener { host: "::1".to_owned(), port: 0 };
    assert_eq!(http("[::1]:0"), Ok(Some(six)));
    assert_eq!(http("https://h:1"), http("h:1"));
    assert!(http("9644").unwrap_err().contains("write it as host:port"));
    assert!(http("a:b").unwrap_err().contains("from 0 to 65535"));
}

#[test]
fn the_console_is_off_by_default_and_its_url_is_validated() {
    let console = |pairs: &[(&str, &str)]| check(pairs).map(|config| config.console);
    let off = ConsoleConfig {
        mode: ConsoleMode::Off,
        cluster_name: None,
        url: None,
        proxies: Vec::new(),
        oidc: None,
    };
    assert_eq!(console(&[]), Ok(off.clone()));
    let url = "https://kafka.example/ottla/";
    let proxies = vec!["10.0.0.7/32".to_owned(), "fe80::/10".to_owned()];
    let read = ConsoleConfig { mode: ConsoleMode::Read, url: Some(url.to_owned()), proxies, ..off };
    let trusted = ("ottla.console.proxies", "10.0.0.7, fe80::/10");
    assert_eq!(
        console(&[("ottla.console", "read"), ("ottla.console.url", url), trusted]),
        Ok(read)
    );
    for wrong in ["nginx", "10.0.0.0/33", "10.0.0.0/", "/8"] {
        let refused = console(&[("ottla.console.proxies", wrong)]).unwrap_err();
        assert!(refused.contains("addresses or networks"), "{refused}");
    }
    for wrong in ["kafka.example", "https://", "https:///x", "ftp://x"] {
        let refused = console(&[("ottla.console.url", wrong)]).unwrap_err();
        assert!(refused.contains("as a browser shows it"), "{refused}");
    }
}

#[test]
fn single_sign_on_needs_a_secure_issuer_and_a_client_id() {
    let oidc = |issuer, id, parameters| {
        let pairs = [
            ("ottla.console.oidc.issuer.url", issuer),
            ("ottla.console.oidc.client.id", id),
            ("ottla.console.oidc.client.secret", "geheim"),
            ("ottla.console.oidc.parameters", parameters),
        ];
        check(&pairs).map(|config| config.console.oidc.unwrap())
    };
    for issuer in ["https://id.example/a/", "http://localhost:1", "http://[::1]:1/a"] {
        let config = oidc(issuer, "console", "audience=a=b").unwrap();
        assert_eq!(config.parameters, [("audience".to_owned(), crate::Secret::new("a=b"))]);
        assert!(!format!("{config:?}").contains("geheim"));
        assert_eq!(config.client_secret.unwrap().expose(), "geheim");
    }
    for wrong in ["", "https://", "http://id.example", "http://localhost:1@id.example", "id"] {
        assert!(oidc(wrong, "console", "").unwrap_err().contains("provider's issuer"), "{wrong}");
    }
    assert!(oidc("https://id.example", "", "").unwrap_err().contains("client id"));
    for wrong in ["audience", "state=geheim", "=geheim", "hint:geheim"] {
        let refused = oidc("https://id.example", "console", wrong).unwrap_err();
        assert!(refused.contains("NAME=VALUE") && !refused.contains("geheim"), "{refused}");
    }
}

#[test]
fn the_id_token_names_the_user_only_on_request() {
    let oidc = |more: &[(&str, &str)]| {
        let issuer = ("ottla.console.oidc.issuer.url", "https://id.example");
        let pairs = [&[issuer, ("ottla.console.oidc.client.id", "console")], more].concat();
        check(&pairs).map(|config| config.console.oidc.unwrap())
    };
    assert_eq!(oidc(&[]).unwrap().id_token, None);
    let by_id = ("ottla.console.oidc.token", "id");
    assert_eq!(oidc(&[by_id]).unwrap().id_token.unwrap().user, "sub");
    let refused = oidc(&[by_id, ("ottla.console.oidc.user.claim", "")]).unwrap_err();
    assert!(refused.contains("name a claim"), "{refused}");
    for wrong in ["hd", "hd=", "=example.com"] {
        let refused = oidc(&[("ottla.console.oidc.required.claims", wrong)]).unwrap_err();
        assert!(refused.contains("NAME=VALUE"), "{refused}");
    }
}

#[test]
fn the_http_listener_uses_the_brokers_tls_settings() {
    let security = |pairs: &[(&str, &str)]| check(pairs).unwrap().security;
    assert!(security(&[("ottla.http.listener", "h:1")]).listener("HTTP").is_none());
    let asked = security(&[
        ("ottla.http.listener", "https://h:1"),
        ("ssl.client.auth", "required"),
        ("ssl.keystore.location", "/all"),
        ("listener.name.http.ssl.keystore.location", "/own"),
    ]);
    let tls = asked.listener("HTTP").and_then(|asked| asked.tls.clone()).unwrap();
    assert_eq!(tls.client_auth, ClientAuth::None);
    let Some(KeyStoreConfig::File { path, .. }) = tls.key_store else { panic!("{tls:?}") };
    assert_eq!(path, PathBuf::from("/own"));
}

#[test]
fn a_listener_inherits_connection_limits_unless_it_overrides_them() {
    let config = check(&[
        ("listeners", "PLAINTEXT://:1,Inside://:2"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,Inside:PLAINTEXT"),
        ("max.connections", "9"),
        ("listener.name.inside.max.connections", "3"),
        ("listener.name.inside.max.connection.creation.rate", "5"),
    ])
    .unwrap();
    let limits = |name: &str| {
        let limits = config.connections.listeners[name];
        (limits.connections_max, limits.connection_rate_max)
    };
    assert_eq!(limits("PLAINTEXT"), (9, 2_147_483_647));
    assert_eq!(limits("INSIDE"), (3, 5));
}

#[test]
fn per_ip_limits_can_be_overridden() {
    let config = check(&[
        ("max.connections.per.ip", "0"),
        ("max.connections.per.ip.overrides", "127.0.0.1:200, [::1]:5"),
    ])
    .unwrap();
    let expected = BTreeMap::from([("127.0.0.1".to_owned(), 200), ("::1".to_owned(), 5)]);
    assert_eq!(config.connections.connections_per_ip_overrides, expected);
    assert!(
        check(&[("max.connections.per.ip.overrides", "x")]).unwrap_err().contains("host:count")
    );
}
