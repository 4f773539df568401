//! The encoding of a request that one broker forwards to another, and of its response.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_console::SearchFilter;
use ottla_protocol::model::Offset;
use ottla_security::Principal;
use serde::{Deserialize, Serialize};

use crate::client_session::ClientSession;

/// The request header and the client's identity, sent with the body.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) key: i16,
    pub(super) version: i16,
    pub(super) correlation: i32,
    pub(super) client: Option<String>,
    pub(super) listener: String,
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    /// The broker that the client is connected to.
    #[serde(rename = "through")]
    pub(super) origin_node: i32,
    #[serde(flatten)]
    pub(super) identity: ClientIdentity,
    /// Whether the response may include a throttle time.
    #[serde(default, rename = "takes_pause")]
    pub(super) supports_throttle: bool,
    /// Whether the request is for the receiving broker, which need not be the controller.
    #[serde(default)]
    pub(super) is_for_broker: bool,
    /// The record filter of a console search.
    ///
    /// The serialized name changes whenever matching or its result does. A broker of another release then
    /// ignores the field and returns whole batches, which the console's broker searches itself.
    #[serde(default, rename = "search_v2", skip_serializing_if = "Option::is_none")]
    pub(super) filter: Option<SearchFilter>,
    /// Replaces `filter` for a search that decodes records. A release that cannot decode ignores this field
    /// and returns all batches, which the console's broker then searches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) decoding_filter: Option<SearchFilter>,
    /// The same for a search by several fields, of which release 0.3 would apply only the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) combining_filter: Option<SearchFilter>,
    /// A larger response is replaced with an empty frame. Release 0.5 sends it whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) response_bytes_max: Option<usize>,
}

/// Who the forwarding broker has authenticated.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClientIdentity {
    /// The principal's type and name. Older brokers omit it.
    principal: Option<(String, String)>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    groups: BTreeSet<String>,
    /// Whether the client may request delegation tokens.
    may_delegate: bool,
}

impl ClientIdentity {
    pub(super) fn of(client: &ClientSession) -> Self {
        let Principal { kind, name, groups } = Principal::clone(&client.session().principal());
        Self {
            principal: Some((kind, name)),
            groups,
            may_delegate: client.session().may_delegate(),
        }
    }

    pub(super) fn into_session(self) -> ClientSession {
        let Self { principal, groups, may_delegate } = self;
        principal.map_or_else(ClientSession::default, |(kind, name)| {
            ClientSession::forwarded(Principal { kind, name, groups }, may_delegate)
        })
    }
}

/// The controller's response frame, with its metadata end offset and the client's throttle time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ForwardedResponse {
    pub(super) metadata_end: Offset,
    pub(super) throttle: Duration,
    pub(super) frame: Bytes,
}

impl ForwardedResponse {
    /// Without a throttle time, this is the first release's format: the offset, then the frame. A throttle
    /// time goes between them, and is flagged by inverting the offset's bits, which makes it negative.
    pub(super) fn pack(&self) -> Bytes {
        let mut packed = BytesMut::with_capacity(16 + self.frame.len());
        if self.throttle.is_zero() {
            packed.put_i64(self.metadata_end.0);
        } else {
            packed.put_i64(!self.metadata_end.0);
            packed.put_u64(u64::try_from(self.throttle.as_millis()).unwrap_or(u64::MAX));
        }
        packed.put_slice(&self.frame);
        packed.freeze()
    }

    /// `None` if the controller sent no response.
    pub(super) fn unpack(mut packed: Bytes) -> Option<Self> {
        let end = packed.try_get_i64().ok()?;
        if end >= 0 {
            return Some(Self {
                metadata_end: Offset(end),
                throttle: Duration::ZERO,
                frame: packed,
            });
        }
        let throttle = Duration::from_millis(packed.try_get_u64().ok()?);
        Some(Self { metadata_end: Offset(!end), throttle, frame: packed })
    }
}

pub(super) fn pack(envelope: &Envelope, body: &Bytes) -> Bytes {
    let head = serde_json::to_vec(envelope).unwrap_or_default();
    let mut packed = BytesMut::with_capacity(4 + head.len() + body.len());
    packed.put_u32(u32::try_from(head.len()).unwrap_or(u32::MAX));
    packed.put_slice(&head);
    packed.put_slice(body);
    packed.freeze()
}

pub(super) fn unpack(mut packed: Bytes) -> Option<(Envelope, Bytes)> {
    if packed.len() < 4 {
        return None;
    }
    let len = usize::try_from(packed.get_u32()).ok()?;
    if packed.len() < len {
        return None;
    }
    let head = packed.split_to(len);
    Some((serde_json::from_slice(&head).ok()?, packed))
}
