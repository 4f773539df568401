//! [`Principal`], the identity of a connection, and its text form. It does not record how the client
//! authenticated.

use std::collections::BTreeSet;
use std::fmt;

/// The principal type of users. Wildcard ACLs use it too.
pub const USER: &str = "User";
/// The principal type of the groups in an OAuth token.
pub const GROUP: &str = "Group";

/// A type and a name, written `User:ann`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    pub kind: String,
    pub name: String,
    /// They are part of the value, so that no copy or cache key loses a group's deny ACLs.
    pub groups: BTreeSet<String>,
}

impl Principal {
    #[must_use]
    pub fn user(name: impl Into<String>) -> Self {
        Self::new(USER, name)
    }

    #[must_use]
    pub fn new(kind: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind: kind.into(), name: name.into(), groups: BTreeSet::new() }
    }

    #[must_use]
    pub fn with_groups(self, groups: impl IntoIterator<Item = String>) -> Self {
        Self { groups: groups.into_iter().collect(), ..self }
    }

    /// For comparison with a stored principal, such as a delegation token's owner.
    #[must_use]
    pub fn without_groups(&self) -> Self {
        Self::new(&self.kind, &self.name)
    }

    /// The principal of connections that need no authentication.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Parses `User:ann`. Returns `None` if the type or the name is missing.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.trim().split_once(':')?;
        let is_valid = !kind.is_empty() && !name.is_empty();
        is_valid.then(|| Self::new(kind, name))
    }

    /// Parses `super.users`. The separator is a semicolon, because distinguished names contain commas.
    ///
    /// # Errors
    /// The first entry that is not a principal.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, String> {
        let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| Self::parse(part).ok_or_else(|| part.to_owned())).collect()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_are_separated_by_semicolons() {
        let all = Principal::parse_all("User:CN=a,O=b; User:bob;").unwrap();
        assert_eq!(all, [Principal::user("CN=a,O=b"), Principal::user("bob")]);
        assert_eq!(Principal::parse_all("User:a;bob"), Err("bob".to_owned()));
        assert_eq!(Principal::parse("User:"), None);
    }
}
