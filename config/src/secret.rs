//! Redacts sensitive config values.
//!
//! Provides [`Secret`] and the debug formatting of config maps. It does not encrypt anything.
//!
//! Invariant: no `Debug` or `Display` output of this module contains a sensitive value.

use std::fmt;

use crate::catalog;
use crate::value::Values;

/// The text that replaces a secret.
const HIDDEN: &str = "[hidden]";

/// A password, a key, or a string that contains one.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The plain text, for code that verifies or uses the secret.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// Formats broker config values for debug output, with sensitive values redacted.
pub struct RedactedValues<'a>(pub &'a Values);

impl fmt::Debug for RedactedValues<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (name, text) in self.0 {
            let text = if is_sensitive(name) { HIDDEN.to_owned() } else { redacted(name, text) };
            map.entry(name, &text);
        }
        map.finish()
    }
}

/// Whether the value of a broker key or per-listener override must be hidden. Unknown names count as
/// sensitive, because the value may be a plugin's password.
#[must_use]
pub fn is_sensitive(name: &str) -> bool {
    catalog::broker_key(name).is_none_or(|key| key.kind.is_sensitive())
}

/// The value of a key that is not sensitive, without the credentials that a URL or a parameter may contain.
#[must_use]
pub fn redacted(name: &str, text: &str) -> String {
    match name {
        "ottla.remote.store" | "ottla.iceberg.store" => redacted_store(text),
        "ottla.console.oidc.parameters" => {
            text.split(',').map(redacted_parameter).collect::<Vec<_>>().join(",")
        }
        _ if name.ends_with(".url") || name.ends_with(".uri") => redacted_url(text),
        _ if text.contains("://") => redacted_query(text),
        _ => text.to_owned(),
    }
}

/// Startup rejects a store's address with credentials, but only if the store is used.
fn redacted_store(address: &str) -> String {
    const PUBLIC: [&str; 4] = ["account", "endpoint", "region", "role"];
    let is_connection_string = address.split("://").next().is_some_and(|start| start.contains('='));
    if is_connection_string || has_user_info(address) {
        return HIDDEN.to_owned();
    }
    let Some((location, options)) = address.split_once('?') else { return address.to_owned() };
    let hide = |option: &str| match option.split_once('=') {
        Some((name, value)) if PUBLIC.contains(&name) => {
            format!("{name}={}", redacted_query(value))
        }
        Some((name, _)) => format!("{name}={HIDDEN}"),
        None if option.is_empty() => String::new(),
        None => HIDDEN.to_owned(),
    };
    format!("{location}?{}", options.split('&').map(hide).collect::<Vec<_>>().join("&"))
}

/// Providers define their own parameters, so only the values of well-known ones are shown.
fn redacted_parameter(parameter: &str) -> String {
    const PUBLIC: [&str; 5] = ["acr_values", "audience", "max_age", "prompt", "resource"];
    match parameter.split_once('=') {
        Some((name, value)) if PUBLIC.contains(&name.trim()) => {
            format!("{name}={}", redacted_url(value))
        }
        Some((name, _)) => format!("{name}={HIDDEN}"),
        None if parameter.trim().is_empty() => parameter.to_owned(),
        // It may be the rest of a value that contains a comma.
        None => HIDDEN.to_owned(),
    }
}

/// Whether a store's address, or an endpoint, has a `USER:PASSWORD@` before a host. A secret key may contain
/// `/`, so every `@` in an endpoint counts.
#[must_use]
pub fn has_user_info(address: &str) -> bool {
    let (location, options) = address.split_once('?').unwrap_or((address, ""));
    let (scheme, rest) = location.split_once("://").unwrap_or(("", location));
    let in_location = match (scheme, rest.split_once('@')) {
        (_, None) | ("file", _) => false,
        ("http" | "https", _) => true,
        // A prefix may contain `@`, but no bucket contains `:`.
        (_, Some((before, _))) => {
            before.split_once('/').is_none_or(|(bucket, _)| bucket.contains(':'))
        }
    };
    in_location || options.contains('@')
}

