//! The contents of the files of `cert dev`: PEM, and configs for brokers, Java clients and librdkafka.
//!
//! The parent module decides which files to write, and writes them.

use std::path::Path;

use ottla_security::certificate::Certificate;
use ottla_security::stores::{KeyStore, Passwords};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::file;
use crate::record::base64;

/// The broker's listener address.
const ADDRESS: &str = "localhost:9093";
const PEM_LINE_LEN: usize = 64;

/// A key with its certificate.
pub(super) struct Identity {
    /// PKCS#8.
    pub(super) key: Vec<u8>,
    pub(super) der: Vec<u8>,
    pub(super) certificate: Certificate,
}

impl Identity {
    pub(super) fn new(key: &[u8], der: &[u8]) -> Result<Self, Failure> {
        let certificate = Certificate::parse(der).ok_or_else(|| {
            Failure::new("CERTIFICATE", "the certificate cannot be read", Exit::ItemFailed)
        })?;
        Ok(Self { key: key.to_vec(), der: der.to_vec(), certificate })
    }

    /// Reads a PEM file; `None` if the file does not exist.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, Failure> {
        let Some(text) = file::read(path)? else { return Ok(None) };
        let unusable = |reason: String| {
            let failure = Failure::usage(reason).with_target(path.display().to_string());
            failure.fix("move the file away and run this command again to create a new one")
        };
        let store = KeyStore::read(text.as_bytes(), Passwords::default());
        let store = store.map_err(|error| unusable(error.to_string()))?;
        let identity =
            store.identity.ok_or_else(|| unusable("the file has no private key".to_owned()))?;
        let der = identity.chain.first().map(Vec::as_slice).unwrap_or_default();
        Self::new(&identity.key.der, der).map(Some).map_err(|error| unusable(error.message))
    }

    pub(super) fn to_pem(&self) -> String {
        format!("{}{}", pem("PRIVATE KEY", &self.key), certificate_pem(&self.der))
    }
}

pub(super) fn certificate_pem(der: &[u8]) -> String {
    pem("CERTIFICATE", der)
}

fn pem(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    let body = base64::encode(der);
    let mut rest = body.as_str();
    while !rest.is_empty() {
        let (line, tail) = rest.split_at(rest.len().min(PEM_LINE_LEN));
        text.push_str(line);
        text.push('\n');
        rest = tail;
    }
    text + &format!("-----END {label}-----\n")
}

/// The parameters of the generated config files.
pub(super) struct ConfigFiles<'a> {
    pub(super) directory: &'a Path,
    pub(super) client: &'a str,
}

impl ConfigFiles<'_> {
    /// The name and contents of each config file.
    pub(super) fn render(&self) -> Result<[(String, String); 3], Failure> {
        // Reject characters that are special in a .properties file. Real paths do not contain them.
        let plain = |text: &&str| !text.contains(['\\', '\n', '\r']);
        let directory = self.directory.to_str().filter(plain).ok_or_else(|| {
            let message = "this path cannot be used in a properties file: choose another directory with \
                 --dir";
            Failure::usage(message).with_target(self.directory.display().to_string())
        })?;
        let client = self.client;
        Ok([
            ("broker.properties".to_owned(), broker_config(directory)),
            (format!("{client}.properties"), java_config(directory, client)),
            (format!("{client}.conf"), librdkafka_config(directory, client)),
        ])
    }
}

fn broker_config(directory: &str) -> String {
    format!(
        "# A broker for development: ottla dev --config {directory}/broker.properties
listeners=SSL://{ADDRESS}
security.inter.broker.protocol=SSL
ssl.keystore.type=PEM
ssl.keystore.location={directory}/broker.pem
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
# Clients authenticate with a certificate, whose CN is the user. `none` allows any client.
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/
"
    )
}

fn java_config(directory: &str, client: &str) -> String {
    format!(
        "# For Java's clients, and for ottla --command-config.
bootstrap.servers={ADDRESS}
security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.location={directory}/ca.pem
ssl.keystore.type=PEM
ssl.keystore.location={directory}/{client}.pem
"
    )
}

fn librdkafka_config(directory: &str, client: &str) -> String {
    format!(
        "# For librdkafka's clients, such as kcat -F.
bootstrap.servers={ADDRESS}
security.protocol=ssl
ssl.ca.location={directory}/ca.pem
ssl.certificate.location={directory}/{client}.pem
ssl.key.location={directory}/{client}.pem
"
    )
}
