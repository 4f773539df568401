//! ExpireDelegationToken (key 40), versions 1-2.
//!
//! Behaviour: a token's owner or renewer sets a new expiry time, or deletes the token at once with a negative
//! period (KIP-48). Connections authenticated by the token stay open until they must re-authenticate. A
//! client that is anonymous or authenticated by a token gets DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
//! Differences from Apache Kafka: none intended.

use std::time::Duration;

use kafka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use ottla_coordinator::metadata::ExpireToken;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::delegation::TokenHmac;

use super::handler::{ApiHandler, Reply, RequestContext, Route};

#[derive(Debug)]
pub(crate) struct ExpireDelegationToken;

impl ApiHandler for ExpireDelegationToken {
    type Request = ExpireDelegationTokenRequest;
    const NAME: &'static str = "ExpireDelegationToken";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: ExpireDelegationTokenRequest,
    ) -> Reply<ExpireDelegationTokenResponse> {
        let response = ExpireDelegationTokenResponse::default();
        let session = ctx.connection.client.session();
        if !session.may_delegate() {
            return Reply::message(
                response
                    .with_error_code(ErrorCode::DelegationTokenRequestNotAllowed.code())
                    .with_expiry_timestamp_ms(-1),
            );
        }
        let command = ExpireToken {
            requester: session.principal().without_groups(),
            hmac: TokenHmac(request.hmac.to_vec()),
            after: u64::try_from(request.expiry_time_period_ms).ok().map(Duration::from_millis),
            now: ctx.now.wall,
        };
        let controller = ctx.controller();
        Reply::staged(async move {
            match controller.submit(command).await {
                Ok(Ok(end)) => response.with_expiry_timestamp_ms(end.get()),
                Ok(Err(error)) => response.with_error_code(error.code().code()),
                Err(code) => response.with_error_code(code.code()),
            }
        })
    }
}
