//! SASL/OAUTHBEARER (RFC 7628, KIP-768): authentication with a signed JWT.
//!
//! Parses the messages and the signing keys (a JWKS), and validates tokens. It does not fetch keys.
//! `jsonwebtoken` reads keys and verifies signatures. The claims are checked here, because it reads the
//! system clock for that, and refuses `"aud": ["kafka", 7]`.
//! Invariants: a token needs a signature by a known key with a supported algorithm, `exp`, `iat`, and the
//! expected audience and issuer. A token for another audience passes only if that is explicitly allowed.
//! Without rules, every token is rejected.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::crypto::rust_crypto::DEFAULT_PROVIDER;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{CredentialStore, Identity, SaslError, Step};

mod groups;

/// The empty message with which a client acknowledges an error.
const ERROR_ACK: &[u8] = b"\x01";
/// 2048 bits, as RFC 7518 requires. The library would accept 1024.
const RSA_BYTES_MIN: usize = 256;

/// The rules for validating a token.
#[derive(Clone, Debug, Default)]
pub struct TokenRules {
    pub keys: Keys,
    /// `aud` must contain one of these. If the list is empty, a token with an audience is rejected as meant
    /// for another service (RFC 7519, 4.1.3).
    pub audiences: Vec<String>,
    /// Disables the audience check.
    pub any_audience: bool,
    /// A token for this audience is rejected even then, unless it also names an expected one.
    pub excluded_audience: Option<String>,
    pub issuer: Option<String>,
    /// The claim that contains the user name.
    pub subject_claim: String,
    /// A JSON pointer to the user's groups.
    pub groups_claim: Option<String>,
    /// The allowed clock skew.
    pub skew_ms: i64,
}

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("it is not a signed JWT")]
    Malformed,
    #[error("its algorithm is not supported")]
    Algorithm,
    #[error("no known key has signed it")]
    Signature,
    #[error("it has no valid `exp` claim")]
    NoExpiry,
    #[error("it has no valid `iat` claim")]
    NoIssueTime,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    NotYetValid,
    #[error("it is for another audience")]
    Audience,
    #[error(
        "it is for an audience, and this broker expects none: set sasl.oauthbearer.expected.audience on the \
         broker"
    )]
    NoAudience,
    #[error("it is from another issuer")]
    Issuer,
    #[error("its subject claim is missing or empty")]
    Subject,
    #[error("its groups claim is neither a name nor a list of names")]
    MalformedGroups,
    #[error(
        "it has more than {} groups, or {} bytes of their names",
        groups::COUNT_MAX,
        groups::BYTES_MAX
    )]
    TooManyGroups,
    #[error("the issuer has left out its groups: let it send only the groups of this application")]
    OmittedGroups,
}

/// The public keys of a JWKS (RFC 7517).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keys(Vec<Jwk>);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|key| &key.common.key_id)).finish()
    }
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Map<String, Value>>,
}

impl Keys {
    /// Parses a JWKS. Skips keys of unsupported types and keys that are not for signatures.
    ///
    /// # Errors
    /// The text is not a JWKS, or has no usable key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let set: Jwks = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let keys = set.keys.into_iter().filter_map(|mut key| {
            // Some providers publish other fields with the wrong type, which the library refuses.
            key.retain(|name, _| {
                ["kty", "kid", "use", "n", "e", "crv", "x", "y"].contains(&&**name)
            });
            serde_json::from_value(key.into()).ok()
        });
        let keys: Vec<Jwk> = keys.filter(|key| verifying_key(key).is_some()).collect();
        if keys.is_empty() {
            return Err("it has no RSA or EC key for signatures".to_owned());
        }
        Ok(Self(keys))
    }

    /// Whether the set has the key named by the token in a client's first message. Also true if the token
    /// names no key.
    #[must_use]
    pub fn has_key_for(&self, message: &[u8]) -> bool {
        let token = parse_first_message(message).and_then(|(_, token)| token.split_once('.'));
        match token.map(|(header, _)| decode::<Header>(header)) {
            Some(Ok(Header { kid: named @ Some(_), .. })) => {
                self.0.iter().any(|key| key.common.key_id == named)
            }
            _ => true,
        }
    }
}

