//! [`Claims`]: what the provider says about a user, in the ID token and at its userinfo endpoint.
//!
//! This module is pure. Invariants: the userinfo endpoint only adds what the ID token lacks, and only for the
//! token's own subject. An email address and its verification come from the same source.

use ottla_config::OidcConfig;
use ottla_security::sasl::Identity;
use ottla_security::sasl::oauth::{TokenError, read_identity};
use serde_json::{Map, Value};

const EMAIL: &str = "email";
const EMAIL_VERIFIED: &str = "email_verified";
/// With these, a provider says that it has left out the groups.
const OMISSION_MARKS: [&str; 2] = ["_claim_names", "hasgroups"];

/// A JSON object. It starts as the claims of a verified ID token.
#[derive(Debug)]
pub(super) struct Claims(pub(super) Value);

fn is_present(claims: &Value, pointer: &str) -> bool {
    claims.pointer(pointer).is_some_and(|value| !value.is_null())
}

fn pointer_to(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// The name of the claim in which a JSON pointer begins.
fn first_name(pointer: &str) -> String {
    pointer.split('/').nth(1).unwrap_or_default().replace("~1", "/").replace("~0", "~")
}

fn user_claim(config: &OidcConfig) -> &str {
    config.id_token.as_ref().map_or("sub", |claims| &claims.user)
}

fn groups_claim(config: &OidcConfig) -> Option<&str> {
    config.id_token.as_ref()?.groups.as_deref()
}

impl Claims {
    /// JSON pointers to the claims that the console needs and lacks.
    fn missing(&self, config: &OidcConfig) -> Vec<String> {
        let required = config.required_claims.iter().map(|(name, _)| name.as_str());
        let verified = (user_claim(config) == EMAIL).then_some(EMAIL_VERIFIED);
        let names = required.chain([user_claim(config)]).chain(verified);
        let pointers = names.map(pointer_to).chain(groups_claim(config).map(str::to_owned));
        pointers.filter(|pointer| !is_present(&self.0, pointer)).collect()
    }

    /// The name of a claim for which the userinfo endpoint has to be asked.
    pub(super) fn first_missing(&self, config: &OidcConfig) -> Option<String> {
        self.missing(config).first().map(|pointer| first_name(pointer))
    }

    /// Adds the missing claims from the body of a userinfo response.
    pub(super) fn with_userinfo(&self, config: &OidcConfig, body: &[u8]) -> Result<Self, String> {
        let info = serde_json::from_slice(body).ok().filter(Value::is_object);
        let info = info.ok_or("the provider's userinfo response is no JSON object")?;
        if info["sub"] != self.0["sub"] {
            return Err("the provider's userinfo response is for another user".to_owned());
        }
        let found = self.missing(config).into_iter().filter(|pointer| is_present(&info, pointer));
        let mut names = Vec::from_iter(found.map(|pointer| first_name(&pointer)));
        if names.iter().any(|name| name == EMAIL) {
            names.push(EMAIL_VERIFIED.to_owned());
        } else if !self.0[EMAIL].is_null() && info[EMAIL] != self.0[EMAIL] {
            names.retain(|name| name != EMAIL_VERIFIED);
        }
        if groups_claim(config).is_some_and(|pointer| !is_present(&self.0, pointer)) {
            let marks = OMISSION_MARKS.into_iter().filter(|mark| !info[*mark].is_null());
            names.extend(marks.filter(|mark| self.0[*mark].is_null()).map(str::to_owned));
        }
        let mut all = self.0.clone();
        for name in names {
            all[&name] = info[&name].clone();
        }
        Ok(Self(all))
    }

    /// Checks the required claims, and returns the user until the ID token expires.
    pub(super) fn identity(&self, config: &OidcConfig) -> Result<Identity, String> {
        let (claims, user, empty) = (&self.0, user_claim(config), Map::new());
        let invalid = |reason: &str| format!("the ID token is invalid: {reason}");
        let identity =
            read_identity(claims.as_object().unwrap_or(&empty), user, groups_claim(config));
        let identity = identity.map_err(|error| match error {
            TokenError::Subject => invalid(&format!(
                "it has no claim {user}, which may need a scope in ottla.console.oidc.scopes"
            )),
            error => invalid(&error.to_string()),
        })?;
        // At many providers, users can enter somebody else's address.
        if user == EMAIL && !has_value(&claims[EMAIL_VERIFIED], "true") {
            return Err(invalid("the provider has not verified its email address"));
        }
        if let Some(name) = unmet_claim(&config.required_claims, claims) {
            return Err(format!(
                "the user's claim {name} is not as in ottla.console.oidc.required.claims"
            ));
        }
        let expires_ms = claims["exp"].as_f64().map(|seconds| (seconds * 1_000.0) as i64);
        Ok(Identity { expires_ms, ..identity })
    }
}

/// The first required claim that has none of its allowed values.
fn unmet_claim<'a>(required: &'a [(String, String)], claims: &Value) -> Option<&'a str> {
    let is_met = |name: &str| {
        required.iter().any(|(other, value)| other == name && has_value(&claims[name], value))
    };
    required.iter().map(|(name, _)| name.as_str()).find(|name| !is_met(name))
}

