//! Reads a client's SASL credentials from librdkafka's keys or from Java's JAAS config.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_authentication::kerberos::{KerberosClient, KerberosLogin, TicketSource};
use ottla_authentication::{ClientLogin, SecurityProblem};
use ottla_config::Secret;
use ottla_config::value::split_list;
use ottla_platform::host::Host;
use ottla_security::jaas::LoginModule;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;

use crate::msk_iam::{self, IamTokens};
use crate::oauth::{self, TokenSource};
use crate::strimzi;
use crate::values::{SettingsError, Values};

const CHOOSE_MECHANISM: &str =
    "set sasl.mechanism=SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER or GSSAPI";

#[derive(Debug)]
pub(crate) enum Credentials {
    Fixed(Login),
    Kerberos(Arc<KerberosClient>),
    Fetched { tokens: Box<TokenSource>, extensions: Secret },
    Iam(Box<IamTokens>),
}

impl Credentials {
    pub(crate) fn new(settings: &dyn Values, host: Host) -> Result<Self, SettingsError> {
        if msk_iam::is_selected(settings) {
            let jaas = login_module(settings)?.map(|module| module.options).unwrap_or_default();
            return Ok(Self::Iam(Box::new(IamTokens::new(settings, &jaas, host)?)));
        }
        let name = settings.get("sasl.mechanism").unwrap_or("GSSAPI");
        let mechanism = Mechanism::from_name(name).ok_or_else(|| {
            SettingsError::new(format!("sasl.mechanism={name} is not supported"))
                .fix(CHOOSE_MECHANISM)
        })?;
        let module = login_module(settings)?;
        if mechanism == Mechanism::Gssapi {
            let client = KerberosClient::new(kerberos_login(settings, module.as_ref())?, host);
            return Ok(Self::Kerberos(Arc::new(
                client.map_err(|error| SettingsError::new(error.to_string()))?,
            )));
        }
        let jaas = module.map(|module| module.options).unwrap_or_default();
        let value = |key, option| {
            settings.get(key).map(str::to_owned).or_else(|| jaas.get(option).cloned())
        };
        match (mechanism, value("sasl.username", "username"), value("sasl.password", "password")) {
            (Mechanism::OAuthBearer, _, token) => Self::oauth(settings, &jaas, token, host),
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

    /// Kafka's settings win over Strimzi's options.
    fn oauth(
        settings: &dyn Values,
        jaas: &BTreeMap<String, String>,
        mut token: Option<String>,
        host: Host,
    ) -> Result<Self, SettingsError> {
        let has_secret = settings.get(oauth::SECRET).is_some() || jaas.contains_key("clientSecret");
        if token.is_none() && !has_secret {
            token = strimzi::fixed_token(settings, jaas)?;
        }
        let jaas = strimzi::with_kafka_names(jaas.clone());
        let extensions = extensions(settings, &jaas);
        Ok(match token {
            Some(token) => Self::Fixed(bearer(&token, &extensions)),
            None => Self::Fetched {
                tokens: Box::new(TokenSource::new(settings, &jaas, host)?),
                extensions,
            },
        })
    }

    pub(crate) async fn login(&self) -> Result<ClientLogin, SecurityProblem> {
        match self {
            Self::Fixed(login) => Ok(login.clone().into()),
            Self::Kerberos(client) => Ok(ClientLogin::Kerberos(Arc::clone(client))),
            Self::Fetched { tokens, extensions } => {
                Ok(bearer(tokens.current().await?.expose(), extensions).into())
            }
            Self::Iam(tokens) => {
                Ok(bearer(tokens.token().await?.expose(), &Secret::default()).into())
            }
        }
    }
}

fn login_module(settings: &dyn Values) -> Result<Option<LoginModule>, SettingsError> {
    let credentials =
        ["sasl.password", "sasl.kerberos.keytab", "sasl.oauthbearer.token.endpoint.url"];
    let text = match settings.get("sasl.jaas.config") {
        None if credentials.iter().all(|key| settings.get(key).is_none()) => {
            settings.default_jaas_config().map_err(SettingsError::new)?
        }
        text => text.map(str::to_owned),
    };
    let module = text.as_deref().map(LoginModule::parse).transpose();
    module.map_err(|error| SettingsError::new(format!("sasl.jaas.config: {error}")))
}

fn kerberos_login(
    settings: &dyn Values,
    module: Option<&LoginModule>,
) -> Result<KerberosLogin, SettingsError> {
    let option = |name: &str| Some(module?.options.get(name)?.as_str());
    let service = settings.get("sasl.kerberos.service.name").or_else(|| option("serviceName"));
    let own_keytab = settings.get("sasl.kerberos.keytab");
    // GSSAPI is Kafka's default, but a client without any Kerberos setting has forgotten the mechanism.
    let is_intended = match module {
        Some(module) => module.simple_name() == "Krb5LoginModule",
        None => settings.get("sasl.mechanism").or(service).or(own_keytab).is_some(),
    };
    if !is_intended {
        return Err(SettingsError::new(
            "sasl.mechanism is GSSAPI or unset, but the other settings are not for Kerberos",
        )
        .fix(CHOOSE_MECHANISM));
    }
    let is = |name: &str| option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let keytab = own_keytab
        .or_else(|| option("keyTab").filter(|_| is("useKeyTab") || !is("useTicketCache")));
    // librdkafka uses its principal only with a keytab, and its files often have a placeholder.
    let principal = keytab
        .and_then(|_| settings.get("sasl.kerberos.principal"))
        .or_else(|| option("principal"));
    Ok(KerberosLogin {
        service: service.unwrap_or("kafka").to_owned(),
        principal: principal.map(str::to_owned),
        tickets: match keytab {
            Some(path) => {
                TicketSource::Keytab(path.strip_prefix("file:").unwrap_or(path).to_owned())
            }
            None => TicketSource::Cache(option("ticketCache").map(str::to_owned)),
        },
    })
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

    thread_local! {
        static FILE: std::cell::RefCell<String> = std::cell::RefCell::default();
    }

    fn read_as_file(line: &str) -> String {
        FILE.set(format!("KafkaClient {{ {line} }};"));
        let lookup = ottla_config::providers::Lookup {
            variable: |_| Some("-Djava.security.auth.login.config=/jaas.conf".to_owned()),
            read: |_| Ok(FILE.take().into_bytes()),
            ..Default::default()
        };
        ottla_config::loader::client_jaas_config(lookup).unwrap().unwrap()
    }

    #[test]
    fn every_jaas_option_that_java_takes_has_javas_value() {
        let shown = |line: &str| {
            let escape =
                |c: char| if c < ' ' { format!("%{:02x}", c as u8) } else { c.to_string() };
            let options = LoginModule::parse(line).unwrap().options.into_iter();
            let options = options.map(|(key, value)| {
                format!("{key}=<{}>", value.chars().map(escape).collect::<String>())
            });
            Vec::from_iter(options).join(" ")
        };
        for row in include_str!("jaas_answers.txt").lines().filter(|row| !row.starts_with('#')) {
            let [options, in_line, in_file] = Vec::from_iter(row.split('\t'))[..] else {
                panic!("{row}")
            };
            let line = format!("a.B required {};", options.replace('␤', "\n"));
            if in_line != "refused" {
                assert_eq!(shown(&line), in_line, "{options}");
            }
            if in_file != "refused" {
                assert_eq!(shown(&read_as_file(&line)), in_file, "{options} in a file");
            }
        }
        assert_eq!(shown("a.B required x=https://a//b;"), "x=<https://a//b>");
    }

    #[tokio::test]
    async fn extensions_of_both_dialects_follow_the_token() {
        let settings = vec![
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.password", "token"),
            ("sasl.oauthbearer.extensions", "a=1, b=2"),
            ("sasl.jaas.config", "x.Module required extension_c='3';"),
        ];
        let login = Credentials::new(&settings, Host::System).unwrap().login().await.unwrap();
        let ClientLogin::Secret(login) = login else { panic!("{login:?}") };
        assert_eq!(login.secret, "token\x01a=1\x01b=2\x01c=3");
    }
}
