//! Creates, renews and expires delegation tokens (KIP-48).
//!
//! The commands and [`TokenError`] follow Kafka's `DelegationTokenControlManager`. The API layer authorizes
//! the requests. No record holds a token's secret: it is derived from the token id and the brokers' key.
//! Invariant: a token is never valid beyond its `max_timestamp`.

use std::time::Duration;

use ottla_config::security::DelegationConfig;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Timestamp, kafka_uuid_text};
use ottla_security::Principal;
use ottla_security::delegation::{TokenHmac, TokenKey};
use ottla_security::principal::USER;

use super::decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX};
use super::features::METADATA_VERSION;
use super::image::MetadataImage;
use super::record::{DelegationToken, MetadataRecord};

/// The first level of `metadata.version` whose logs may have tokens (3.6-IV2).
const TOKENS_FROM: i16 = 14;

/// Creates a token (CreateDelegationToken).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateToken {
    pub requester: Principal,
    pub owner: Principal,
    /// The principals that may renew the token besides its owner.
    pub renewers: Vec<Principal>,
    /// Capped at the configured maximum lifetime.
    pub lifetime: Option<Duration>,
    pub now: Timestamp,
}

/// Extends a token's validity (RenewDelegationToken).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenewToken {
    pub requester: Principal,
    pub hmac: TokenHmac,
    /// Capped at the configured renewal period.
    pub period: Option<Duration>,
    pub now: Timestamp,
}

/// Changes a token's expiry time, or removes the token immediately (ExpireDelegationToken).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpireToken {
    pub requester: Principal,
    pub hmac: TokenHmac,
    /// `None` means immediately.
    pub after: Option<Duration>,
    pub now: Timestamp,
}

/// Removes expired tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoveExpiredTokens {
    pub now: Timestamp,
}

/// Why a token command failed. Kafka sends only the error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("only users own and renew tokens")]
    PrincipalType,
    #[error("delegation.token.secret.key is not set")]
    Disabled,
    #[error("metadata.version is below {TOKENS_FROM}")]
    OldMetadata,
    #[error("the token does not exist")]
    NotFound,
    #[error("the token has expired")]
    Expired,
    #[error("the requester is neither the token's owner nor a renewer")]
    OwnerMismatch,
}

impl TokenError {
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::PrincipalType => ErrorCode::InvalidPrincipalType,
            Self::Disabled => ErrorCode::DelegationTokenAuthDisabled,
            Self::OldMetadata => ErrorCode::UnsupportedVersion,
            Self::NotFound => ErrorCode::DelegationTokenNotFound,
            Self::Expired => ErrorCode::DelegationTokenExpired,
            Self::OwnerMismatch => ErrorCode::DelegationTokenOwnerMismatch,
        }
    }
}

impl DelegationToken {
    /// Whether the principal is the token's owner, requester or renewer.
    #[must_use]
    pub fn concerns(&self, principal: &Principal) -> bool {
        self.requester == *principal || self.is_renewable_by(principal)
    }

    /// Whether the token has expired.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.max_timestamp < now || self.expiration_timestamp < now
    }

    fn is_renewable_by(&self, principal: &Principal) -> bool {
        self.owner == *principal || self.renewers.contains(principal)
    }

    /// A copy that expires `after` from now, but no later than its `max_timestamp`.
    fn with_expiry(&self, now: Timestamp, after: Duration) -> Self {
        let expiration_timestamp = now.plus(after).min(self.max_timestamp);
        Self { expiration_timestamp, ..self.clone() }
    }
}

impl Command for CreateToken {
    /// The token and its secret.
    type Reply = Result<(DelegationToken, TokenHmac), TokenError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let Self { requester, owner, renewers, lifetime, now } = self;
        // A client that authenticates with the token is a user, whatever the owner's principal type.
        if [&owner].into_iter().chain(&renewers).any(|principal| principal.kind != USER) {
            return Decision::reply_only(Err(TokenError::PrincipalType));
        }
        let settings = match token_settings(image, context) {
            Ok(settings) => settings,
            Err(error) => return Decision::reply_only(Err(error)),
        };
        let max = settings.lifetime_max;
        let max_timestamp = now.plus(lifetime.map_or(max, |requested| requested.min(max)));
        let token = DelegationToken {
            token_id: kafka_uuid_text(context.random.id()),
            owner,
            requester,
            renewers,
            issue_timestamp: now,
            max_timestamp,
            expiration_timestamp: now.plus(settings.renewal).min(max_timestamp),
        };
        let hmac = TokenKey::new(settings.secret_key.expose()).hmac(&token.token_id);
        let records = vec![MetadataRecord::DelegationToken(token.clone())];
        Decision { records, reply: Ok((token, hmac)) }
    }
}

