//! Checks with at least 88,000 malformed frames that decoding neither panics nor allocates more than the
//! guard estimated.
//!
//! For every API key and version in kafka-protocol, the inputs are random bytes and valid bodies that were
//! truncated, bit-flipped, spliced or given huge counts. Bodies that pass the guard are decoded under a
//! counting allocator. All input is derived from `SEED`. A failure prints the key, version and body.

use bytes::Bytes;
use ottla_allocations::{CountingAllocator, allocated};
use ottla_protocol::frame;
use ottla_protocol::guard::{self, sample};
use ottla_protocol::messages::*;
use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::search::first_at_or_after;
use ottla_protocol::records::validate::{TopicCompression, ValidationRules};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Codec, HEADER, NewRecord, validate};

const SEED: u64 = 0xbad_f00d;
const FRAMES_PER_VERSION: u64 = 340;

/// The memory allowed for a kafka-protocol error, which may carry a backtrace.
const ERROR_BYTES: usize = 256 << 10;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 8
    }

    fn below(&mut self, n: usize) -> usize {
        (self.next() % n.max(1) as u64) as usize
    }
}

/// Huge and negative counts and lengths.
const EXTREME_LENGTHS: &[&[u8]] = &[
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xfe],
    &[0x80, 0, 0, 0],
    &[0x7f, 0xff],
    &[0x80, 0],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x80, 0x80, 0x80, 0x80, 0x08],
    &[0xff, 0xff, 0x03],
    &[0, 0, 0x10, 0],
];

fn malformed_body(key: i16, version: i16, random: &mut Random) -> Vec<u8> {
    let mut body = sample::body(key, version, &mut || random.next()).expect("a version");
    match random.below(8) {
        0 => body.truncate(random.below(body.len())),
        1 | 2 => {
            for _ in 0..=random.below(3) {
                let at = random.below(body.len());
                if let Some(byte) = body.get_mut(at) {
                    *byte ^= 1 << random.below(8);
                }
            }
        }
        3 | 4 => {
            let huge = EXTREME_LENGTHS[random.below(EXTREME_LENGTHS.len())];
            let at = random.below(body.len());
            let end = (at + huge.len()).min(body.len());
            body.splice(at..end, huge.iter().copied());
        }
        5 => {
            let other = sample::body(key, version, &mut || random.next()).expect("a version");
            let (at, from) = (random.below(body.len()), random.below(other.len()));
            body.truncate(at);
            body.extend_from_slice(other.get(from..).unwrap_or_default());
        }
        6 => {
            let len = random.below(200);
            body = (0..len).map(|_| random.next() as u8).collect();
        }
        _ => {
            // Mostly zeros and ones, which get further into the parser than random bytes.
            let len = random.below(200);
            body = (0..len)
                .map(|_| match random.below(6) {
                    0 => random.next() as u8,
                    1 => 1,
                    2 => 2,
                    _ => 0,
                })
                .collect();
        }
    }
    body
}

macro_rules! decode_by_key {
    ($($name:ident($request:ident),)*) => {
        /// Checks and decodes a body, for any API key in kafka-protocol.
        fn decode(key: ApiKey, version: i16, body: Bytes) -> Result<(), DecodeError> {
            match key {
                $(ApiKey::$name => decode_request::<$request>(version, body).map(drop),)*
            }
        }
    };
}

