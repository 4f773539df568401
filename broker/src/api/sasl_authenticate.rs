//! SaslAuthenticate (key 36), versions 0-2.
//!
//! Behaviour: re-authenticates an existing connection (KIP-368). After a failure the response is delayed by
//! `connection.failed.authentication.delay.ms`, and the connection is closed.
//! Differences from Apache Kafka: none intended.

use std::sync::Arc;

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::handler::{ApiHandler, HandlerOutput, Reply, RequestContext};

/// From this version on a response has the session lifetime.
const LIFETIME_FROM: i16 = 1;

#[derive(Debug)]
pub(crate) struct SaslAuthenticate;

impl ApiHandler for SaslAuthenticate {
    type Request = SaslAuthenticateRequest;
    const NAME: &'static str = "SaslAuthenticate";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(
        ctx: &RequestContext,
        request: SaslAuthenticateRequest,
    ) -> Reply<SaslAuthenticateResponse> {
        let (connection, version) = (Arc::clone(&ctx.connection), ctx.version);
        let services = Arc::clone(&ctx.services);
        let clock = Arc::clone(&services.clock);
        // The connection's later requests depend on the result, so they must wait.
        Reply::Held(Box::pin(async move {
            let response = match connection.client.reauthenticate(&request.auth_bytes, &clock).await
            {
                Ok(response) => response,
                Err(None) => {
                    return Reply::Done(HandlerOutput::Disconnect(
                        "a Kerberos token was replayed".to_owned(),
                    ));
                }
                Err(Some(failure)) => {
                    let delay = services.configuration().broker.security.failure_delay;
                    clock.sleep_until(clock.now().mono.plus(delay)).await;
                    failure
                }
            };
            Reply::message(match version {
                LIFETIME_FROM.. => response,
                _ => response.with_session_lifetime_ms(0),
            })
        }))
    }
}
