//! DescribeDelegationToken (key 41), versions 1-3.
//!
//! Behaviour: returns tokens with their HMACs to the principals named in them, and to clients with DESCRIBE
//! on the token or DESCRIBE_TOKENS on its owner (KIP-48, KIP-373). Other tokens are silently omitted. A
//! client that is anonymous or authenticated by a token gets DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
//! Differences from Apache Kafka: tokens are sorted by id.

use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ottla_coordinator::metadata::DelegationToken;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::Principal;
use ottla_security::acl::{Operation, ResourceKind};
use ottla_security::delegation::TokenKey;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

/// From this version on responses name a token's requester.
const REQUESTER_FROM: i16 = 3;

#[derive(Debug)]
pub(crate) struct DescribeDelegationToken;

impl ApiHandler for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    const NAME: &'static str = "DescribeDelegationToken";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(
        ctx: &RequestContext,
        request: DescribeDelegationTokenRequest,
    ) -> Reply<DescribeDelegationTokenResponse> {
        let response = DescribeDelegationTokenResponse::default();
        let reject =
            |code: ErrorCode| Reply::message(response.clone().with_error_code(code.code()));
        let session = ctx.connection.client.session();
        if !session.may_delegate() {
            return reject(ErrorCode::DelegationTokenRequestNotAllowed);
        }
        let configuration = ctx.services.configuration();
        let Some(settings) = &configuration.broker.security.delegation else {
            return reject(ErrorCode::DelegationTokenAuthDisabled);
        };
        let key = TokenKey::new(settings.secret_key.expose());
        let owners: Option<Vec<Principal>> = request.owners.map(|owners| {
            let owners = owners.iter();
            owners
                .map(|principal| {
                    wire::principal(&principal.principal_type, &principal.principal_name)
                })
                .collect()
        });
        let is_requested = |token: &DelegationToken| match &owners {
            Some(owners) => owners.iter().any(|owner| token.concerns(owner)),
            None => true,
        };
        let permissions = ctx.permissions();
        let may_see = |token: &DelegationToken| {
            let (kind, owner) = (ResourceKind::DelegationToken, token.owner.to_string());
            token.concerns(&session.principal().without_groups())
                || permissions.as_ref().is_none_or(|permissions| {
                    permissions.may(Operation::Describe, kind, &token.token_id)
                        || permissions.may(Operation::DescribeTokens, ResourceKind::User, &owner)
                })
        };
        let image = ctx.services.metadata.image();
        let tokens = image.security().tokens().values();
        let tokens = tokens.filter(|token| is_requested(token) && may_see(token));
        let tokens = tokens.map(|token| describe(token, &key, ctx.version)).collect();
        Reply::message(response.with_tokens(tokens))
    }
}

fn describe(token: &DelegationToken, key: &TokenKey, version: i16) -> DescribedDelegationToken {
    let renewer = |principal: &Principal| {
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(wire::text(&principal.kind))
            .with_principal_name(wire::text(&principal.name))
    };
    let described = DescribedDelegationToken::default()
        .with_principal_type(wire::text(&token.owner.kind))
        .with_principal_name(wire::text(&token.owner.name))
        .with_issue_timestamp(token.issue_timestamp.get())
        .with_expiry_timestamp(token.expiration_timestamp.get())
        .with_max_timestamp(token.max_timestamp.get())
        .with_token_id(wire::text(&token.token_id))
        .with_hmac(key.hmac(&token.token_id).0.into())
        .with_renewers(token.renewers.iter().map(renewer).collect());
    if version < REQUESTER_FROM {
        return described;
    }
    described
        .with_token_requester_principal_type(wire::text(&token.requester.kind))
        .with_token_requester_principal_name(wire::text(&token.requester.name))
}