decode_by_key! {
    Produce(ProduceRequest),
    Fetch(FetchRequest),
    ListOffsets(ListOffsetsRequest),
    Metadata(MetadataRequest),
    OffsetCommit(OffsetCommitRequest),
    OffsetFetch(OffsetFetchRequest),
    FindCoordinator(FindCoordinatorRequest),
    JoinGroup(JoinGroupRequest),
    Heartbeat(HeartbeatRequest),
    LeaveGroup(LeaveGroupRequest),
    SyncGroup(SyncGroupRequest),
    DescribeGroups(DescribeGroupsRequest),
    ListGroups(ListGroupsRequest),
    SaslHandshake(SaslHandshakeRequest),
    ApiVersions(ApiVersionsRequest),
    CreateTopics(CreateTopicsRequest),
    DeleteTopics(DeleteTopicsRequest),
    DeleteRecords(DeleteRecordsRequest),
    InitProducerId(InitProducerIdRequest),
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    AddOffsetsToTxn(AddOffsetsToTxnRequest),
    EndTxn(EndTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
    TxnOffsetCommit(TxnOffsetCommitRequest),
    DescribeAcls(DescribeAclsRequest),
    CreateAcls(CreateAclsRequest),
    DeleteAcls(DeleteAclsRequest),
    DescribeConfigs(DescribeConfigsRequest),
    AlterConfigs(AlterConfigsRequest),
    AlterReplicaLogDirs(AlterReplicaLogDirsRequest),
    DescribeLogDirs(DescribeLogDirsRequest),
    SaslAuthenticate(SaslAuthenticateRequest),
    CreatePartitions(CreatePartitionsRequest),
    CreateDelegationToken(CreateDelegationTokenRequest),
    RenewDelegationToken(RenewDelegationTokenRequest),
    ExpireDelegationToken(ExpireDelegationTokenRequest),
    DescribeDelegationToken(DescribeDelegationTokenRequest),
    DeleteGroups(DeleteGroupsRequest),
    ElectLeaders(ElectLeadersRequest),
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    OffsetDelete(OffsetDeleteRequest),
    DescribeClientQuotas(DescribeClientQuotasRequest),
    AlterClientQuotas(AlterClientQuotasRequest),
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
    Vote(VoteRequest),
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    EndQuorumEpoch(EndQuorumEpochRequest),
    DescribeQuorum(DescribeQuorumRequest),
    AlterPartition(AlterPartitionRequest),
    UpdateFeatures(UpdateFeaturesRequest),
    Envelope(EnvelopeRequest),
    FetchSnapshot(FetchSnapshotRequest),
    DescribeCluster(DescribeClusterRequest),
    DescribeProducers(DescribeProducersRequest),
    BrokerRegistration(BrokerRegistrationRequest),
    BrokerHeartbeat(BrokerHeartbeatRequest),
    UnregisterBroker(UnregisterBrokerRequest),
    DescribeTransactions(DescribeTransactionsRequest),
    ListTransactions(ListTransactionsRequest),
    AllocateProducerIds(AllocateProducerIdsRequest),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    ControllerRegistration(ControllerRegistrationRequest),
    GetTelemetrySubscriptions(GetTelemetrySubscriptionsRequest),
    PushTelemetry(PushTelemetryRequest),
    AssignReplicasToDirs(AssignReplicasToDirsRequest),
    ListConfigResources(ListConfigResourcesRequest),
    DescribeTopicPartitions(DescribeTopicPartitionsRequest),
    ShareGroupHeartbeat(ShareGroupHeartbeatRequest),
    ShareGroupDescribe(ShareGroupDescribeRequest),
    ShareFetch(ShareFetchRequest),
    ShareAcknowledge(ShareAcknowledgeRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateRaftVoter(UpdateRaftVoterRequest),
    InitializeShareGroupState(InitializeShareGroupStateRequest),
    ReadShareGroupState(ReadShareGroupStateRequest),
    WriteShareGroupState(WriteShareGroupStateRequest),
    DeleteShareGroupState(DeleteShareGroupStateRequest),
    ReadShareGroupStateSummary(ReadShareGroupStateSummaryRequest),
    StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest),
    StreamsGroupDescribe(StreamsGroupDescribeRequest),
    DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest),
    StreamsGroupTopologyDescriptionUpdate(StreamsGroupTopologyDescriptionUpdateRequest),
    UnregisterController(UnregisterControllerRequest),
}

