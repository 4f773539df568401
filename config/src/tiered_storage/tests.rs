//! Tests of object store configuration, through Ottla's keys and through those of Aiven's plugin.

use super::*;
use crate::layers::{ConfigLayers, Values};
use crate::loader::{SourceFile, Sources, load};
use crate::{BrokerConfig, describe};

fn layers(pairs: &[(&str, &str)]) -> ConfigLayers {
    let set = [(SYSTEM_ENABLE, "true")].iter().chain(pairs);
    let values: Values = set.map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    ConfigLayers::from_static(values)
}

fn remote(pairs: &[(&str, &str)]) -> Result<RemoteConfig, String> {
    let config = BrokerConfig::from_layers(&layers(pairs));
    config.map(|config| config.remote).map_err(|error| error.to_string())
}

const S3: [(&str, &str); 5] = [
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    ("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.s3.S3Storage"),
    ("rsm.config.storage.s3.bucket.name", "logs"),
    ("rsm.config.storage.s3.region", "eu-central-1"),
    ("rsm.config.storage.aws.secret.access.key", "geheim"),
];

#[test]
fn tiered_storage_is_disabled_by_default() {
    let config = BrokerConfig::default().remote;
    assert!(!config.is_enabled());
    assert_eq!(config.upload_rate.bytes_per_second_max, None);
    assert_eq!(config.fetch_wait_max, Duration::from_millis(500));
}

#[test]
fn plugin_settings_select_the_same_store() {
    let mut pairs = S3.to_vec();
    pairs.push(("rsm.config.key.prefix", "a/b-"));
    pairs.push(("rsm.config.fetch.chunk.cache.size", "1073741824"));
    pairs.push(("rsm.config.upload.rate.limit.bytes.per.second", "1048576"));
    let config = remote(&pairs).unwrap();
    let store = config.store.unwrap();
    assert_eq!(store.address, "s3://logs?region=eu-central-1");
    assert_eq!(store.prefix, "a/b-");
    assert_eq!(store.credentials, [("aws_secret_access_key", Secret::new("geheim"))]);
    assert_eq!(config.cache.bytes_max, ByteSize(1 << 30));
    assert_eq!(config.upload_rate.bytes_per_second_max, Some(1 << 20));

    let own = [("ottla.remote.store", "s3://other"), ("ottla.remote.cache.bytes", "67108864")];
    pairs.extend(own);
    let config = remote(&pairs).unwrap();
    assert_eq!(config.store.unwrap().address, "s3://other", "ours wins");
    assert_eq!(config.cache.bytes_max, ByteSize(64 << 20));
}

#[test]
fn invalid_store_settings_are_rejected_with_a_suggested_fix() {
    let [class, backend, ..] = S3;
    for (pairs, part) in [
        (&[][..], "needs a store: set ottla.remote.store"),
        (&[("ottla.remote.store", "bucket")], "an address is s3://BUCKET"),
        (&[("ottla.remote.store", "s3://")], "an address is s3://BUCKET"),
        (
            &[("ottla.remote.store", "s3://key:geheim@bucket")],
            "the address and endpoint must not contain a password",
        ),
        (&[("ottla.remote.store", "s3://key:ge/heim@bucket")], "must not contain a password"),
        (
            &[("ottla.remote.store", "s3://b?endpoint=http://key:geheim@host")],
            "must not contain a password",
        ),
        (
            &[
                class,
                backend,
                ("rsm.config.storage.s3.bucket.name", "b"),
                ("rsm.config.storage.s3.endpoint.url", "https://key:geheim@host"),
            ],
            "must not contain a password",
        ),
        (&[class, backend], "needs rsm.config.storage.s3.bucket.name"),
        (
            &[
                (backend.0, "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage"),
                ("rsm.config.storage.root", "data/tier"),
            ],
            "storage.root=data/tier is relative to Kafka's working directory",
        ),
        (&[(class.0, "org.example.Storage")], "Ottla runs no Java classes"),
        (&[(backend.0, "org.example.Ftp")], "Ottla knows S3Storage"),
        (&[STORE_SET, ENCRYPTED], "encryption.enabled=true needs rsm.config.encryption.key.pairs"),
        (
            &[STORE_SET, ("rsm.config.encryption.key.pairs", "a")],
            "needs rsm.config.encryption.key.pairs.a.private",
        ),
        (
            &[
                STORE_SET,
                ENCRYPTED,
                ("rsm.config.encryption.key.pairs", "a"),
                ("rsm.config.encryption.key.pairs.a.private.key.file", "/a.key"),
                ("rsm.config.encryption.key.pair.id", "b"),
            ],
            "encryption.key.pair.id=b is not listed in",
        ),
        (
            &[
                (backend.0, "AzureBlobStorage"),
                ("rsm.config.storage.azure.container.name", "logs"),
                ("rsm.config.storage.azure.connection.string", "geheim"),
            ],
            "NAME=VALUE",
        ),
    ] {
        let sentence = remote(pairs).unwrap_err();
        assert!(sentence.contains(part), "{pairs:?}: {sentence}");
        assert!(!sentence.contains("geheim"), "{sentence}");
    }
}

