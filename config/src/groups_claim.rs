//! The claim of a token that lists its user's groups. Listeners and the console share it.

use crate::error::ConfigError;
use crate::typed::TypedValues;

/// The key that enables group principals.
pub const GROUPS_CLAIM: &str = "ottla.oauth.groups.claim";

pub(crate) fn groups_claim(typed: TypedValues<'_>) -> Result<Option<String>, ConfigError> {
    let pointer = typed.text(GROUPS_CLAIM)?;
    let is_name = |name: &str| {
        !name.is_empty() && name.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']))
    };
    match pointer.strip_prefix('/') {
        _ if pointer.is_empty() => Ok(None),
        Some(names) if names.split('/').all(is_name) => Ok(Some(pointer)),
        _ => {
            let reason = "write a JSON pointer such as /groups or /realm_access/roles, with ~1 for a \
                          slash in a claim's name";
            Err(ConfigError::invalid(GROUPS_CLAIM, pointer, reason))
        }
    }
}
