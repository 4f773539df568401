//! Key store tests: one identity in every format that `openssl` and `keytool` write, wrong passwords, and
//! corrupt files.

use proptest::prelude::*;

use super::*;

macro_rules! fixture {
    ($name:literal) => {
        include_bytes!(concat!("files/", $name))
    };
}

const ENCRYPTED: Passwords<'_> = Passwords { store: Some("geheim"), key: None };
const PLAIN: &[u8] = fixture!("plain.pem");
const JKS: &[u8] = fixture!("java.jks");
const STORES: [&[u8]; 4] = [
    fixture!("openssl.p12"),
    fixture!("legacy.p12"),
    fixture!("java.p12"),
    fixture!("encrypted.pem"),
];

fn plain() -> KeyStore {
    KeyStore::read(PLAIN, Passwords::default()).unwrap()
}

#[test]
fn every_format_holds_the_same_identity() {
    let expected = plain();
    let identity = expected.identity.as_ref().unwrap();
    let names: Vec<String> =
        identity.chain.iter().map(|der| Certificate::parse(der).unwrap().subject).collect();
    assert_eq!(names, ["CN=broker,O=Example", "CN=ca,O=Example"]);
    for (at, store) in STORES.iter().enumerate() {
        assert_eq!(KeyStore::read(store, ENCRYPTED).as_ref(), Ok(&expected), "{at}");
    }
    let passwords = Passwords { key: Some("anders"), ..ENCRYPTED };
    assert_eq!(KeyStore::read(JKS, passwords).as_ref(), Ok(&expected));
    let sec1 = KeyStore::read(fixture!("sec1.pem"), Passwords::default()).unwrap();
    assert_eq!(sec1.identity.unwrap().key.format, KeyFormat::Sec1);
}

#[test]
fn an_empty_password_and_an_ec_key_from_keytool_are_usable() {
    use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};

    assert_eq!(KeyStore::read(fixture!("empty-password.p12"), Passwords::default()), Ok(plain()));
    let key = KeyStore::read(fixture!("keytool-ec.p12"), ENCRYPTED).unwrap().identity.unwrap().key;
    let random = ring::rand::SystemRandom::new();
    let loads = |key: &PrivateKey| {
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &key.der, &random).is_ok()
    };
    assert!(!loads(&key) && loads(&key.with_public_point()));
}

#[test]
fn rare_ciphers_passwords_and_lengths_are_read() {
    let passwords = Passwords { store: Some("gehéim🔑"), key: None };
    for store in [&fixture!("rc2-aes128-sha512.p12")[..], fixture!("des-aes192-sha384.p12")] {
        assert_eq!(KeyStore::read(store, passwords), Ok(plain()));
        let padded = [&[0x30, 0x84, 0, 0], store.strip_prefix(&[0x30, 0x82]).unwrap()].concat();
        assert_eq!(KeyStore::read(&padded, passwords), Ok(plain()));
    }
}

#[test]
fn trust_stores_contain_only_certificates() {
    let pem = KeyStore::read(fixture!("ca.pem"), Passwords::default()).unwrap();
    assert_eq!((pem.identity.is_none(), pem.certificates.len()), (true, 1));
    for store in [&fixture!("trust.p12")[..], fixture!("trust.jks")] {
        assert_eq!(KeyStore::read(store, ENCRYPTED).as_ref(), Ok(&pem));
    }
}

#[test]
fn wrong_password_missing_password_and_corruption_are_distinguished() {
    let wrong = Passwords { store: Some("falsch"), key: None };
    for store in STORES {
        assert_eq!(KeyStore::read(store, wrong), Err(StoreError::WrongPassword));
        assert_eq!(KeyStore::read(store, Passwords::default()), Err(StoreError::NoPassword));
    }
    assert_eq!(KeyStore::read(JKS, wrong), Err(StoreError::WrongPassword));
    assert_eq!(
        KeyStore::read(JKS, ENCRYPTED),
        Err(StoreError::WrongPassword),
        "the key has a separate password"
    );
    for bytes in [&b""[..], b"hello", &[0xff; 9]] {
        assert_eq!(KeyStore::read(bytes, ENCRYPTED), Err(StoreError::UnknownFormat));
    }
}

#[test]
fn a_truncated_jks_file_is_reported_as_corrupt() {
    for len in 4..JKS.len() {
        let result = KeyStore::read(&JKS[..len], ENCRYPTED);
        assert!(matches!(result, Err(StoreError::Corrupt(_))), "{len} bytes: {result:?}");
    }
}

#[test]
fn debug_output_hides_keys_and_passwords() {
    let text = format!("{:?}{:?}", plain().identity.unwrap().key, ENCRYPTED);
    assert_eq!(text, "PrivateKey([hidden])Passwords([hidden])");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn corrupt_input_does_not_panic(which in 0usize..5, at in any::<prop::sample::Index>(), byte: u8, cut: bool) {
        let store = [STORES[0], STORES[1], STORES[3], JKS, PLAIN][which];
        let mut bytes = store.to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if cut {
            bytes.truncate(at);
        }
        // Without the store password the integrity check is skipped, so the parser reaches the corrupt bytes.
        for passwords in [ENCRYPTED, Passwords { store: None, key: Some("geheim") }] {
            let _ = KeyStore::read(&bytes, passwords);
        }
    }
}