/// Hides the user information of a URL, and the query parameters that look like credentials.
#[must_use]
pub fn redacted_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| *scheme != "file") else {
        return url.to_owned();
    };
    // Up to the last `@`: people paste passwords without escaping `/`, `?` or `@`.
    let rest = rest
        .rsplit_once('@')
        .map_or_else(|| rest.to_owned(), |(_, host)| format!("{HIDDEN}@{host}"));
    redacted_query(&format!("{scheme}://{rest}"))
}

fn redacted_query(url: &str) -> String {
    const CREDENTIALS: [&str; 7] = ["auth", "code", "key", "pass", "secret", "sig", "token"];
    let Some((address, query)) = url.split_once('?') else { return url.to_owned() };
    let hide = |parameter: &str| match parameter.split_once('=') {
        Some((name, _)) if CREDENTIALS.iter().any(|word| name.to_lowercase().contains(word)) => {
            format!("{name}={HIDDEN}")
        }
        _ => parameter.to_owned(),
    };
    format!("{address}?{}", query.split('&').map(hide).collect::<Vec<_>>().join("&"))
}

/// The part of a malformed `KEY=VALUE` argument that an error may repeat: the rest may be a password.
#[must_use]
pub fn key_part(argument: &str) -> String {
    let is_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    match argument.find(|c| !is_key(c)) {
        Some(end) => format!("{}…", &argument[..end]),
        None => argument.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerConfig, ConfigLayers};

    #[test]
    fn debug_output_contains_no_secret() {
        let set = [
            ("num.partitions", "7"),
            ("ssl.key.password", "geheim"),
            ("listener.name.a.plain.sasl.jaas.config", "x required password=\"geheim\";"),
            ("rsm.config.password", "geheim"),
            ("ottla.console.oidc.issuer.url", "https://id.example"),
            ("ottla.console.oidc.client.id", "console"),
            ("ottla.console.oidc.parameters", "hint=geheim"),
        ];
        let values: Values = set.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        let layers = ConfigLayers::from_static(values);
        let broker = BrokerConfig::from_layers(&layers).unwrap();
        let secret = Secret::new("geheim");
        for text in [format!("{layers:?}"), format!("{broker:?}"), format!("{secret:?}")] {
            assert!(!text.contains("geheim"), "{text}");
        }
        assert!(format!("{layers:?}").contains("\"num.partitions\": \"7\""));
    }

    #[test]
    fn only_well_known_sign_on_parameters_show_their_values() {
        for (text, shown) in [
            ("", ""),
            ("audience=kafka, prompt=login", "audience=kafka, prompt=login"),
            ("audience=kafka,client_secret=geheim", "audience=kafka,client_secret=[hidden]"),
            ("hint=ge,heim", "hint=[hidden],[hidden]"),
            ("resource=https://a:geheim@host", "resource=https://[hidden]@host"),
        ] {
            assert_eq!(redacted("ottla.console.oidc.parameters", text), shown);
            assert_eq!(redacted("ottla.console.oidc.parameters", shown), shown);
        }
    }

    #[test]
    fn a_store_address_is_hidden_only_if_it_has_a_password() {
        for address in ["s3://key:geheim@b", "s3://b?endpoint=http://key:geheim@host"] {
            assert_eq!(redacted("ottla.remote.store", address), HIDDEN);
        }
        let plain = "s3://b/team@site?region=eu-west-1";
        assert_eq!(redacted("ottla.remote.store", plain), plain);
    }

    #[test]
    fn a_signature_in_a_url_is_hidden_in_every_key() {
        for (text, shown) in [
            ("az://c?account=a&sv=1&sig=geheim", "az://c?account=a&sv=[hidden]&sig=[hidden]"),
            ("az://c?endpoint=https://h/?sig=geheim", "az://c?endpoint=https://h/?sig=[hidden]"),
            ("s3://b?geheim", "s3://b?[hidden]"),
            ("AccountName=a;AccountKey=geheim;BlobEndpoint=https://h", HIDDEN),
        ] {
            for key in ["ottla.remote.store", "ottla.iceberg.store"] {
                assert_eq!(redacted(key, text), shown);
                assert_eq!(redacted(key, shown), shown);
            }
        }
        let other = redacted("ottla.iceberg.rest.warehouse", "abfss://c@a/x?sig=geheim");
        assert_eq!(other, "abfss://c@a/x?sig=[hidden]");
    }
}
