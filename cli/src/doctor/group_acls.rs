//! Warns of `Group:` ACLs on a cluster whose clients have no groups: a deny ACL then protects nothing.

use ottla_client::configs::ConfigEntry;
use ottla_client::{Client, acls};
use ottla_security::acl::{misspelled_group_warning, unmatched_groups_warning};

use super::{Outcome, Step, StepTimer};

/// `broker` has the configs of one Ottla broker.
pub(super) async fn check(client: &Client, broker: &[ConfigEntry]) -> Option<Step> {
    let authorizer = broker.iter().find(|entry| entry.name == "authorizer.class.name")?;
    authorizer.value.as_ref().filter(|class| !class.is_empty())?;
    let timer = StepTimer::start("settings", "ACLs");
    match acls::describe(client, &acls::ALL).await {
        Ok((all, settings)) => {
            let principals = || all.iter().map(|acl| &*acl.principal);
            let has_groups = settings.is_some_and(|settings| settings.has_groups);
            let unmatched = unmatched_groups_warning(principals()).filter(|_| !has_groups);
            let warning = unmatched.or_else(|| misspelled_group_warning(principals()))?;
            Some(timer.finish(Outcome::Warning, warning))
        }
        Err(error) => Some(timer.not_checked(error)),
    }
}
