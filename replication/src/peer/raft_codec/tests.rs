//! Tests that every message round-trips, and that truncated, corrupt or random bytes cause at most an error.

use openraft::impls::leader_id_std::LeaderId;
use ottla_protocol::model::{NodeId, Uuid};
use proptest::prelude::*;

use super::*;

fn replica() -> impl Strategy<Value = ReplicaId> {
    (any::<i32>(), 0..4_u128)
        .prop_map(|(node, id)| ReplicaId { node: NodeId(node), directory: Uuid::from_u128(id) })
}

fn any_vote() -> impl Strategy<Value = Vote> {
    (any::<u64>(), replica(), any::<bool>()).prop_map(|(term, voted_for, committed)| Vote {
        leader_id: LeaderId { term, voted_for },
        committed,
    })
}

fn any_log_id() -> impl Strategy<Value = LogId> {
    (any::<u64>(), any::<u64>())
        .prop_map(|(term, index)| LogId::new(CommittedLeaderId::new(term), index))
}

fn any_membership() -> impl Strategy<Value = Membership> {
    let voters = || prop::collection::btree_set(replica(), 1..5);
    (prop::collection::vec(voters(), 0..3), prop::collection::vec(replica(), 0..3))
        .prop_map(|(configs, learners)| Membership::new_with_defaults(configs, learners))
}

/// The content of a generated entry. A stored batch is given by its length.
#[derive(Clone, Debug)]
enum Kind {
    Blank,
    Members(Membership),
    Stored(u8),
    Received(Vec<u8>),
    LogStart(i64),
    Remote(RemoteState),
}

fn any_remote_state() -> impl Strategy<Value = RemoteState> {
    let note = prop::collection::vec(any::<u8>(), 0..30);
    (1..=u64::MAX, 0..=i64::MAX, 0..=i64::MAX, note).prop_map(
        |(generation, start, uploaded, note)| {
            let (start, uploaded) = (Offset(start), Offset(uploaded));
            RemoteState { generation, start, uploaded, upload_state: note.into() }
        },
    )
}

fn kind() -> impl Strategy<Value = Kind> {
    prop_oneof![
        Just(Kind::Blank),
        any_membership().prop_map(Kind::Members),
        any::<u8>().prop_map(Kind::Stored),
        prop::collection::vec(any::<u8>(), 0..30).prop_map(Kind::Received),
        any::<i64>().prop_map(Kind::LogStart),
        any_remote_state().prop_map(Kind::Remote),
    ]
}

/// A batch of `len` bytes, valid in the fields that the codec checks.
fn batch(base: i64, term: u64, len: usize) -> Bytes {
    let mut bytes = vec![base as u8; len];
    bytes[..8].copy_from_slice(&base.to_be_bytes());
    bytes[8..12].copy_from_slice(&(len as i32 - 12).to_be_bytes());
    bytes[12..16].copy_from_slice(&(term as i32).to_be_bytes());
    bytes.into()
}

/// A request, and the request that the follower should see.
fn request(
    (vote, prev, commit): (Vote, Option<LogId>, Option<LogId>),
    first: u64,
    kinds: Vec<Kind>,
) -> (AppendEntriesRequest<TypeConfig>, Vec<String>) {
    let mut offset = 0;
    let mut expected = Vec::new();
    let mut entries = Vec::new();
    for (index, kind) in (first..).zip(kinds) {
        let term = index % 5;
        let (payload, text) = match kind {
            Kind::Blank => (Payload::Blank, "blank".to_owned()),
            Kind::Members(members) => {
                (Payload::Membership(members.clone()), format!("{members:?}"))
            }
            Kind::Stored(len) => {
                // Every batch contains its offset and its length. Some are followed by an offset gap.
                let (base, end) = (Offset(offset), Offset(offset + 1));
                offset += if len % 3 == 0 { 5 } else { 1 };
                let bytes = 16 + u32::from(len);
                let text = format!("{:?}", batch(base.get(), term, bytes as usize));
                (Payload::Batch(Batch::Stored { base, end, bytes }), text)
            }
            Kind::Received(bytes) => {
                let bytes = Bytes::from(bytes);
                (Payload::Batch(Batch::Received(bytes.clone())), format!("{bytes:?}"))
            }
            Kind::LogStart(offset) => {
                (Payload::Batch(Batch::LogStart(Offset(offset))), format!("start {offset}"))
            }
            Kind::Remote(remote) => {
                let text = format!("{remote:?}");
                (Payload::Batch(Batch::Remote(Arc::new(remote))), text)
            }
        };
        let term = CommittedLeaderId::new(term);
        expected.push(format!("{term} {index} {text}"));
        entries.push(Entry { term, index, payload });
    }
    (AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit: commit }, expected)
}