fn has_value(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == wanted,
        Value::Array(items) => items.iter().any(|item| has_value(item, wanted)),
        Value::Null | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::IdTokenClaims;
    use serde_json::json;

    use super::*;

    /// The user and the groups, or the reason.
    fn sign_in(user: &str, token: Value, info: &Value) -> String {
        let groups = Some("/realm/roles".to_owned());
        let config = OidcConfig {
            issuer: String::new(),
            client_id: String::new(),
            client_secret: None,
            scopes: Vec::new(),
            parameters: Vec::new(),
            required_claims: Vec::new(),
            id_token: Some(IdTokenClaims { user: user.to_owned(), groups }),
        };
        let claims = Claims(token).with_userinfo(&config, info.to_string().as_bytes());
        let identity = claims.and_then(|claims| claims.identity(&config));
        identity.map_or_else(|reason| reason, |one| format!("{} in {:?}", one.user, one.groups))
    }

    #[test]
    fn userinfo_adds_only_what_the_token_lacks() {
        let (thin, info) = (json!({"sub": "1"}), json!({"sub": "1", "realm": {"roles": ["b"]}}));
        for (token, info, expected) in [
            (json!({"sub": "1", "realm": {}}), &info, r#"1 in {"b"}"#),
            (json!({"sub": "1", "realm": {"roles": []}}), &info, "1 in {}"),
            (json!({"sub": "2"}), &info, "for another user"),
            (thin.clone(), &json!([]), "no JSON object"),
            (thin, &json!({"sub": "1", "_claim_names": {"realm": "s"}}), "left out its groups"),
        ] {
            let found = sign_in("sub", token, info);
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn a_verification_counts_only_for_its_own_address() {
        let verified = json!({"sub": "1", "email": "a", "email_verified": true});
        let unverified = json!({"sub": "1", "email": "a"});
        for (token, info, expected) in [
            (json!({"sub": "1"}), &verified, "a in {}"),
            (unverified.clone(), &verified, "a in {}"),
            (json!({"sub": "1", "email": "b"}), &verified, "has not verified"),
            (json!({"sub": "1", "email_verified": true}), &unverified, "has not verified"),
        ] {
            let found = sign_in("email", token, info);
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn every_required_claim_needs_one_of_its_values() {
        let required = [("hd", "a"), ("hd", "b"), ("groups", "ops")];
        let required = required.map(|(name, value)| (name.to_owned(), value.to_owned()));
        for (claims, unmet) in [
            (json!({"hd": "b", "groups": ["dev", "ops"]}), None),
            (json!({"hd": "c", "groups": "ops"}), Some("hd")),
            (json!({"groups": "ops"}), Some("hd")),
            (json!({"hd": "a", "groups": ["a"]}), Some("groups")),
        ] {
            assert_eq!(unmet_claim(&required, &claims), unmet, "{claims}");
        }
    }
}