#[test]
fn malformed_bodies_neither_panic_nor_allocate() {
    let (mut frames, mut admitted_frames, mut decoded_frames, mut worst) = (0, 0, 0, 0.0);
    for key in ApiKey::iter() {
        let versions = key.valid_versions();
        for version in versions.min..=versions.max {
            for n in 0..FRAMES_PER_VERSION {
                let seed = SEED ^ (key as u64) << 40 ^ (version as u64) << 32 ^ n;
                let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
                let body = Bytes::from(malformed_body(key as i16, version, &mut random));
                frames += 1;
                let context = || format!("{key:?} v{version}: {:02x?}", &body[..]);
                let (cost, bytes) = allocated(|| guard::check(key as i16, version, &body));
                assert_eq!(bytes, 0, "the guard allocates: {}", context());
                let Ok(cost) = cost else { continue };
                admitted_frames += 1;
                let ratio = cost.decoded_bytes as f64 / (body.len() + 256) as f64;
                worst = f64::max(worst, ratio);
                let (decoded, bytes) = allocated(|| decode(key, version, body.clone()));
                let allowed = match decoded {
                    Ok(()) => {
                        decoded_frames += 1;
                        cost.decoded_bytes
                    }
                    Err(DecodeError::Message(_)) => cost.decoded_bytes + ERROR_BYTES,
                    Err(error) => panic!("{error}: {}", context()),
                };
                assert!(
                    bytes <= allowed,
                    "{bytes} bytes allocated, {} estimated: {}",
                    cost.decoded_bytes,
                    context()
                );
            }
        }
    }
    println!("{frames} frames, {admitted_frames} admitted, {decoded_frames} decoded");
    println!("maximum estimated decoded bytes per frame byte: {worst:.1}");
    assert!(frames >= 88_000, "{frames} frames");
    assert!(decoded_frames > 1_000 && admitted_frames < frames / 2, "the frames are malformed");
    // A struct whose fields are nearly all empty takes up to this multiple of its wire size.
    assert!(worst < 64.0, "{worst}");
}

#[test]
fn malformed_headers_neither_panic_nor_allocate() {
    let mut random = Random(SEED);
    let (mut valid, mut invalid) = (0, 0);
    for _ in 0..50_000 {
        let len = random.below(40);
        let mut frame: Vec<u8> = (0..len).map(|_| random.next() as u8).collect();
        if random.below(2) == 0
            && let Some(head) = frame.first_chunk_mut::<10>()
        {
            // A key and a version that may exist, and a client id that may fit.
            head[..4].copy_from_slice(&[0, random.below(96) as u8, 0, random.below(14) as u8]);
            head[8..].copy_from_slice(&[0, random.below(12) as u8]);
        }
        let frame = Bytes::from(frame);
        let (parsed, bytes) = allocated(|| frame::parse_request(&frame));
        // `Bytes` becomes shared when it is first sliced.
        assert!(bytes <= 64, "{bytes} bytes for {:02x?}", &frame[..]);
        match parsed {
            Ok(request) => {
                valid += 1;
                assert!(request.body.len() <= frame.len() - 10);
            }
            Err(_) => invalid += 1,
        }
    }
    assert!(valid > 1_000 && invalid > 1_000, "{valid} valid, {invalid} invalid");
}

fn batch(codec: Codec, records: u8) -> Bytes {
    let mut builder = BatchBuilder::new(codec.into());
    for n in 0..records {
        let record = NewRecord { key: Some(&[n]), value: Some(&[n; 50]), ..NewRecord::at(NOW) };
        builder.push(record).expect("it fits");
    }
    builder.build().expect("it builds")
}

const NOW: Timestamp = Timestamp(1_700_000_000_000);

