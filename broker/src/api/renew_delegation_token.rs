//! RenewDelegationToken (key 39), versions 1-2.
//!
//! Behaviour: a token's owner or renewer extends its expiry, up to its maximum lifetime (KIP-48). A client
//! that is anonymous or authenticated by a token gets DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use ottla_coordinator::metadata::RenewToken;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::delegation::TokenHmac;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

#[derive(Debug)]
pub(crate) struct RenewDelegationToken;

impl ApiHandler for RenewDelegationToken {
    type Request = RenewDelegationTokenRequest;
    const NAME: &'static str = "RenewDelegationToken";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: RenewDelegationTokenRequest,
    ) -> Reply<RenewDelegationTokenResponse> {
        let response = RenewDelegationTokenResponse::default();
        let session = ctx.connection.client.session();
        if !session.may_delegate() {
            return Reply::message(
                response
                    .with_error_code(ErrorCode::DelegationTokenRequestNotAllowed.code())
                    .with_expiry_timestamp_ms(-1),
            );
        }
        let command = RenewToken {
            requester: session.principal().without_groups(),
            hmac: TokenHmac(request.hmac.to_vec()),
            period: wire::positive_duration(request.renew_period_ms),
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
