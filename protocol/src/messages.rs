//! Request and response messages, re-exported from kafka-protocol, and Ottla's tagged fields in them.
//!
//! This module decodes only bodies that have passed the guard.
//! Invariant: `decode` neither panics nor aborts.

mod authorizer_settings;
mod blocks_rebalance;
mod damaged_logs;
mod directory_failure;
mod directory_stall;
mod failed_tls_reloads;
mod reserved_space;
mod share_delivery_stats;
mod tiered_status;

use bytes::Bytes;
pub use kafka_protocol::messages::*;
pub use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

pub use self::authorizer_settings::AuthorizerSettings;
pub use self::blocks_rebalance::BlocksRebalance;
pub use self::damaged_logs::DamagedLog;
pub use self::directory_failure::DirectoryFailure;
pub use self::directory_stall::DirectoryStall;
pub use self::failed_tls_reloads::FailedTlsReloads;
pub use self::reserved_space::ReservedSpace;
pub use self::share_delivery_stats::{ShareDeliveryStats, ShareWait};
pub use self::tiered_status::TieredPartitionStatus;
use crate::guard::{CheckedBody, GuardError};

/// Why a request body cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Guard(#[from] GuardError),
    /// Usually a string with invalid UTF-8.
    #[error("the request cannot be decoded: {0}")]
    Message(String),
    #[error("cannot decode a request with API key {admitted} as API key {wanted}")]
    Key { admitted: i16, wanted: i16 },
}

impl CheckedBody {
    /// Decodes the body. Strings and records remain slices of the body.
    ///
    /// # Errors
    /// A string is not UTF-8, kafka-protocol lacks the version, or `R` has a different API key.
    pub fn decode<R: Request>(&self) -> Result<R, DecodeError> {
        if self.api_key() != R::KEY {
            return Err(DecodeError::Key { admitted: self.api_key(), wanted: R::KEY });
        }
        R::decode(&mut self.body().clone(), self.version())
            .map_err(|error| DecodeError::Message(error.to_string()))
    }
}

/// Checks a body with the guard, then decodes it. To reserve memory between the two steps, use
/// [`CheckedBody`].
///
/// # Errors
/// The guard or the decoder rejects the body.
pub fn decode_request<R: Request>(version: i16, body: Bytes) -> Result<R, DecodeError> {
    CheckedBody::new(R::KEY, version, body)?.decode()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_guarded_and_decoded() {
        let request: MetadataRequest =
            decode_request(1, Bytes::from_static(&[0, 0, 0, 1, 0, 2, b'h', b'i'])).expect("sound");
        let topics = request.topics.expect("one topic");
        assert_eq!(topics[0].name.as_ref().map(|name| name.0.as_str()), Some("hi"));
        let bomb = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff]);
        assert!(matches!(
            decode_request::<MetadataRequest>(1, bomb),
            Err(DecodeError::Guard(GuardError::TooLong { .. }))
        ));
        let not_utf8 = Bytes::from_static(&[0, 0, 0, 1, 0, 1, 0xff]);
        assert!(matches!(
            decode_request::<MetadataRequest>(1, not_utf8),
            Err(DecodeError::Message(_))
        ));
        let other = CheckedBody::new(3, 1, Bytes::from_static(&[0xff; 4])).expect("sound");
        assert!(matches!(other.decode::<FetchRequest>(), Err(DecodeError::Key { .. })));
    }
}
