//! The `oauth.*` JAAS options of Strimzi's OAuth library, in the terms of Kafka's own login.
//!
//! Invariants: an option is used or named. A grant that is not supported is an error, because the client
//! credentials beside it would log in as another principal.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_security::jaas::LoginModule;

use crate::values::{SettingsError, Values};

type JaasOptions = BTreeMap<String, String>;

/// Kafka has no JAAS option with the meaning of these.
pub const ENDPOINT: &str = "oauth.token.endpoint.uri";
pub(crate) const AUDIENCE: &str = "oauth.audience";
pub const TOKEN: &str = "oauth.access.token";
pub const TOKEN_FILE: &str = "oauth.access.token.location";
const GRANT_TYPE: &str = "oauth.client.credentials.grant.type";

const OTHER_GRANTS: [&str; 3] =
    ["oauth.refresh.token", "oauth.password.grant.", "oauth.client.assertion"];

/// The name that Kafka's login has for one of Strimzi's options.
fn kafka_name(option: &str) -> Option<String> {
    match option.strip_prefix("oauth.")? {
        "client.id" => Some("clientId".to_owned()),
        "client.secret" => Some("clientSecret".to_owned()),
        name @ ("scope" | "ssl.endpoint.identification.algorithm") => Some(name.to_owned()),
        name if name.starts_with("ssl.truststore.") => Some(name.to_owned()),
        name => name.strip_prefix("sasl.extension.").map(|name| format!("extension_{name}")),
    }
}

/// Adds Kafka's option for each of Strimzi's, unless the line has both.
pub fn with_kafka_names(mut options: JaasOptions) -> JaasOptions {
    for (option, value) in options.clone() {
        if let Some(name) = kafka_name(&option) {
            options.entry(name).or_insert(value);
        }
    }
    options
}

/// The token that the options give, or `None` if they ask for the client credentials grant.
pub(crate) fn fixed_token(
    settings: &dyn Values,
    options: &JaasOptions,
) -> Result<Option<String>, SettingsError> {
    if let Some(path) = options.get(TOKEN_FILE) {
        let text = settings.read_text(Path::new(path));
        let text = text.map_err(|cause| SettingsError::new(format!("{TOKEN_FILE}: {cause}")))?;
        return Ok(Some(text.trim().to_owned()));
    }
    if let Some(token) = options.get(TOKEN) {
        return Ok(Some(token.clone()));
    }
    let is_other = |(option, value): &(&String, &String)| {
        is_other_grant(option) || (*option == GRANT_TYPE && *value != "client_credentials")
    };
    options.iter().find(is_other).map_or(Ok(None), |(option, _)| {
        Err(SettingsError::new(format!("the JAAS option {option} is not supported")).fix(
            "use only oauth.client.id and oauth.client.secret, or pass a token in sasl.password",
        ))
    })
}

fn is_other_grant(option: &str) -> bool {
    OTHER_GRANTS.iter().any(|prefix| option.starts_with(prefix))
}

/// Names the options in `sasl.jaas.config` that have no effect.
pub fn warning(settings: &dyn Values) -> Option<String> {
    let module = LoginModule::parse(settings.get("sasl.jaas.config")?).ok()?;
    let is_unused = |option: &&str| {
        option.starts_with("oauth.")
            && kafka_name(option).is_none()
            && !is_other_grant(option)
            && ![ENDPOINT, AUDIENCE, TOKEN, TOKEN_FILE, GRANT_TYPE].contains(option)
    };
    let unused = Vec::from_iter(module.options.keys().map(String::as_str).filter(is_unused));
    (!unused.is_empty())
        .then(|| format!("these JAAS options have no effect: {}", unused.join(", ")))
}
