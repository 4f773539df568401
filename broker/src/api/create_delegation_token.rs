//! CreateDelegationToken (key 38), versions 1-3.
//!
//! Behaviour: an authenticated client gets a token with which other clients can authenticate as its principal
//! (KIP-48). With the CREATE_TOKENS permission it can get one for another owner (version 3, KIP-373). A
//! client that is anonymous or authenticated by a token gets DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
//! Differences from Apache Kafka: an owner that is not a user gets INVALID_PRINCIPAL_TYPE, as a renewer does;
//! Kafka creates the token, which then authenticates as the user of that name. An owner without a type is a
//! user; Kafka fails on it.

use kafka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use ottla_coordinator::metadata::{CreateToken, TokenError};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::Principal;
use ottla_security::acl::{Operation, ResourceKind};
use ottla_security::principal::USER;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

/// From this version on a token can have another owner, and responses name the requester.
const OWNER_FROM: i16 = 3;

#[derive(Debug)]
pub(crate) struct CreateDelegationToken;

impl ApiHandler for CreateDelegationToken {
    type Request = CreateDelegationTokenRequest;
    const NAME: &'static str = "CreateDelegationToken";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=3;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: CreateDelegationTokenRequest,
    ) -> Reply<CreateDelegationTokenResponse> {
        let requester = ctx.connection.client.session().principal().without_groups();
        let owner = match request.owner_principal_name.filter(|name| !name.is_empty()) {
            Some(name) => {
                let kind = request.owner_principal_type.filter(|kind| !kind.is_empty());
                Principal::new(kind.as_deref().unwrap_or(USER), name.to_string())
            }
            None => requester.clone(),
        };
        let response = base_response(ctx.version, &owner, &requester);
        if let Some(code) = authorization_error(ctx, &owner, &requester) {
            return Reply::message(error_response(response, code));
        }
        let renewers = request.renewers.iter();
        let renewers = renewers
            .map(|renewer| wire::principal(&renewer.principal_type, &renewer.principal_name));
        let command = CreateToken {
            owner,
            requester,
            renewers: renewers.collect(),
            lifetime: wire::positive_duration(request.max_lifetime_ms),
            now: ctx.now.wall,
        };
        let controller = ctx.controller();
        Reply::staged(async move {
            match controller.submit(command).await {
                Ok(Ok((token, hmac))) => response
                    .with_issue_timestamp_ms(token.issue_timestamp.get())
                    .with_expiry_timestamp_ms(token.expiration_timestamp.get())
                    .with_max_timestamp_ms(token.max_timestamp.get())
                    .with_token_id(wire::text(&token.token_id))
                    .with_hmac(hmac.0.into()),
                // Errors from Kafka's brokers have timestamps of -1, errors from its controller 0.
                Ok(Err(error)) if error != TokenError::PrincipalType => {
                    response.with_error_code(error.code().code())
                }
                Ok(Err(error)) => error_response(response, error.code()),
                Err(code) => error_response(response, code),
            }
        })
    }
}

/// The error for a client that may not create a token for this owner. Checked before the controller is
/// called.
fn authorization_error(
    ctx: &RequestContext,
    owner: &Principal,
    requester: &Principal,
) -> Option<ErrorCode> {
    let session = ctx.connection.client.session();
    // A login with the token would have no groups, and so escape their deny ACLs.
    if !session.may_delegate() || !session.principal().groups.is_empty() {
        return Some(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let permissions = ctx.permissions().filter(|_| owner != requester)?;
    let is_allowed =
        permissions.may(Operation::CreateTokens, ResourceKind::User, &owner.to_string());
    (!is_allowed).then_some(ErrorCode::DelegationTokenAuthorizationFailed)
}

/// A response with only the owner and the requester set.
fn base_response(
    version: i16,
    owner: &Principal,
    requester: &Principal,
) -> CreateDelegationTokenResponse {
    let response = CreateDelegationTokenResponse::default()
        .with_principal_type(wire::text(&owner.kind))
        .with_principal_name(wire::text(&owner.name));
    if version < OWNER_FROM {
        return response;
    }
    response
        .with_token_requester_principal_type(wire::text(&requester.kind))
        .with_token_requester_principal_name(wire::text(&requester.name))
}

fn error_response(
    response: CreateDelegationTokenResponse,
    code: ErrorCode,
) -> CreateDelegationTokenResponse {
    response
        .with_error_code(code.code())
        .with_issue_timestamp_ms(-1)
        .with_expiry_timestamp_ms(-1)
        .with_max_timestamp_ms(-1)
}
