//! SaslHandshake (key 17), versions 0-1.
//!
//! Behaviour: starts re-authentication (KIP-368). A listener without SASL returns ILLEGAL_SASL_STATE. A
//! connection's first handshake never gets here: `ottla_authentication` handles it.
//! Differences from Apache Kafka: none intended.

use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, Reply, RequestContext};

#[derive(Debug)]
pub(crate) struct SaslHandshake;

impl ApiHandler for SaslHandshake {
    type Request = SaslHandshakeRequest;
    const NAME: &'static str = "SaslHandshake";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(ctx: &RequestContext, request: SaslHandshakeRequest) -> Reply<SaslHandshakeResponse> {
        let (listener, configuration) = (&ctx.connection.listener, ctx.services.configuration());
        let security = configuration.broker.security.listener(listener);
        Reply::message(match ctx.services.access.authenticator(listener).zip(security) {
            Some((authenticator, security)) => {
                let session = ctx.connection.client.session();
                authenticator.begin_reauthentication(security, session, &request.mechanism)
            }
            None => {
                SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
            }
        })
    }
}