/// HMAC is excluded, because anyone who can read the key set could sign with it.
fn is_supported(family: AlgorithmFamily) -> bool {
    matches!(family, AlgorithmFamily::Rsa | AlgorithmFamily::Ec)
}

fn verifying_key(jwk: &Jwk) -> Option<DecodingKey> {
    let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    DecodingKey::from_jwk(jwk).ok().filter(|key| signs && is_supported(key.family()))
}

fn is_weak(key: &DecodingKey) -> bool {
    let DecodingKeyKind::RsaModulusExponent { n, .. } = key.kind() else { return false };
    n.iter().skip_while(|byte| **byte == 0).count() < RSA_BYTES_MIN
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Critical extensions. None is supported, so a token that has any is rejected.
    crit: Option<Value>,
}

impl TokenRules {
    /// Validates a token and returns its user and expiry.
    ///
    /// # Errors
    /// The first rule that the token breaks.
    pub fn verify(&self, token: &str, now_ms: i64) -> Result<Identity, TokenError> {
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let header: Header = decode(header)?;
        let algorithm: Algorithm = header.alg.parse().map_err(|_| TokenError::Algorithm)?;
        if !is_supported(algorithm.family()) || header.crit.is_some() {
            return Err(TokenError::Algorithm);
        }
        let signature = BASE64.decode(signature).map_err(|_| TokenError::Malformed)?;
        let matches_kid = |key: &&Jwk| header.kid.is_none() || key.common.key_id == header.kid;
        let keys = self.keys.0.iter().filter(matches_kid).filter_map(verifying_key);
        // Not the process-wide provider, which belongs to a program that embeds the broker.
        let verifier = |key| (DEFAULT_PROVIDER.verifier_factory)(&algorithm, &key).ok();
        let mut verifiers = keys.filter(|key| !is_weak(key)).filter_map(verifier);
        if !verifiers.any(|verifier| verifier.verify(message.as_bytes(), &signature).is_ok()) {
            return Err(TokenError::Signature);
        }
        self.check_claims(&decode(claims)?, now_ms)
    }

    fn check_claims(
        &self,
        claims: &Map<String, Value>,
        now_ms: i64,
    ) -> Result<Identity, TokenError> {
        let time = |claim: &str| claims.get(claim).and_then(Value::as_f64);
        let millis = |seconds: f64| (seconds * 1_000.0) as i64;
        let expiry = time("exp").map(millis).ok_or(TokenError::NoExpiry)?;
        if now_ms >= expiry.saturating_add(self.skew_ms) {
            return Err(TokenError::Expired);
        }
        if !time("iat").is_some_and(|issued| issued >= 0.0) {
            return Err(TokenError::NoIssueTime);
        }
        match claims.get("nbf").filter(|not_before| !not_before.is_null()).map(Value::as_f64) {
            Some(None) => return Err(TokenError::Malformed),
            Some(Some(not_before)) if now_ms.saturating_add(self.skew_ms) < millis(not_before) => {
                return Err(TokenError::NotYetValid);
            }
            _ => {}
        }
        let is_for = |audience: &String| match claims.get("aud") {
            Some(Value::Array(several)) => several.iter().any(|one| one == audience),
            one => one.is_some_and(|one| one == audience),
        };
        match claims.get("aud") {
            _ if self.audiences.iter().any(is_for) => {}
            _ if self.excluded_audience.iter().any(is_for) => return Err(TokenError::Audience),
            _ if self.any_audience => {}
            None | Some(Value::Null) if self.audiences.is_empty() => {}
            _ if self.audiences.is_empty() => return Err(TokenError::NoAudience),
            _ => return Err(TokenError::Audience),
        }
        let text = |claim: &str| claims.get(claim).and_then(Value::as_str);
        if self.issuer.is_some() && text("iss") != self.issuer.as_deref() {
            return Err(TokenError::Issuer);
        }
        let identity = read_identity(claims, &self.subject_claim, self.groups_claim.as_deref())?;
        Ok(Identity { expires_ms: Some(expiry), ..identity })
    }
}

