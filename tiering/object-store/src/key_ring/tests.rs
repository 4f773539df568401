//! Tests of key wrapping. The tests of `tiering` unwrap a key that Aiven's plugin wrapped.

use std::path::PathBuf;

use super::*;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/plugin/");

fn config(active: Option<&str>) -> EncryptionConfig {
    let file = |name: &str| PathBuf::from(format!("{FIXTURES}{name}"));
    let pair = KeyPairConfig {
        name: "pair".to_owned(),
        public_key: Some(file("pair.pub")),
        private_key: file("pair.key"),
    };
    EncryptionConfig { active: active.map(str::to_owned), pairs: vec![pair] }
}

#[test]
fn a_wrapped_key_round_trips() {
    let ring = KeyRing::read(&config(Some("pair"))).unwrap();
    let new = ring.new_key().unwrap().unwrap();
    assert_eq!(ring.unwrap_key(&new.wrapped).unwrap(), new.key);
    assert_ne!(new.key, new.aad);
    assert!(!format!("{ring:?}{new:?}").contains("BEGIN"));
    let other = ring.new_key().unwrap().unwrap();
    assert_ne!(other.key, new.key);

    let reads = KeyRing::read(&config(None)).unwrap();
    assert!(reads.new_key().unwrap().is_none(), "new segments are not encrypted");
    assert_eq!(reads.unwrap_key(&new.wrapped).unwrap(), new.key);
    let error = KeyRing::default().unwrap_key(&new.wrapped).unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Credentials);
    assert!(error.hint.contains("rsm.config.encryption.key.pairs.pair.public.key.file"), "{error}");
    let mut damaged = new.wrapped;
    damaged.replace_range(10..11, if damaged.as_bytes()[10] == b'A' { "B" } else { "A" });
    assert_eq!(ring.unwrap_key(&damaged).unwrap_err().kind, StoreErrorKind::Credentials);
}

#[test]
fn invalid_key_files_are_reported() {
    let mut missing = config(None);
    missing.pairs[0].private_key = "/nowhere".into();
    assert!(KeyRing::read(&missing).unwrap_err().cause.starts_with("/nowhere: "));
    let mut swapped = config(None);
    swapped.pairs[0].private_key = format!("{FIXTURES}pair.pub").into();
    let error = KeyRing::read(&swapped).unwrap_err();
    assert!(error.cause.ends_with("it has no RSA key in PEM"), "{error}");
}
