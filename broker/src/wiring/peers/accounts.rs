//! What brokers have in common that were given no secret: the accounts that may do everything.
//!
//! Owns: finding them in the settings of the listeners for clients, so that a cluster whose clients need
//! passwords is closed for strangers without a setting more. Never: a password that goes to another broker.
//! Invariant: who gets in by such an account could do as much as a client.

use ottla_config::BrokerConfig;
use ottla_config::security::ListenerSecurity;
use ottla_security::acl::Authorizer;
use ottla_security::jaas::LoginModule;
use ottla_security::{Principal, cluster_secret};

/// Each costs a moment at the start, and an attempt where brokers have not the same ones. One is enough.
const ACCOUNTS_MAX: usize = 3;

/// The lines of a cluster's secret, one for each account: super users where there is an authorizer, everybody
/// where there is none. None where the settings have no passwords, or let everybody be a super user.
pub(super) fn lines(config: &BrokerConfig, authorizer: Option<&Authorizer>) -> Vec<String> {
    let may_everything =
        |user: &str| authorizer.is_none_or(|of| of.super_users.contains(&Principal::user(user)));
    if authorizer.is_some_and(|of| of.super_users.contains(&Principal::anonymous())) {
        return Vec::new();
    }
    let mut accounts: Vec<(String, String)> = Vec::new();
    for listener in config.listeners.of_brokers() {
        let Some(security) = config.security.listener(&listener.name) else { continue };
        for (user, password) in passwords(security) {
            if may_everything(&user) && accounts.iter().all(|(known, _)| *known != user) {
                accounts.push((user, password));
            }
        }
    }
    accounts.truncate(ACCOUNTS_MAX);
    accounts.iter().map(|(user, word)| cluster_secret::line_of_account(user, word)).collect()
}

/// The accounts of a listener's JAAS lines, by which Kafka's brokers know each other first.
fn passwords(security: &ListenerSecurity) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mechanisms = security.sasl.iter().flat_map(|sasl| &sasl.mechanisms);
    for line in mechanisms.filter_map(|of| of.jaas.as_ref()) {
        // One that cannot be read has ended the start already.
        let Ok(module) = LoginModule::parse(line.expose()) else { continue };
        let option = |name: &str| module.options.get(name).cloned();
        found.extend(option("username").zip(option("password")));
        found.extend(module.users().map(|(user, word)| (user.to_owned(), word.to_owned())));
    }
    // PLAIN refuses an empty password from a client, and anyone could derive the cluster secret from it.
    found.retain(|(_, password)| !password.is_empty());
    found
}

/// Whether clients have to say who they are, or cannot do everything.
pub(super) fn are_asked(config: &BrokerConfig) -> bool {
    let mut clients = config.listeners.of_brokers();
    let asks = |name: &str| config.security.listener(name).is_some_and(ListenerSecurity::asks_who);
    config.security.authorizer.is_some() || clients.any(|listener| asks(&listener.name))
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
    fn accounts_that_may_do_everything_are_what_brokers_have_in_common() {
        let config =
            config(&[(JAAS, "x.Y required user_admin=\"a\" user_ann=\"b\" user_zoe=\"c\";")]);
        assert!(are_asked(&config));
        let line = |user, password| cluster_secret::line_of_account(user, password);
        assert_eq!(lines(&config, None).len(), 3, "without an authorizer all are alike");
        let authorizer = |users| Authorizer {
            super_users: Principal::parse_all(users).unwrap().into_iter().collect(),
            allow_without_acl: false,
        };
        let admins = authorizer("User:admin;User:zoe;User:nobody");
        assert_eq!(lines(&config, Some(&admins)), [line("admin", "a"), line("zoe", "c")]);
        let open = authorizer("User:admin;User:ANONYMOUS");
        assert_eq!(lines(&config, Some(&open)), Vec::<String>::new(), "as in Kafka it is meant");
    }

    #[test]
    fn an_empty_password_does_not_authenticate_a_broker() {
        let config = config(&[(JAAS, "x.Y required user_admin=\"\" user_zoe=\"c\";")]);
        assert_eq!(lines(&config, None), [cluster_secret::line_of_account("zoe", "c")]);
    }

    #[test]
    fn the_account_of_brokers_comes_first() {
        let config = config(&[(
            JAAS,
            "x.Y required username=\"zoe\" password=\"c\" user_admin=\"a\" user_zoe=\"c\";",
        )]);
        let found = lines(&config, None);
        assert_eq!(found[0], cluster_secret::line_of_account("zoe", "c"));
        assert_eq!(found.len(), 2);
    }
}