impl Command for RenewToken {
    /// The new expiry time.
    type Reply = Result<Timestamp, TokenError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let renewed = token_settings(image, context).and_then(|settings| {
            let token = find(image, settings, &self.hmac)?;
            if token.is_expired(self.now) {
                return Err(TokenError::Expired);
            }
            if !token.is_renewable_by(&self.requester) {
                return Err(TokenError::OwnerMismatch);
            }
            let max = settings.renewal;
            Ok(token.with_expiry(self.now, self.period.map_or(max, |requested| requested.min(max))))
        });
        expiry_decision(renewed)
    }
}

impl Command for ExpireToken {
    /// The new expiry time.
    type Reply = Result<Timestamp, TokenError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let found = token_settings(image, context)
            .and_then(|settings| find(image, settings, &self.hmac))
            .and_then(|token| {
                let allowed = token.is_renewable_by(&self.requester);
                allowed.then_some(token).ok_or(TokenError::OwnerMismatch)
            });
        match (found, self.after) {
            (Err(error), _) => Decision::reply_only(Err(error)),
            (Ok(token), None) => {
                let token_id = token.token_id.clone();
                let records = vec![MetadataRecord::DelegationTokenRemoved { token_id }];
                Decision { records, reply: Ok(self.now) }
            }
            (Ok(token), Some(_)) if token.is_expired(self.now) => {
                Decision::reply_only(Err(TokenError::Expired))
            }
            (Ok(token), Some(after)) => expiry_decision(Ok(token.with_expiry(self.now, after))),
        }
    }
}

impl Command for RemoveExpiredTokens {
    /// The number of removed tokens.
    type Reply = usize;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let tokens = image.security().tokens().values();
        let expired =
            tokens.filter(|token| token.is_expired(self.now)).take(RECORDS_PER_COMMAND_MAX);
        let records: Vec<MetadataRecord> = expired
            .map(|token| MetadataRecord::DelegationTokenRemoved {
                token_id: token.token_id.clone(),
            })
            .collect();
        Decision { reply: records.len(), records }
    }
}

/// The token settings, if tokens are enabled and supported.
fn token_settings<'a>(
    image: &MetadataImage,
    context: &DecideContext<'a>,
) -> Result<&'a DelegationConfig, TokenError> {
    let settings = context.settings.delegation.as_ref().ok_or(TokenError::Disabled)?;
    if image.feature_level(METADATA_VERSION) < TOKENS_FROM {
        return Err(TokenError::OldMetadata);
    }
    Ok(settings)
}

/// Finds the token with this HMAC. No HMAC is stored, so each token is tried, at half a microsecond each.
fn find<'a>(
    image: &'a MetadataImage,
    settings: &DelegationConfig,
    hmac: &TokenHmac,
) -> Result<&'a DelegationToken, TokenError> {
    let key = TokenKey::new(settings.secret_key.expose());
    let mut tokens = image.security().tokens().values();
    tokens.find(|token| key.verify(hmac, &token.token_id)).ok_or(TokenError::NotFound)
}

