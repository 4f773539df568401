//! What users of the console ask of another broker, which leads or coordinates what they look at.
//!
//! Owns: the envelope with who they are, and searching for them where the records are. Never: their rights:
//! that broker asks for them.

use std::time::Duration;

use bytes::Bytes;
use ottla_console::{Question, Sieve};
use ottla_protocol::model::NodeId;

use super::{Answered, CALL_MAX, Envelope, pack};
use crate::api::handler::Outcome;
use crate::cluster::FORWARD;
use crate::net::response::ResponseFrame;
use crate::services::Services;
use crate::visitor::ConnectionInfo;

/// On a busy broker a search gets little of the processor. The silence of one that is gone ends with its
/// link.
const SEARCH_MAX: Duration = Duration::from_secs(300);

/// Has another broker answer a user of the console, and gives the answer's frame.
///
/// # Errors
/// Why there is none.
pub(crate) async fn to_broker(
    services: &Services,
    connection: &ConnectionInfo,
    (node, client): (NodeId, &str),
    question: Question,
) -> Result<Bytes, String> {
    let cluster = services.cluster().ok_or("there is no other broker")?;
    let envelope = Envelope {
        key: question.api_key,
        version: question.api_version,
        correlation: 0,
        client: Some(client.to_owned()),
        listener: connection.listener.to_string(),
        peer: connection.peer,
        local: connection.local,
        through: services.node_id.0,
        principal: Some(connection.visitor.names()),
        may_delegate: connection.visitor.session().may_delegate(),
        takes_pause: true,
        is_for_broker: true,
        sieve: question.sieve,
    };
    let packed = pack(&envelope, &question.body);
    let within = if envelope.sieve.is_some() { SEARCH_MAX } else { CALL_MAX };
    let called = cluster.peers.call(node, FORWARD, packed, within).await;
    let answered = called.map(Answered::unpack).map_err(|error| error.to_string())?;
    let Answered { pause, frame, .. } = answered.ok_or("it is not answered")?;
    if !pause.is_zero() {
        connection.visitor.pause_until(services.clock.now().mono.plus(pause));
    }
    Ok(frame)
}

/// What a search that another broker passed on finds in the answer to its Fetch.
pub(crate) async fn sifted(services: &Services, sieve: Sieve, outcome: Outcome) -> Outcome {
    let Outcome::Write(frame) = outcome else { return outcome };
    match services.searches.work(move || sieve.sift(frame.to_bytes())).await {
        Some(found) => Outcome::Write(ResponseFrame::of_bytes(found)),
        None => Outcome::Disconnect("the search has failed".to_owned()),
    }
}