const STORE_SET: (&str, &str) = ("ottla.remote.store", "s3://b");
const ENCRYPTED: (&str, &str) = ("rsm.config.encryption.enabled", "true");

#[test]
fn plugin_encryption_key_pairs_are_loaded() {
    let mut pairs = vec![
        STORE_SET,
        ("rsm.config.encryption.key.pairs", "old, new"),
        ("rsm.config.encryption.key.pairs.old.public.key.file", "/old.pub"),
        ("rsm.config.encryption.key.pairs.old.private.key.file", "/old.key"),
        ("rsm.config.encryption.key.pairs.new.public.key.file", "/new.pub"),
        ("rsm.config.encryption.key.pairs.new.private.key.file", "/new.key"),
        ("rsm.config.encryption.key.pair.id", "new"),
    ];
    let encryption = |pairs: &[_]| remote(pairs).unwrap().store.unwrap().encryption.unwrap();
    let of_old = encryption(&pairs);
    assert_eq!(of_old.active, None, "the keys only decrypt existing segments");
    pairs.push(ENCRYPTED);
    let config = encryption(&pairs);
    assert_eq!((config.active.as_deref(), &config.pairs), (Some("new"), &of_old.pairs));
    assert_eq!(config.pairs[0].private_key, PathBuf::from("/old.key"));
    assert!(pairs[1..].iter().all(|(name, _)| plugin::is_supported(name)));
}

#[test]
fn an_azure_connection_string_sets_account_endpoint_and_credentials() {
    let azure = |connection| {
        let pairs = [
            ("rsm.config.storage.backend.class", "AzureBlobStorage"),
            ("rsm.config.storage.azure.container.name", "logs"),
            ("rsm.config.storage.azure.connection.string", connection),
        ];
        remote(&pairs).unwrap().store.unwrap()
    };
    let usual = "DefaultEndpointsProtocol=https;AccountName=me;AccountKey=Z2g=;EndpointSuffix=core.windows.net";
    let store = azure(usual);
    assert_eq!(store.address, "az://logs?account=me");
    assert_eq!(store.credentials, [("azure_storage_account_key", Secret::new("Z2g="))]);
    let store = azure(
        "AccountName=me;SharedAccessSignature=sv=1&sig=x;EndpointSuffix=core.chinacloudapi.cn",
    );
    assert_eq!(
        store.address,
        "az://logs?account=me&endpoint=https://me.blob.core.chinacloudapi.cn"
    );
    assert_eq!(store.credentials, [("azure_storage_sas_key", Secret::new("sv=1&sig=x"))]);
    let store = azure("BlobEndpoint=http://127.0.0.1:1/me;AccountName=me;AccountKey=Z2g=");
    assert_eq!(store.address, "az://logs?account=me&endpoint=http://127.0.0.1:1/me");
}

#[test]
fn invalid_plugin_settings_are_ignored_without_tiered_storage() {
    let wrong = [
        ("rsm.config.fetch.chunk.cache.size", "much"),
        ("rsm.config.upload.rate.limit.bytes.per.second", "fast"),
    ];
    for pair in wrong {
        assert!(remote(&[pair, ("ottla.remote.store", "s3://b")]).unwrap_err().contains(pair.0));
        assert!(!remote(&[pair, (SYSTEM_ENABLE, "false")]).unwrap().is_enabled());
    }
}

#[test]
fn plugin_settings_are_redacted() {
    let layers = layers(&S3);
    let entries = describe::broker(&layers).unwrap();
    let secret = entries.iter().find(|entry| entry.name == S3[4].0).unwrap();
    assert!(secret.sensitive && secret.value.is_none());
    let config = BrokerConfig::from_layers(&layers).unwrap();
    assert!(!format!("{config:?}").contains("geheim"));
}

#[test]
fn only_unsupported_plugin_keys_are_noted() {
    let text = "rsm.config.storage.s3.region=x\nrsm.config.storage.s3.storage.class=y\n";
    let file = SourceFile { path: "s.properties".into(), bytes: text.into() };
    let loaded = load(&Sources { file: Some(file), ..Sources::default() }).unwrap();
    assert_eq!(loaded.notes.len(), 1, "{:?}", loaded.notes);
    assert!(loaded.notes[0].contains("rsm.config.storage.s3.storage.class has no effect"));
}