#[test]
fn valid_batches_are_validated_without_allocating() {
    let rules = ValidationRules::default();
    for records in [1, 250] {
        let bytes = batch(Codec::None, records);
        // The first slice of `Bytes` makes it shared, once.
        let bytes = bytes.slice(..);
        let (valid, allocated) = allocated(|| validate(&bytes, &rules, NOW));
        assert!(valid.is_ok());
        assert_eq!(allocated, 0, "{records} records");
    }
    for codec in Codec::ALL {
        let (few, many) = (batch(codec, 10), batch(codec, 250));
        let (few, many) = (few.slice(..), many.slice(..));
        let cost = |bytes: &Bytes| allocated(|| validate(bytes, &rules, NOW).expect("valid")).1;
        let (few, many) = (cost(&few), cost(&many));
        // snappy's buffer is as large as the batch. lz4's is the largest possible output of the block, up to
        // the frame's limit. No other allocation depends on the records.
        let block = match codec {
            Codec::Snappy => 250 * 70,
            Codec::Lz4 => 64 << 10,
            _ => 0,
        };
        assert!(many <= few + block, "{codec}: {few} for 10 records, {many} for 250");
    }
}

#[test]
fn malformed_batches_neither_panic_nor_allocate() {
    let rules = ValidationRules { decompressed_bytes_max: 1 << 20, ..ValidationRules::default() };
    let mut worst = 0;
    for codec in Codec::ALL {
        for n in 0..4_000u64 {
            let mut random = Random((SEED ^ n << 8 ^ codec as u64).wrapping_mul(0x9e37_79b9) | 1);
            let mut bytes = batch(codec, 1 + random.below(4) as u8).to_vec();
            for _ in 0..=random.below(4) {
                let at = HEADER + random.below(bytes.len() - HEADER);
                bytes[at] = random.next() as u8;
            }
            let mut header = BatchHeader::parse(&bytes).expect("a header");
            header.crc = header.compute_crc(&bytes[HEADER..]);
            bytes[..HEADER].copy_from_slice(&header.encode());
            let bytes = Bytes::from(bytes);
            let (_, allocated) = allocated(|| validate(&bytes, &rules, NOW));
            worst = worst.max(allocated);
            // The decoder's state, which does not depend on the data. For lz4 it follows from the frame's
            // maximum block size, and stays untouched until a block needs it.
            let state = if codec == Codec::Lz4 { 13 << 20 } else { 128 << 10 };
            let allowed = state + 64 * bytes.len();
            assert!(allocated <= allowed, "{codec}: {allocated} bytes for {:02x?}", &bytes[..]);
        }
    }
    println!("bytes allocated for a batch, at most: {worst}");
}

#[test]
fn searching_and_recompressing_do_not_expand_a_batch_in_memory() {
    let build = |codec: Codec| {
        let (mut batch, value) = (BatchBuilder::new(codec.into()), vec![7; 2_000_000]);
        for time in 0..5 {
            batch
                .push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(time)) })
                .unwrap();
        }
        batch.build().unwrap()
    };
    let (source, plain) = (build(Codec::Gzip), build(Codec::None));
    for codec in [Codec::None, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let rules = ValidationRules {
            compression: TopicCompression::Fixed(codec.into()),
            ..ValidationRules::default()
        };
        let (rebuilt, bytes) = allocated(|| validate(&source, &rules, Timestamp(0)));
        assert!(bytes < 4 << 20, "{codec}: {bytes}");
        if codec == Codec::None {
            assert!(rebuilt.unwrap_err().to_string().contains(&plain.len().to_string()));
            continue;
        }
        let batch = rebuilt.unwrap();
        let records =
            ottla_protocol::records::decompress::decompress(codec, &batch.payload, usize::MAX);
        assert!(records.unwrap() == plain[HEADER..], "{codec}");
        let (found, bytes) =
            allocated(|| first_at_or_after(&batch.header, &batch.payload, Timestamp(4), Offset(0)));
        assert_eq!(found, Some((Offset(4), Timestamp(4))));
        assert!(bytes < 1 << 20, "{codec}: {bytes}");
    }
}