fn expiry_decision(
    token: Result<DelegationToken, TokenError>,
) -> Decision<Result<Timestamp, TokenError>> {
    match token {
        Ok(token) => Decision {
            reply: Ok(token.expiration_timestamp),
            records: vec![MetadataRecord::DelegationToken(token)],
        },
        Err(error) => Decision::reply_only(Err(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Cluster;
    use super::*;

    const KEY: (&str, &str) = ("delegation.token.secret.key", "geheim");

    fn cluster() -> Cluster {
        let (lifetime, renewal) = (
            ("delegation.token.max.lifetime.ms", "1000"),
            ("delegation.token.expiry.time.ms", "300"),
        );
        Cluster::with_settings(1, &[KEY, lifetime, renewal])
    }

    fn ms(millis: u64) -> Option<Duration> {
        Some(Duration::from_millis(millis))
    }

    fn ann() -> Principal {
        Principal::user("ann")
    }

    fn create(lifetime: Option<Duration>) -> CreateToken {
        let renewers = vec![Principal::user("rita")];
        CreateToken { requester: ann(), owner: ann(), renewers, lifetime, now: Timestamp(0) }
    }

    fn renew(user: &str, hmac: &TokenHmac, now: i64) -> RenewToken {
        let requester = Principal::user(user);
        RenewToken { requester, hmac: hmac.clone(), period: None, now: Timestamp(now) }
    }

    fn expire(user: &str, hmac: &TokenHmac, after: Option<Duration>, now: i64) -> ExpireToken {
        let requester = Principal::user(user);
        ExpireToken { requester, hmac: hmac.clone(), after, now: Timestamp(now) }
    }

    #[test]
    fn a_token_is_renewable_up_to_its_maximum_lifetime() {
        let mut cluster = cluster();
        let (token, hmac) = cluster.run(create(None)).unwrap();
        assert_eq!(
            (token.expiration_timestamp, token.max_timestamp),
            (Timestamp(300), Timestamp(1_000))
        );
        assert!(cluster.delta.security);
        assert_eq!(cluster.run(renew("rita", &hmac, 200)), Ok(Timestamp(500)));
        cluster.check_replay();
        let short = RenewToken { period: ms(10), ..renew("ann", &hmac, 300) };
        assert_eq!(cluster.run(short), Ok(Timestamp(310)), "a renewal may also shorten it");
        assert_eq!(cluster.run(expire("ann", &hmac, ms(9_999), 310)), Ok(Timestamp(1_000)));
        assert_eq!(
            cluster.run(renew("ann", &hmac, 900)),
            Ok(Timestamp(1_000)),
            "the maximum lifetime limits a renewal"
        );
        assert_eq!(cluster.run(renew("ann", &hmac, 1_001)), Err(TokenError::Expired));
        assert_eq!(cluster.run(expire("ann", &hmac, ms(1), 1_001)), Err(TokenError::Expired));
        cluster.check_replay();
        let brief = cluster.run(create(ms(100))).unwrap().0;
        assert_eq!(
            (brief.expiration_timestamp, brief.max_timestamp),
            (Timestamp(100), Timestamp(100))
        );
    }

    #[test]
    fn a_token_is_removed_on_request_or_after_expiry() {
        let mut cluster = cluster();
        let [(kept, _), (_, second_hmac), (expired, _)] =
            [None, None, ms(100)].map(|lifetime| cluster.run(create(lifetime)).unwrap());
        assert_eq!(cluster.run(expire("rita", &second_hmac, None, 50)), Ok(Timestamp(50)));
        assert_eq!(cluster.run(expire("rita", &second_hmac, None, 50)), Err(TokenError::NotFound));
        assert_eq!(cluster.run(RemoveExpiredTokens { now: Timestamp(100) }), 0);
        assert!(cluster.image.security().tokens().contains_key(&expired.token_id));
        assert_eq!(cluster.run(RemoveExpiredTokens { now: Timestamp(101) }), 1);
        cluster.check_replay();
        let left: Vec<_> = cluster.image.security().tokens().keys().collect();
        assert_eq!(left, [&kept.token_id]);
    }

    #[test]
    fn a_rejected_command_changes_nothing() {
        let mut cluster = cluster();
        let (token, hmac) = cluster.run(create(None)).unwrap();
        assert!(token.concerns(&ann()) && !token.concerns(&Principal::user("bob")));
        assert_eq!(cluster.run(renew("bob", &hmac, 0)), Err(TokenError::OwnerMismatch));
        assert_eq!(cluster.run(expire("bob", &hmac, None, 0)), Err(TokenError::OwnerMismatch));
        let other = TokenHmac(vec![7; 64]);
        assert_eq!(cluster.run(renew("ann", &other, 0)), Err(TokenError::NotFound));
        let team = Principal::new("Team", "ann");
        let for_team = CreateToken { owner: team.clone(), ..create(None) };
        assert_eq!(cluster.run(for_team), Err(TokenError::PrincipalType));
        let by_team = CreateToken { renewers: vec![team], ..create(None) };
        assert_eq!(cluster.run(by_team), Err(TokenError::PrincipalType));
        assert_eq!(cluster.delta.records, 0);
        let mut without = Cluster::new(1);
        assert_eq!(without.run(create(None)), Err(TokenError::Disabled));
        assert_eq!(without.run(renew("ann", &hmac, 0)), Err(TokenError::Disabled));
        assert_eq!(TokenError::Disabled.code(), ErrorCode::DelegationTokenAuthDisabled);
    }

    #[test]
    fn no_record_holds_a_secret() {
        let mut cluster = cluster();
        let (token, hmac) = cluster.run(create(None)).unwrap();
        let bytes = cluster.log.last().unwrap().encode().unwrap();
        let text = String::from_utf8(bytes.to_vec()).unwrap();
        let expected = format!(
            r#"{{"v":3,"type":"delegation-token","token_id":"{}","owner":"User:ann","requester":"User:ann","renewers":["User:rita"],"issue_timestamp":0,"max_timestamp":1000,"expiration_timestamp":300}}"#,
            token.token_id
        );
        assert_eq!(text, expected);
        assert!(!format!("{:?}", renew("ann", &hmac, 0)).contains(&format!("{:?}", hmac.0)));
    }
}
