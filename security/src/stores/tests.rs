//! Key store tests: one identity in every format that `openssl` and `keytool` write, wrong passwords, and
//! corrupt files.

use proptest::prelude::*;

use super::*;

const ENCRYPTED: Passwords<'_> = Passwords { store: Some("geheim"), key: None };
const PLAIN: &[u8] = include_bytes!("files/plain.pem");
const JKS: &[u8] = include_bytes!("files/java.jks");
const STORES: [&[u8]; 4] = [
    include_bytes!("files/openssl.p12"),
    include_bytes!("files/legacy.p12"),
    include_bytes!("files/java.p12"),
    include_bytes!("files/encrypted.pem"),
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
    let sec1 = KeyStore::read(include_bytes!("files/sec1.pem"), Passwords::default()).unwrap();
    assert_eq!(sec1.identity.unwrap().key.format, KeyFormat::Sec1);
}

#[test]
fn trust_stores_contain_only_certificates() {
    let pem = KeyStore::read(include_bytes!("files/ca.pem"), Passwords::default()).unwrap();
    assert_eq!((pem.identity.is_none(), pem.certificates.len()), (true, 1));
    for store in [&include_bytes!("files/trust.p12")[..], include_bytes!("files/trust.jks")] {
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