/// The user and the groups in claims that the caller has verified. The result has no expiry.
///
/// # Errors
/// The user is missing, or the groups are not all there.
pub fn read_identity(
    claims: &Map<String, Value>,
    subject_claim: &str,
    groups_claim: Option<&str>,
) -> Result<Identity, TokenError> {
    let user = claims.get(subject_claim).and_then(Value::as_str);
    // Java's `trim`: other Unicode spaces stay, so they cannot turn one user into another.
    let user = user.map(|user| user.trim_matches(|c| c <= ' '));
    let user = user.filter(|user| !user.trim().is_empty());
    let user = user.ok_or(TokenError::Subject)?.to_owned();
    let groups = groups_claim.map(|pointer| groups::read(claims, pointer));
    Ok(Identity {
        user,
        groups: groups.transpose()?.unwrap_or_default(),
        expires_ms: None,
        is_delegated: false,
    })
}

/// Returns the authorization id, which may be empty, and the token.
fn parse_first_message(message: &[u8]) -> Option<(&str, &str)> {
    let text = std::str::from_utf8(message).ok()?;
    let (authorization, rest) = text.strip_prefix("n,")?.split_once(",\x01")?;
    let mut fields = rest.strip_suffix("\x01\x01")?.split('\x01');
    let token = fields.find_map(|field| {
        let (scheme, token) = field.strip_prefix("auth=")?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    });
    Some((authorization, token?))
}

fn decode<T: for<'de> Deserialize<'de>>(part: &str) -> Result<T, TokenError> {
    let json = BASE64.decode(part).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| TokenError::Malformed)
}

/// The server's side of one exchange.
#[derive(Default)]
pub(super) struct Server {
    /// Why the token was rejected. Returned after the client has acknowledged the error challenge.
    pending_error: Option<SaslError>,
}

impl Server {
    pub(super) const fn pending_error(&self) -> Option<&SaslError> {
        self.pending_error.as_ref()
    }

