//! WriteTxnMarkers v2, in which each marker carries its transaction version (KIP-1228).
//!
//! Invariant: v1 is encoded exactly as by kafka-protocol, which only supports v1.

use anyhow::Result;
use bytes::BytesMut;
use kafka_protocol::messages as kafka;
use kafka_protocol::messages::write_txn_markers_request as markers;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, VersionRange,
};

use super::primitives::{Tags, get_array, get_array_len, get_items, get_tags};
use super::primitives::{put_array, put_len, put_tags};

const VERSIONS: VersionRange = VersionRange { min: 1, max: 2 };
/// The only version in kafka-protocol. Unchanged parts are encoded with it.
const KAFKA_PROTOCOL: i16 = 1;
const TRANSACTION_VERSION_FROM: i16 = 2;

/// Writes commit or abort markers to partitions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct WriteTxnMarkersRequest {
    pub markers: Vec<WritableTxnMarker>,
    pub unknown_tagged_fields: Tags,
}

/// The marker that ends one producer's transaction.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct WritableTxnMarker {
    pub fields: markers::WritableTxnMarker,
    /// The `transaction.version` under which the coordinator ended the transaction. 0 before v2, which lacks
    /// the field.
    pub transaction_version: i8,
}

impl Encodable for WriteTxnMarkersRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        put_len(buf, self.markers.len())?;
        for marker in &self.markers {
            let fields = &marker.fields;
            buf.put_i64(fields.producer_id.0);
            buf.put_i16(fields.producer_epoch);
            buf.put_u8(u8::from(fields.transaction_result));
            put_array(buf, &fields.topics, KAFKA_PROTOCOL)?;
            buf.put_i32(fields.coordinator_epoch);
            if version >= TRANSACTION_VERSION_FROM {
                buf.put_i8(marker.transaction_version);
            }
            put_tags(buf, &fields.unknown_tagged_fields)?;
        }
        put_tags(buf, &self.unknown_tagged_fields)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.len())
    }
}

impl Decodable for WriteTxnMarkersRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        let len = get_array_len(buf)?;
        let markers = get_items(buf, len, |buf| {
            let fields = markers::WritableTxnMarker::default()
                .with_producer_id(buf.try_get_i64()?.into())
                .with_producer_epoch(buf.try_get_i16()?)
                .with_transaction_result(buf.try_get_i8()? != 0)
                .with_topics(get_array(buf, KAFKA_PROTOCOL)?)
                .with_coordinator_epoch(buf.try_get_i32()?);
            let present = version >= TRANSACTION_VERSION_FROM;
            let transaction_version = if present { buf.try_get_i8()? } else { 0 };
            let fields = fields.with_unknown_tagged_fields(get_tags(buf)?);
            Ok(WritableTxnMarker { fields, transaction_version })
        })?;
        Ok(Self { markers, unknown_tagged_fields: get_tags(buf)? })
    }
}

impl Message for WriteTxnMarkersRequest {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for WriteTxnMarkersRequest {
    fn header_version(_version: i16) -> i16 {
        kafka::WriteTxnMarkersRequest::header_version(KAFKA_PROTOCOL)
    }
}

impl Request for WriteTxnMarkersRequest {
    const KEY: i16 = <kafka::WriteTxnMarkersRequest as Request>::KEY;
    type Response = WriteTxnMarkersResponse;
}

/// The response, which is the same in both versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct WriteTxnMarkersResponse(pub kafka::WriteTxnMarkersResponse);

impl Encodable for WriteTxnMarkersResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> Result<()> {
        self.0.encode(buf, KAFKA_PROTOCOL)
    }

    fn compute_size(&self, _version: i16) -> Result<usize> {
        self.0.compute_size(KAFKA_PROTOCOL)
    }
}

impl Decodable for WriteTxnMarkersResponse {
    fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> Result<Self> {
        kafka::WriteTxnMarkersResponse::decode(buf, KAFKA_PROTOCOL).map(Self)
    }
}

impl Message for WriteTxnMarkersResponse {
    const VERSIONS: VersionRange = VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for WriteTxnMarkersResponse {
    fn header_version(_version: i16) -> i16 {
        kafka::WriteTxnMarkersResponse::header_version(KAFKA_PROTOCOL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::decode_request;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::StrBytes;

    fn request() -> WriteTxnMarkersRequest {
        let topic = markers::WritableTxnMarkerTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partition_indexes(vec![3]);
        let fields = markers::WritableTxnMarker::default()
            .with_producer_id(7.into())
            .with_producer_epoch(2)
            .with_transaction_result(true)
            .with_topics(vec![topic])
            .with_coordinator_epoch(5);
        let markers = vec![WritableTxnMarker { fields, transaction_version: 2 }];
        WriteTxnMarkersRequest { markers, ..WriteTxnMarkersRequest::default() }
    }

    #[test]
    fn version_2_has_the_transaction_version() {
        let mut request = request();
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 2).expect("encodes");
        let expected = [
            &[2, 0, 0, 0, 0, 0, 0, 0, 7, 0, 2, 1, 2, 2, b't', 2, 0, 0, 0, 3, 0][..],
            &[0, 0, 0, 5, 2, 0, 0],
        ];
        assert_eq!(wire, expected.concat());
        let decoded: WriteTxnMarkersRequest = decode_request(2, wire.freeze()).expect("sound");
        assert_eq!(decoded, request);
        let mut wire = BytesMut::new();
        request.encode(&mut wire, 1).expect("encodes");
        request.markers[0].transaction_version = 0;
        let decoded: WriteTxnMarkersRequest = decode_request(1, wire.freeze()).expect("sound");
        assert_eq!(decoded, request);
    }

    #[test]
    fn version_1_matches_kafka_protocol() {
        let request = request();
        let fields = request.markers.iter().map(|marker| marker.fields.clone()).collect();
        let theirs = kafka::WriteTxnMarkersRequest::default().with_markers(fields);
        let (mut ours, mut expected) = (BytesMut::new(), BytesMut::new());
        request.encode(&mut ours, 1).expect("encodes");
        theirs.encode(&mut expected, 1).expect("encodes");
        assert_eq!(ours, expected);
    }
}