/// The log that [`request`] refers to.
fn log(
    request: &AppendEntriesRequest<TypeConfig>,
) -> impl Fn(Offset, Offset) -> io::Result<Vec<Bytes>> {
    let stored: Vec<_> = request
        .entries
        .iter()
        .filter_map(|entry| match entry.payload {
            Payload::Batch(Batch::Stored { base, end, bytes }) => {
                Some((base, end, batch(base.get(), entry.term.term, bytes as usize)))
            }
            _ => None,
        })
        .collect();
    move |base, end| {
        let within = stored.iter().filter(|(from, upto, _)| *from >= base && *upto <= end);
        // In two buffers, like a batch in the tail cache.
        Ok(within.flat_map(|(_, _, bytes)| [bytes.slice(..10), bytes.slice(10..)]).collect())
    }
}

fn encode(request: &AppendEntriesRequest<TypeConfig>) -> (Vec<u8>, Vec<u8>) {
    let part = AppendPart { request, prev: request.prev_log_id, entries: &request.entries };
    let (mut head, mut payload) = (Vec::new(), Vec::new());
    put_append(&mut head, &mut payload, &part, log(request)).unwrap();
    (head, payload.concat())
}

fn reader(bytes: &[u8]) -> WireReader {
    WireReader::new(Bytes::copy_from_slice(bytes))
}

fn assert_round_trip<T: std::fmt::Debug + PartialEq>(
    value: &T,
    put: impl Fn(&mut Vec<u8>, &T),
    read: impl Fn(&mut WireReader) -> Decoded<T>,
) -> Result<(), TestCaseError> {
    let mut out = Vec::new();
    put(&mut out, value);
    let mut whole = reader(&out);
    let decoded = read(&mut whole);
    prop_assert_eq!(decoded.as_ref(), Ok(value));
    prop_assert_eq!(whole.finish(), Ok(()));
    for len in 0..out.len() {
        prop_assert!(read(&mut reader(&out[..len])).is_err(), "cut at {}", len);
    }
    Ok(())
}

proptest! {
    #[test]
    fn appends_round_trip(
        words in (any_vote(), prop::option::of(any_log_id()), prop::option::of(any_log_id())),
        first in 0..u64::MAX - 100,
        kinds in prop::collection::vec(kind(), 0..12),
    ) {
        let (request, expected) = request(words, first, kinds);
        let (head, payload) = encode(&request);
        let mut read = reader(&head);
        let decoded = read_append(&mut read, payload.clone().into()).unwrap();
        prop_assert_eq!(read.finish(), Ok(()));
        prop_assert_eq!(decoded.vote, request.vote);
        prop_assert_eq!(decoded.prev_log_id, request.prev_log_id);
        prop_assert_eq!(decoded.leader_commit, request.leader_commit);
        let seen: Vec<_> = decoded.entries.iter().map(|entry| {
            let text = match &entry.payload {
                Payload::Blank => "blank".to_owned(),
                Payload::Membership(members) => format!("{members:?}"),
                Payload::Batch(Batch::Received(bytes)) => format!("{bytes:?}"),
                Payload::Batch(Batch::LogStart(offset)) => format!("start {offset}"),
                Payload::Batch(Batch::Remote(remote)) => format!("{remote:?}"),
                Payload::Batch(other) => format!("{other}"),
            };
            format!("{} {} {text}", entry.term, entry.index)
        }).collect();
        prop_assert_eq!(seen, expected);
        // A truncated or overlong append is rejected.
        for len in 0..head.len() {
            prop_assert!(read_append(&mut reader(&head[..len]), payload.clone().into()).is_err());
        }
        let longer: Bytes = [&payload[..], b"x"].concat().into();
        prop_assert!(read_append(&mut reader(&head), longer).is_err());
    }

    #[test]
    fn votes_round_trip(
        vote in any_vote(), last in prop::option::of(any_log_id()), flag: bool,
    ) {
        let mut request = VoteRequest::new(vote, last);
        request.leadership_transfer_from = flag.then_some(vote);
        assert_round_trip(&request, put_vote_request, read_vote_request)?;
        let response = VoteResponse { vote, vote_granted: flag, last_log_id: last };
        assert_round_trip(&response, put_vote_response, read_vote_response)?;
    }

    #[test]
    fn append_responses_round_trip(vote in any_vote()) {
        for response in [
            AppendResponse::Success,
            AppendResponse::Conflict,
            AppendResponse::HigherVote(vote),
        ] {
            assert_round_trip(&response, put_append_response, read_append_response)?;
        }
    }

    #[test]
    fn transfers_round_trip(
        (from, actual) in (any_vote(), any_vote()), to in replica(),
        (expected_log, actual_log) in
            (prop::option::of(any_log_id()), prop::option::of(any_log_id())),
    ) {
        let request = TransferLeaderRequest::new(from, to, expected_log);
        assert_round_trip(&request, put_transfer, read_transfer)?;
        for response in [
            Ok(()),
            Err(TransferLeaderError::VoteChanged { expected: from, actual }),
            Err(TransferLeaderError::LogNotFlushed { expected: expected_log, actual: actual_log }),
        ] {
            assert_round_trip(&response, put_transfer_response, read_transfer_response)?;
        }
    }

    #[test]
    fn snapshots_round_trip(
        last_log_id in prop::option::of(any_log_id()),
        at in prop::option::of(any_log_id()),
        members in any_membership(),
        vote in any_vote(),
    ) {
        let last_membership = StoredMembership::new(at, members);
        assert_round_trip(&SnapshotMeta { last_log_id, last_membership }, put_snapshot_meta, read_snapshot_meta)?;
        assert_round_trip(&SnapshotResponse::new(vote), put_snapshot_response, read_snapshot_response)?;
    }

    #[test]
    fn any_bytes_are_a_message_or_an_error(
        head in prop::collection::vec(any::<u8>(), 0..300),
        payload in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let _append = read_append(&mut reader(&head), payload.into());
        let _vote = read_vote_request(&mut reader(&head));
        let _answer = read_vote_response(&mut reader(&head));
        let _appended = read_append_response(&mut reader(&head));
        let _transfer = read_transfer(&mut reader(&head));
        let _transferred = read_transfer_response(&mut reader(&head));
        let _snapshot = read_snapshot_meta(&mut reader(&head));
    }

    #[test]
    fn changed_bytes_of_an_append_never_panic(
        words in (any_vote(), prop::option::of(any_log_id()), prop::option::of(any_log_id())),
        kinds in prop::collection::vec(kind(), 1..6),
        at: prop::sample::Index,
        to: u8,
    ) {
        let (request, _) = request(words, 1, kinds);
        let (mut head, payload) = encode(&request);
        let at = at.index(head.len());
        head[at] = to;
        if let Ok(read) = read_append(&mut reader(&head), payload.clone().into()) {
            let batches: usize = read.entries.iter().map(|entry| match &entry.payload {
                Payload::Batch(Batch::Received(bytes)) => bytes.len(),
                _ => 0,
            }).sum();
            prop_assert_eq!(batches, payload.len());
        }
    }
}

