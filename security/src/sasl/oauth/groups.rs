//! Reads a user's groups from the claims of a token.
//!
//! Invariant: the result has all groups, or the token is rejected. A dropped group would lose its denials.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::TokenError;

pub(super) const COUNT_MAX: usize = 2_048;
pub(super) const BYTES_MAX: usize = 64 << 10;

/// `pointer` is a JSON pointer (RFC 6901). A missing claim means no groups.
pub(super) fn read(
    claims: &Map<String, Value>,
    pointer: &str,
) -> Result<BTreeSet<String>, TokenError> {
    let mut path =
        pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"));
    let claim = path.next().unwrap_or_default();
    // These are the two ways in which Microsoft Entra says that the list was too long.
    if claims.get("_claim_names").is_some_and(|names| names.get(&claim).is_some())
        || (claim == "groups" && claims.get("hasgroups").is_some_and(|has| has != false))
    {
        return Err(TokenError::OmittedGroups);
    }
    let mut value = claims.get(&claim);
    for name in path {
        value = match (value, name.parse::<usize>()) {
            (None | Some(Value::Null), _) => None,
            (Some(Value::Object(fields)), _) => fields.get(&name),
            (Some(Value::Array(items)), Ok(index)) => items.get(index),
            _ => return Err(TokenError::MalformedGroups),
        };
    }
    let items = match value {
        None | Some(Value::Null) => &[][..],
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
    };
    let names: Option<BTreeSet<&str>> = items.iter().map(Value::as_str).collect();
    let names = names.ok_or(TokenError::MalformedGroups)?;
    if names.len() > COUNT_MAX || names.iter().map(|name| name.len()).sum::<usize>() > BYTES_MAX {
        return Err(TokenError::TooManyGroups);
    }
    Ok(names.into_iter().filter(|name| !name.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_gives_all_of_its_groups_or_is_rejected() {
        let many = Vec::from_iter((0..=COUNT_MAX).map(|n| n.to_string()));
        for (pointer, claims, expected) in [
            ("/groups", json!({"groups": ["b", "/eng/pay", "b"]}), Ok("/eng/pay|b")),
            ("/groups", json!({"groups": "a b"}), Ok("a b")),
            ("/groups", json!({}), Ok("")),
            ("/a/roles", json!({"a": {"roles": ["x"]}}), Ok("x")),
            ("/a/roles", json!({"a": {}}), Ok("")),
            ("/https:~1~1a~1g", json!({"https://a/g": ["x"]}), Ok("x")),
            ("/roles", json!({"roles": "x", "_claim_names": {"groups": "s"}}), Ok("x")),
            ("/a/roles", json!({"a": [{"roles": "x"}]}), Err(TokenError::MalformedGroups)),
            ("/groups", json!({"groups": ["a", 7]}), Err(TokenError::MalformedGroups)),
            ("/groups", json!({"groups": {"a": true}}), Err(TokenError::MalformedGroups)),
            ("/groups", json!({"groups": many}), Err(TokenError::TooManyGroups)),
            (
                "/groups",
                json!({"groups": "x".repeat(BYTES_MAX + 1)}),
                Err(TokenError::TooManyGroups),
            ),
            ("/groups", json!({"_claim_names": {"groups": "s"}}), Err(TokenError::OmittedGroups)),
            ("/groups", json!({"hasgroups": true}), Err(TokenError::OmittedGroups)),
        ] {
            let found =
                read(claims.as_object().unwrap(), pointer).map(|all| Vec::from_iter(all).join("|"));
            assert_eq!(found, expected.map(str::to_owned), "{pointer} in {claims}");
        }
    }
}
