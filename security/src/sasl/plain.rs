//! SASL/PLAIN (RFC 4616): a user name and password in clear text.
//!
//! Verifies the mechanism's single message and returns Kafka's errors. It does not store passwords.

use super::{CredentialStore, Identity, LoginName, SaslError, Step};

pub(super) fn verify(message: &[u8], accounts: &dyn CredentialStore) -> Result<Step, SaslError> {
    let text = std::str::from_utf8(message)
        .map_err(|_| SaslError::Malformed("the PLAIN message is not UTF-8"))?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [authorization, user, password] = parts[..] else {
        return Err(SaslError::Malformed(
            "Invalid SASL/PLAIN response: expected an authorization id, a username and a password",
        ));
    };
    if user.is_empty() {
        return Err(SaslError::Malformed("username not specified"));
    }
    if password.is_empty() {
        return Err(SaslError::Malformed("password not specified"));
    }
    if !accounts.verify_password(user, password) {
        return Err(SaslError::Credentials);
    }
    if !authorization.is_empty() && authorization != user {
        return Err(SaslError::AuthorizationId);
    }
    Ok(Step::Done(Vec::new(), Identity::without_expiry(user)))
}

pub(super) fn login_name(message: &str) -> Option<LoginName> {
    let (_authorization, rest) = message.split_once('\0')?;
    let (user, _password) = rest.split_once('\0')?;
    Some(LoginName::User(user.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::super::testing::MockCredentials;
    use super::*;

    #[test]
    fn verifies_the_user_name_and_password() {
        let accounts =
            MockCredentials { passwords: vec![("ann", "geheim")], ..MockCredentials::default() };
        let authenticate = |text: &str| verify(text.as_bytes(), &accounts);
        let ann = Ok(Step::Done(Vec::new(), Identity::without_expiry("ann")));
        assert_eq!(authenticate("\0ann\0geheim"), ann);
        assert_eq!(authenticate("ann\0ann\0geheim"), ann);
        assert_eq!(authenticate("bob\0ann\0geheim"), Err(SaslError::AuthorizationId));
        assert_eq!(authenticate("\0ann\0geheimer"), Err(SaslError::Credentials));
        assert_eq!(authenticate("\0bob\0geheim"), Err(SaslError::Credentials));
        for wrong in ["", "ann", "\0ann", "\0\0geheim", "\0ann\0", "\0ann\0geheim\0"] {
            assert!(matches!(authenticate(wrong), Err(SaslError::Malformed(_))), "{wrong:?}");
        }
    }
}
