//! Describes the account of a failed login, for the broker's log and the audit log.
//!
//! Invariants: the text is never sent to a client, because it reveals which users exist. A name without an
//! account is omitted, because it may be a password in the wrong field.

use ottla_security::sasl::scram::ScramHash;
use ottla_security::sasl::{LoginName, Mechanism};

use super::SaslServer;

/// Longer names are truncated.
const NAME_CHARS_MAX: usize = 64;

pub(super) fn describe(server: &SaslServer, mechanism: Mechanism, name: &LoginName) -> String {
    match name {
        LoginName::User(user) => describe_user(server, mechanism, user),
        LoginName::DelegationToken(hash, id) => match server.credentials.delegated(*hash, id) {
            Some(_) => format!("delegation token '{}'", printable(id)),
            None => "unknown delegation token".to_owned(),
        },
    }
}

fn has_account(server: &SaslServer, user: &str) -> bool {
    ScramHash::ALL.into_iter().any(|hash| server.credentials.scram(hash, user).is_some())
        || server.mechanisms.iter().any(|entry| entry.users.contains(user))
}

/// Describes a user without regard to a mechanism.
pub(crate) fn describe_account(server: &SaslServer, user: &str) -> String {
    if has_account(server, user) {
        format!("user '{}'", printable(user))
    } else {
        "unknown user".to_owned()
    }
}

fn describe_user(server: &SaslServer, mechanism: Mechanism, user: &str) -> String {
    let is_stored_for = |hash: ScramHash| server.credentials.scram(hash, user).is_some();
    let is_stored = matches!(mechanism, Mechanism::Scram(hash) if is_stored_for(hash));
    let is_in_jaas = server.find(mechanism).is_some_and(|entry| entry.users.contains(user));
    let note = match (is_stored, is_in_jaas) {
        (true, true) => ": a stored SCRAM credential overrides the password in sasl.jaas.config",
        (false, false) if has_account(server, user) => ": no password for this mechanism",
        _ => "",
    };
    describe_account(server, user) + note
}

/// Truncates a name that a client sent, and escapes its quotes and unprintable characters.
pub(crate) fn printable(name: &str) -> String {
    let mut chars = name.chars();
    let mut text: String =
        chars.by_ref().take(NAME_CHARS_MAX).flat_map(char::escape_debug).collect();
    if chars.next().is_some() {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_truncated_and_escaped() {
        assert_eq!(printable("zoë'\n\x1b\u{202e}"), r"zoë\'\n\u{1b}\u{202e}");
        let longest = "ë".repeat(NAME_CHARS_MAX);
        assert_eq!(printable(&longest), longest);
        assert_eq!(printable(&longest.repeat(2)), format!("{longest}…"));
    }
}