    pub(super) fn step(
        &mut self,
        message: &[u8],
        accounts: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<Step, SaslError> {
        const MALFORMED: SaslError =
            SaslError::Malformed("Invalid OAUTHBEARER client first message");
        if let Some(error) = self.pending_error.take() {
            return Err(if message == ERROR_ACK { error } else { MALFORMED });
        }
        let (authorization, token) = parse_first_message(message).ok_or(MALFORMED)?;
        let rules = accounts.oauth_rules().ok_or(SaslError::Token(TokenError::Signature))?;
        match rules.verify(token, now_ms) {
            Ok(identity)
                if authorization.is_empty() || authorization == format!("a={}", identity.user) =>
            {
                Ok(Step::Done(Vec::new(), identity))
            }
            Ok(_) => Err(SaslError::AuthorizationId),
            Err(error) => {
                self.pending_error = Some(SaslError::Token(error));
                Ok(Step::Continue(br#"{"status":"invalid_token"}"#.to_vec()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::super::testing::MockCredentials;
    use super::super::{Exchange, Mechanism};
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    struct Issuer(EcdsaKeyPair);

    impl Issuer {
        fn new() -> Self {
            let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
            let document = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
            Self(EcdsaKeyPair::from_pkcs8(kind, document.as_ref(), &random).unwrap())
        }

        fn rules(&self) -> TokenRules {
            let point = self.0.public_key().as_ref();
            let (x, y) = point[1..].split_at(32);
            let keys = json!({"keys": [
                {"kty": "oct", "k": "AAAA"},
                {"kty": "EC", "crv": "P-256", "kid": "1", "use": "sig",
                 "x": BASE64.encode(x), "y": BASE64.encode(y)},
            ]});
            TokenRules {
                groups_claim: None,
                keys: Keys::parse(&keys.to_string()).unwrap(),
                audiences: vec!["kafka".to_owned()],
                any_audience: false,
                excluded_audience: None,
                issuer: Some("https://issuer".to_owned()),
                subject_claim: "sub".to_owned(),
                skew_ms: 30_000,
            }
        }

        fn token(&self, header: &Value, claims: &Value) -> String {
            let part = |value: &Value| BASE64.encode(value.to_string());
            let message = format!("{}.{}", part(header), part(claims));
            let signature = self.0.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
            format!("{message}.{}", BASE64.encode(signature))
        }
    }

    fn claims() -> Value {
        json!({"sub": "ann", "aud": ["x", "kafka"], "iss": "https://issuer", "exp": NOW / 1000 + 60,
               "iat": NOW / 1000})
    }

    #[test]
    fn a_token_that_breaks_any_rule_is_rejected() {
        let issuer = Issuer::new();
        let (rules, header) = (issuer.rules(), json!({"alg": "ES256", "kid": "1"}));
        let verify = |header: &Value, claims: &Value| {
            rules.verify(&issuer.token(header, claims), NOW).map(|identity| identity.user)
        };
        assert_eq!(verify(&header, &claims()), Ok("ann".to_owned()));
        for (claim, value, error) in [
            ("exp", json!(null), TokenError::NoExpiry),
            ("exp", json!(NOW / 1000 - 30), TokenError::Expired),
            ("nbf", json!(NOW / 1000 + 31), TokenError::NotYetValid),
            ("nbf", json!("tomorrow"), TokenError::Malformed),
            ("iat", json!(null), TokenError::NoIssueTime),
            ("iat", json!("today"), TokenError::NoIssueTime),
            ("iat", json!(-1), TokenError::NoIssueTime),
            ("aud", json!("other"), TokenError::Audience),
            ("iss", json!("https://other"), TokenError::Issuer),
            ("sub", json!(" "), TokenError::Subject),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            assert_eq!(verify(&header, &claims), Err(error), "{claim}");
        }
        for (header, error) in [
            (json!({"alg": "none"}), TokenError::Algorithm),
            (json!({"alg": "HS256", "kid": "1"}), TokenError::Algorithm),
            (json!({"alg": "RS256", "kid": "1"}), TokenError::Signature),
            (json!({"alg": "ES256", "kid": "2"}), TokenError::Signature),
            (json!({"alg": "ES256", "crit": ["b64"]}), TokenError::Algorithm),
        ] {
            assert_eq!(verify(&header, &claims()), Err(error), "{header}");
        }
        let other = Issuer::new().token(&header, &claims());
        assert_eq!(rules.verify(&other, NOW), Err(TokenError::Signature));
    }

    /// OpenSSL signed these tokens.
    #[test]
    fn every_algorithm_is_verified_and_a_short_rsa_key_is_not_trusted() {
        let text = &include_str!("oauth_tokens.json").replace("\"kty\"", "\"x5c\": 5, \"kty\"");
        let rules = TokenRules { keys: Keys::parse(text).unwrap(), ..Issuer::new().rules() };
        let file: Value = serde_json::from_str(text).unwrap();
        let token = |name: &str| file["tokens"][name].as_str().unwrap();
        for name in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES384"] {
            assert_eq!(rules.verify(token(name), NOW).unwrap().user, "ann", "{name}");
            let (message, _) = token(name).rsplit_once('.').unwrap();
            for wrong in [token(name).replacen(".ey", ".ez", 1), format!("{message}.")] {
                assert_eq!(rules.verify(&wrong, NOW), Err(TokenError::Signature), "{name}");
            }
        }
        assert_eq!(rules.verify(token("1024 bits"), NOW), Err(TokenError::Signature));
    }

    #[test]
    fn the_subject_is_trimmed_as_in_java() {
        for (subject, user) in [(" orders\t", "orders"), ("a b", "a b"), ("\u{a0}a", "\u{a0}a")] {
            let mut claims = claims();
            claims["sub"] = json!(subject);
            let identity = Issuer::new().rules().check_claims(claims.as_object().unwrap(), NOW);
            assert_eq!(identity.unwrap().user, user);
        }
    }

    #[test]
    fn a_token_with_an_audience_is_rejected_if_none_is_expected() {
        let (issuer, header) = (Issuer::new(), json!({"alg": "ES256", "kid": "1"}));
        let expecting = |any_audience| {
            let (audiences, issuer) = (Vec::new(), issuer.rules());
            let excluded_audience = Some("console".to_owned());
            TokenRules { audiences, any_audience, excluded_audience, ..issuer }
        };
        for (audience, any, expected) in [
            (json!("wiki"), false, Err(TokenError::NoAudience)),
            (json!(["wiki"]), false, Err(TokenError::NoAudience)),
            (json!(null), false, Ok("ann".to_owned())),
            (json!("wiki"), true, Ok("ann".to_owned())),
            (json!("console"), true, Err(TokenError::Audience)),
            (json!(["wiki", "console"]), true, Err(TokenError::Audience)),
        ] {
            let mut claims = claims();
            claims["aud"] = audience;
            let verified = expecting(any).verify(&issuer.token(&header, &claims), NOW);
            assert_eq!(verified.map(|identity| identity.user), expected, "{claims}");
        }
    }

    #[test]
    fn a_token_is_rejected_in_two_steps() {
        let issuer = Issuer::new();
        let token = issuer.token(&json!({"alg": "ES256"}), &claims());
        let accounts =
            MockCredentials { tokens: Some(issuer.rules()), ..MockCredentials::default() };
        let begin = || Exchange::begin(Mechanism::OAuthBearer, String::new());
        let message = format!("n,,\x01auth=Bearer {token}\x01traceId=1\x01\x01");
        let done = begin().step(message.as_bytes(), &accounts, NOW).unwrap();
        let expires_ms = Some(NOW + 60_000);
        let ann = Identity { expires_ms, ..Identity::without_expiry("ann") };
        assert_eq!(done, Step::Done(Vec::new(), ann));
        let mut late = begin();
        let challenge = late.step(message.as_bytes(), &accounts, NOW + 90_000).unwrap();
        assert_eq!(challenge, Step::Continue(br#"{"status":"invalid_token"}"#.to_vec()));
        let error = late.step(b"\x01", &accounts, NOW).unwrap_err();
        assert_eq!(error, SaslError::Token(TokenError::Expired));
        let step = begin().step(message.as_bytes(), &MockCredentials::default(), NOW);
        assert!(step.is_err(), "tokens are rejected without validation rules");
    }

    #[test]
    fn the_key_id_is_read_from_the_first_message() {
        let issuer = Issuer::new();
        let has = |header: &Value| {
            let token = issuer.token(header, &claims());
            issuer
                .rules()
                .keys
                .has_key_for(format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes())
        };
        assert!(has(&json!({"alg": "ES256", "kid": "1"})));
        assert!(!has(&json!({"alg": "ES256", "kid": "2"})));
        assert!(has(&json!({"alg": "ES256"})), "without a kid, any key matches");
        assert!(issuer.rules().keys.has_key_for(b"\xff"), "a malformed token needs no key");
    }

    #[test]
    fn a_jwks_without_usable_keys_is_rejected() {
        for text in ["", "{}", r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct","k":"AA"}]}"#] {
            assert!(Keys::parse(text).is_err(), "{text}");
        }
    }
}
