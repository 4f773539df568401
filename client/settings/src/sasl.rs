//! Reads a client's SASL credentials from librdkafka's keys or from Java's JAAS config.

use std::collections::BTreeMap;

use ottla_authentication::SecurityProblem;
use ottla_config::Secret;
use ottla_config::value::split_list;
use ottla_platform::host::Host;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;

use crate::oauth::TokenSource;
use crate::values::{SettingsError, Values};

#[derive(Debug)]
pub(crate) enum Credentials {
    Fixed(Login),
    Fetched { tokens: Box<TokenSource>, extensions: Secret },
}

impl Credentials {
    pub(crate) fn new(settings: &dyn Values, host: Host) -> Result<Self, SettingsError> {
        let name = settings.get("sasl.mechanism").unwrap_or("GSSAPI");
        let mechanism = Mechanism::from_name(name).ok_or_else(|| {
            SettingsError::new(format!("sasl.mechanism={name} is not supported"))
                .fix("set sasl.mechanism=SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER")
        })?;
        let module = settings.get("sasl.jaas.config").map(LoginModule::parse).transpose();
        let module =
            module.map_err(|error| SettingsError::new(format!("sasl.jaas.config: {error}")))?;
        let jaas = module.map(|module| module.options).unwrap_or_default();
        let value = |key, option| {
            settings.get(key).map(str::to_owned).or_else(|| jaas.get(option).cloned())
        };
        match (mechanism, value("sasl.username", "username"), value("sasl.password", "password")) {
            (Mechanism::OAuthBearer, _, Some(token)) => {
                Ok(Self::Fixed(bearer(&token, &extensions(settings, &jaas))))
            }
            (Mechanism::OAuthBearer, ..) => Ok(Self::Fetched {
                tokens: Box::new(TokenSource::new(settings, &jaas, host)?),
                extensions: extensions(settings, &jaas),
            }),
            (_, Some(user), Some(secret)) => {
                let is_delegated =
                    jaas.get("tokenauth").is_some_and(|is| is.eq_ignore_ascii_case("true"));
                Ok(Self::Fixed(Login { mechanism, user, secret, is_delegated }))
            }
            _ => Err(SettingsError::new(format!("{name} needs sasl.username and sasl.password"))
                .fix(
                    "set them in the client file; commands also read OTTLA_SASL_USERNAME and \
                 OTTLA_SASL_PASSWORD",
                )),
        }
    }

    pub(crate) async fn login(&self) -> Result<Login, SecurityProblem> {
        match self {
            Self::Fixed(login) => Ok(login.clone()),
            Self::Fetched { tokens, extensions } => {
                Ok(bearer(tokens.current().await?.expose(), extensions))
            }
        }
    }
}

/// The SASL extensions (KIP-342), as they follow the token in the client's message.
fn extensions(settings: &dyn Values, jaas: &BTreeMap<String, String>) -> Secret {
    let mut pairs = settings.get("sasl.oauthbearer.extensions").map(split_list).unwrap_or_default();
    for (option, value) in jaas {
        pairs.extend(option.strip_prefix("extension_").map(|name| format!("{name}={value}")));
    }
    Secret::new(pairs.iter().flat_map(|pair| ["\x01", pair]).collect::<String>())
}

fn bearer(token: &str, extensions: &Secret) -> Login {
    let secret = [token, extensions.expose()].concat();
    Login { mechanism: Mechanism::OAuthBearer, user: String::new(), secret, is_delegated: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn extensions_of_both_dialects_follow_the_token() {
        let settings = vec![
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.password", "token"),
            ("sasl.oauthbearer.extensions", "a=1, b=2"),
            ("sasl.jaas.config", "x.Module required extension_c='3';"),
        ];
        let login = Credentials::new(&settings, Host::System).unwrap().login().await.unwrap();
        assert_eq!(login.secret, "token\x01a=1\x01b=2\x01c=3");
    }
}
