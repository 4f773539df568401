//! Derives peer credentials from accounts with all permissions, for brokers without a cluster secret.
//!
//! The accounts come from the client listeners' settings, so a cluster whose clients need passwords rejects
//! unauthenticated peers without extra config. No password is sent to another broker.
//! Invariant: authenticating as a peer gives an account no permission that it lacks as a client.

use ottla_config::BrokerConfig;
use ottla_config::security::ListenerSecurity;
use ottla_security::acl::Authorizer;
use ottla_security::jaas::LoginModule;
use ottla_security::{Principal, cluster_secret};

/// Each account costs some startup time, and a failed attempt if the peer lacks it. One shared account is
/// enough.
const ACCOUNTS_MAX: usize = 3;

/// One cluster secret line per account: for super users if there is an authorizer, otherwise for all users.
/// Empty if the settings have no passwords or make anonymous clients super users.
pub(super) fn secret_lines(config: &BrokerConfig, authorizer: Option<&Authorizer>) -> Vec<String> {
    let is_unrestricted = |user: &str| {
        authorizer.is_none_or(|config| config.super_users.contains(&Principal::user(user)))
    };
    if authorizer.is_some_and(|config| config.super_users.contains(&Principal::anonymous())) {
        return Vec::new();
    }
    let mut accounts: Vec<(String, String)> = Vec::new();
    for listener in config.listeners.broker_listeners() {
        let Some(security) = config.security.listener(&listener.name) else { continue };
        for (user, password) in passwords(security) {
            if is_unrestricted(&user) && accounts.iter().all(|(known, _)| *known != user) {
                accounts.push((user, password));
            }
        }
    }
    accounts.truncate(ACCOUNTS_MAX);
    accounts.iter().map(|(user, word)| cluster_secret::line_for_account(user, word)).collect()
}

/// The accounts in a listener's JAAS configs. The one that Kafka uses between brokers comes first.
fn passwords(security: &ListenerSecurity) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mechanisms = security.sasl.iter().flat_map(|sasl| &sasl.mechanisms);
    for line in mechanisms.filter_map(|mechanism| mechanism.jaas.as_ref()) {
        // An invalid JAAS config has already failed the startup.
        let Ok(module) = LoginModule::parse(line.expose()) else { continue };
        let option = |name: &str| module.options.get(name).cloned();
        found.extend(option("username").zip(option("password")));
        found.extend(module.users().map(|(user, word)| (user.to_owned(), word.to_owned())));
    }
    // PLAIN rejects an empty password from a client, and anyone could derive the cluster secret from it.
    found.retain(|(_, password)| !password.is_empty());
    found
}

/// Whether clients must authenticate or are subject to an authorizer.
pub(super) fn clients_are_restricted(config: &BrokerConfig) -> bool {
    let mut clients = config.listeners.broker_listeners();
    let authenticates =
        |name: &str| config.security.listener(name).is_some_and(ListenerSecurity::requires_auth);
    config.security.authorizer.is_some() || clients.any(|listener| authenticates(&listener.name))
}

#[cfg(test)]
mod tests {
    use ottla_config::ConfigLayers;
    use ottla_config::layers::Values;

    use super::*;

    fn config(lines: &[(&str, &str)]) -> BrokerConfig {
        let own = [
            ("listeners", "SASL_PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("security.inter.broker.protocol", "SASL_PLAINTEXT"),
            ("controller.listener.names", "CONTROLLER"),
            ("sasl.enabled.mechanisms", "PLAIN"),
        ];
        let all = own.iter().chain(lines);
        let values: Values = all.map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        BrokerConfig::from_layers(&ConfigLayers::from_static(values)).unwrap()
    }

    const JAAS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";

    #[test]
    fn brokers_share_the_accounts_with_all_permissions() {
        let config =
            config(&[(JAAS, "x.Y required user_admin=\"a\" user_ann=\"b\" user_zoe=\"c\";")]);
        assert!(clients_are_restricted(&config));
        let line = |user, password| cluster_secret::line_for_account(user, password);
        assert_eq!(secret_lines(&config, None).len(), 3, "no authorizer: all accounts count");
        let authorizer = |users| Authorizer {
            super_users: Principal::parse_all(users).unwrap().into_iter().collect(),
            allow_without_acl: false,
        };
        let admins = authorizer("User:admin;User:zoe;User:nobody");
        assert_eq!(secret_lines(&config, Some(&admins)), [line("admin", "a"), line("zoe", "c")]);
        let open = authorizer("User:admin;User:ANONYMOUS");
        assert_eq!(
            secret_lines(&config, Some(&open)),
            Vec::<String>::new(),
            "an anonymous super user needs no secret, as in Kafka"
        );
    }

    #[test]
    fn an_empty_password_does_not_authenticate_a_broker() {
        let config = config(&[(JAAS, "x.Y required user_admin=\"\" user_zoe=\"c\";")]);
        assert_eq!(secret_lines(&config, None), [cluster_secret::line_for_account("zoe", "c")]);
    }

    #[test]
    fn the_account_of_brokers_comes_first() {
        let config = config(&[(
            JAAS,
            "x.Y required username=\"zoe\" password=\"c\" user_admin=\"a\" user_zoe=\"c\";",
        )]);
        let found = secret_lines(&config, None);
        assert_eq!(found[0], cluster_secret::line_for_account("zoe", "c"));
        assert_eq!(found.len(), 2);
    }
}
