//! Tests the encoding of the remote state and the order of its updates.

use ottla_protocol::model::{PartitionId, Uuid};
use proptest::prelude::*;

use super::*;
use crate::raft::journal::{Record, encode_frames};

const GROUP: GroupId = GroupId { topic: Uuid::from_u128(4), partition: PartitionId(2) };

fn any_state() -> impl Strategy<Value = RemoteState> {
    let upload = prop::collection::vec(any::<u8>(), 0..=RemoteState::UPLOAD_STATE_BYTES_MAX);
    (1..=u64::MAX, 0..=i64::MAX, 0..=i64::MAX, upload).prop_map(
        |(generation, start, uploaded, upload)| {
            let (start, uploaded) = (Offset(start), Offset(uploaded));
            RemoteState { generation, start, uploaded, upload_state: upload.into() }
        },
    )
}

fn remote_state(generation: u64, start: i64, copied: i64) -> RemoteState {
    RemoteState {
        generation,
        start: Offset(start),
        uploaded: Offset(copied),
        upload_state: Bytes::new(),
    }
}

proptest! {
    #[test]
    fn a_remote_state_round_trips(state in any_state()) {
        let bytes = state.encoded();
        prop_assert_eq!(RemoteState::decode(&bytes), Some(state.clone()));
        let framed = encode_remote_state(GROUP, &state);
        // Released versions read and write the file as a journal record.
        prop_assert_eq!(&framed, &encode_frames(&[Record::Remote(GROUP, state.clone().into())]));
        prop_assert_eq!(decode_remote_state(&framed), Some((GROUP, state)));
    }

    #[test]
    fn invalid_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..2_000)) {
        if let Some(state) = RemoteState::decode(&bytes) {
            prop_assert_eq!(&state.encoded()[..], &bytes[..]);
        }
        prop_assert_eq!(decode_remote_state(&bytes), None);
    }

    #[test]
    fn a_flipped_bit_is_detected(state in any_state(), bit in any::<prop::sample::Index>()) {
        let mut framed = encode_remote_state(GROUP, &state);
        // Padding may follow the body.
        let len = 24 + 1 + 20 + 2 + state.encoded().len();
        let bit = bit.index(len * 8);
        framed[bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(decode_remote_state(&framed), None);
    }
}

#[test]
fn the_first_of_two_conflicting_updates_wins() {
    let (first, second) = (remote_state(1, 0, 10), remote_state(1, 0, 20));
    let current = RemoteState::apply(None, &first).unwrap();
    assert_eq!(RemoteState::apply(Some(&current), &second), None);
    assert_eq!(
        RemoteState::apply(Some(&current), &current),
        None,
        "an update does not apply twice"
    );
    assert_eq!(
        RemoteState::apply(Some(&current), &remote_state(4, 0, 30)),
        Some(remote_state(4, 0, 30))
    );
}

#[test]
fn the_start_never_goes_back() {
    let current = remote_state(1, 7, 10);
    assert_eq!(
        RemoteState::apply(Some(&current), &remote_state(2, 3, 12)),
        Some(remote_state(2, 7, 12))
    );
}

#[test]
fn an_invalid_state_is_not_proposed() {
    let high_watermark = Offset(10);
    let current = remote_state(1, 0, 5);
    let check = |state: &RemoteState| state.check(Some(&current), high_watermark);
    check(&remote_state(2, 0, 10)).unwrap();
    assert!(matches!(check(&remote_state(3, 0, 10)), Err(RemoteStateError::Stale(Some(_)))));
    assert!(matches!(check(&remote_state(1, 0, 10)), Err(RemoteStateError::Stale(Some(_)))));
    let upload_state = Bytes::from(vec![0; RemoteState::UPLOAD_STATE_BYTES_MAX + 1]);
    for wrong in [
        remote_state(2, 0, 11),
        remote_state(2, 11, 0),
        remote_state(2, -1, 0),
        RemoteState { upload_state, ..remote_state(2, 0, 10) },
    ] {
        assert!(matches!(check(&wrong), Err(RemoteStateError::Invalid(_))), "{wrong:?}");
    }
}