fn blank(index: u64) -> Entry {
    Entry { term: CommittedLeaderId::new(1), index, payload: Payload::Blank }
}

fn plain(entries: Vec<Entry>) -> AppendEntriesRequest<TypeConfig> {
    let leader_id = LeaderId { term: 1, voted_for: ReplicaId::default() };
    let vote = Vote { leader_id, committed: true };
    AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None }
}

#[test]
fn consecutive_batches_are_fetched_in_one_read() {
    let stored = |index, base, end| Entry {
        payload: Payload::Batch(Batch::Stored { base: Offset(base), end: Offset(end), bytes: 20 }),
        ..blank(index)
    };
    // A blank entry takes no offset and does not split the read; an offset gap does.
    let entries =
        vec![stored(1, 0, 4), stored(2, 4, 5), blank(3), stored(4, 5, 9), stored(5, 20, 21)];
    let request = plain(entries);
    let part = AppendPart { request: &request, prev: None, entries: &request.entries };
    let (mut head, mut payload, mut fetched) = (Vec::new(), Vec::new(), Vec::new());
    put_append(&mut head, &mut payload, &part, |base, end| {
        fetched.push((base.get(), end.get()));
        let starts: &[i64] = if base == Offset(0) { &[0, 4, 5] } else { &[20] };
        Ok(starts.iter().map(|start| batch(*start, 1, 20)).collect())
    })
    .unwrap();
    assert_eq!(fetched, [(0, 9), (20, 21)]);
}

#[test]
fn the_sender_rejects_invalid_appends() {
    let encode = |entries, log: fn(Offset, Offset) -> io::Result<Vec<Bytes>>| {
        let request = plain(entries);
        let part = AppendPart { request: &request, prev: None, entries: &request.entries };
        put_append(&mut Vec::new(), &mut Vec::new(), &part, log).unwrap_err()
    };
    let gap = encode(vec![blank(1), blank(3)], |_, _| Ok(vec![]));
    assert!(matches!(gap, EncodeError::Codec(CodecError::Unsendable(_))));
    let stored = || Entry {
        payload: Payload::Batch(Batch::Stored { base: Offset(0), end: Offset(1), bytes: 20 }),
        ..blank(1)
    };
    let short = encode(vec![stored()], |_, _| Ok(vec![Bytes::from_static(b"123")]));
    assert!(matches!(short, EncodeError::Size { expected: 20, got: 3, .. }));
    let failed = encode(vec![stored()], |_, _| Err(io::ErrorKind::Other.into()));
    assert!(matches!(failed, EncodeError::Read { .. }));
    // The log was truncated and rewritten since the entry was read: the term or the batch differs.
    let newer = encode(vec![stored()], |_, _| Ok(vec![batch(0, 2, 20)]));
    assert!(matches!(newer, EncodeError::Replaced { base: Offset(0), term: 1 }));
    let other = encode(vec![stored()], |_, _| Ok(vec![batch(1, 1, 20)]));
    assert!(matches!(other, EncodeError::Replaced { .. }));
}

#[test]
fn a_small_frame_cannot_make_a_million_entries() {
    let entries = (0..=APPEND_ENTRIES_MAX as u64).map(blank).collect();
    let (head, payload) = encode(&plain(entries));
    let refused = read_append(&mut reader(&head), payload.into());
    assert!(matches!(refused, Err(CodecError::Count { what: "entries", .. })));
}
