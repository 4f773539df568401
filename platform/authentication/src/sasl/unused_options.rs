//! Names the options of a listener's JAAS config that have no effect, with the setting that replaces each.
//!
//! Invariant: no value is quoted, because most are passwords.

use ottla_security::jaas::LoginModule;
use ottla_security::sasl::Mechanism;

use super::failed_login::printable;

/// Options that change nothing on a Kafka broker either, and that many examples have.
const HARMLESS: [&str; 3] = ["debug", "serviceName", "tokenauth"];

/// The options of Java's `Krb5LoginModule`. They only say how Java finds the keytab, or obtains tickets.
const KERBEROS: [&str; 13] = [
    "clearPass",
    "doNotPrompt",
    "isInitiator",
    "keyTab",
    "principal",
    "refreshKrb5Config",
    "renewTGT",
    "storeKey",
    "storePass",
    "ticketCache",
    "useFirstPass",
    "useKeyTab",
    "useTicketCache",
];

/// Strimzi's options, and the settings with their meaning.
const REPLACEMENTS: [(&str, &str); 8] = [
    ("oauth.check.audience", "sasl.oauthbearer.expected.audience"),
    ("oauth.groups.claim", "ottla.oauth.groups.claim"),
    ("oauth.jwks.endpoint.uri", "sasl.oauthbearer.jwks.endpoint.url"),
    ("oauth.jwks.refresh.seconds", "sasl.oauthbearer.jwks.endpoint.refresh.ms"),
    ("oauth.ssl.truststore.certificates", "the option ssl.truststore.certificates"),
    ("oauth.ssl.truststore.location", "the option ssl.truststore.location"),
    ("oauth.username.claim", "sasl.oauthbearer.sub.claim.name"),
    ("oauth.valid.issuer.uri", "sasl.oauthbearer.expected.issuer"),
];

fn is_used(mechanism: Mechanism, option: &str) -> bool {
    let is_own_login = matches!(option, "username" | "password");
    match mechanism {
        Mechanism::Plain | Mechanism::Scram(_) => is_own_login || option.starts_with("user_"),
        Mechanism::OAuthBearer => {
            let part = option.strip_prefix("ssl.truststore.");
            is_own_login || matches!(part, Some("certificates" | "location" | "password" | "type"))
        }
        Mechanism::Gssapi => KERBEROS.contains(&option),
    }
}

/// The warning for the JAAS config in `key`, if it needs one.
pub(super) fn warning(mechanism: Mechanism, module: &LoginModule, key: &str) -> Option<String> {
    let options = module.options.keys().map(String::as_str);
    let unused = options.filter(|name| !HARMLESS.contains(name) && !is_used(mechanism, name));
    let describe = |name: &str| match REPLACEMENTS.iter().find(|(known, _)| *known == name) {
        Some((_, replacement)) => format!("{name} (use {replacement})"),
        None if name == "oauth.custom.claim.check" => {
            format!("{name} (tokens that fail it can log in, so restrict them with ACLs)")
        }
        None => printable(name),
    };
    let names = Vec::from_iter(unused.map(describe)).join(", ");
    (!names.is_empty()).then(|| format!("{key}: the JAAS options {names} have no effect"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_without_effect_is_named_without_its_value() {
        let warn = |mechanism, options: &str| {
            let module = LoginModule::parse(&format!("Module required {options};")).unwrap();
            warning(mechanism, &module, "KEY").unwrap_or_default()
        };
        let strimzi = r#"oauth.username.claim="geheim" ssl.truststore.type="PEM" other="geheim""#;
        assert_eq!(
            warn(Mechanism::OAuthBearer, strimzi),
            "KEY: the JAAS options oauth.username.claim (use sasl.oauthbearer.sub.claim.name), \
             other have no effect"
        );
        assert!(warn(Mechanism::Plain, r#"ldap_url="x" user_ann="x""#).contains("s ldap_url have"));
        assert_eq!(warn(Mechanism::Plain, r#"username="a" password="b" serviceName="c""#), "");
        assert_eq!(warn(Mechanism::Gssapi, r#"useKeyTab=true keyTab="a" principal="b""#), "");
    }
}
