//! Offsets that a mirror copies.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, Timestamp, Uuid};

use super::fixture::*;
use crate::group::reply::{GroupError, Reply};
use crate::group::request::Input;
use crate::metadata::{
    MetadataImage, MetadataRecord, Mirror, MirrorPhase, MirrorRecord, MirrorState, MirrorTopic,
};

const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);

fn image(phase: MirrorPhase, generation: u64) -> Arc<MetadataImage> {
    let (id, name) = (Uuid::from_u128(42), "m".to_owned());
    let definition = Some(Mirror {
        source_cluster: "source".to_owned(),
        state: MirrorState::Active,
        topics: Vec::new(),
        exclude_topics: Vec::new(),
        groups: Vec::new(),
        exclude_groups: Vec::new(),
        bytes_per_second: None,
        replication_factor: None,
        copies_acls: true,
        copies_quotas: true,
    });
    let state = MirrorTopic {
        mirror: name.clone(),
        source_id: id,
        phase,
        generation,
        first_epoch: LeaderEpoch(100),
        complete_at: Timestamp(0),
        is_fenced: false,
        was_reversed: false,
        cutover_id: None,
        partitions: Vec::new(),
    };
    let records = [
        MetadataRecord::Mirror(MirrorRecord::Definition { name, definition }),
        MetadataRecord::Topic { name: "t".into(), id },
        MetadataRecord::Mirror(MirrorRecord::Topic { id, state }),
    ];
    let mut image = MetadataImage::default();
    image.apply_all(&records).unwrap();
    Arc::new(image)
}

fn mirroring() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.image = image(MirrorPhase::Mirroring, 1);
    fixture
}

/// Returns the offset of [`GROUP`] afterwards.
fn copy(fixture: &mut Fixture, group: &str, generation: u64, to: i64) -> Result<i64, GroupError> {
    let (token, mut request) = (fixture.token(), simple_commit("t", to));
    request.group_id = group.into();
    request.topics[0].partitions[0].leader_epoch = 3;
    fixture.step(Input::MirrorOffsets(token, request, vec![generation]));
    match fixture.replies[&token].clone() {
        Reply::CommitOffsets(result) => result.map(|_| fixture.fetch("t", 0)),
        other => panic!("answered {other:?}"),
    }
}

#[test]
fn a_copy_follows_the_source_but_never_rewinds_a_local_commit() {
    let mut fixture = mirroring();
    assert_eq!(copy(&mut fixture, GROUP, 1, 7), Ok(7));
    assert_eq!(copy(&mut fixture, GROUP, 1, 5), Ok(5));
    fixture.commit(simple_commit("t", 9)).unwrap();
    assert_eq!(copy(&mut fixture, GROUP, 1, 8), Ok(9));
    assert_eq!(copy(&mut fixture, GROUP, 1, 10), Ok(10));
    fixture.stable(&["a"]);
    assert_eq!(copy(&mut fixture, GROUP, 1, 11), Err(GroupError::NonEmptyGroup));
}

#[test]
fn a_late_request_cannot_undo_the_last_copy() {
    let mut fixture = mirroring();
    assert_eq!(copy(&mut fixture, GROUP, 2, 7), Err(GroupError::CoordinatorLoadInProgress));
    fixture.image = image(MirrorPhase::Stopping, 2);
    assert_eq!(copy(&mut fixture, GROUP, 2, 7), Ok(7));
    assert_eq!(copy(&mut fixture, GROUP, 1, 5), Ok(7));
}

#[test]
fn after_a_promotion_only_copied_commits_move_and_only_forward() {
    let mut fixture = mirroring();
    copy(&mut fixture, GROUP, 1, 7).unwrap();
    fixture.image = image(MirrorPhase::Promoted, 2);
    assert_eq!(copy(&mut fixture, GROUP, 2, 5), Ok(7));
    assert_eq!(copy(&mut fixture, GROUP, 2, 8), Ok(8));
    fixture.commit(simple_commit("t", 0)).unwrap();
    assert_eq!(copy(&mut fixture, GROUP, 2, 9), Ok(0), "an operator's reset stays");
    copy(&mut fixture, "new", 2, 9).unwrap();
    assert_eq!(fixture.shard.committed().count(), 1);
}

#[test]
fn a_copied_commit_expires_only_while_others_are_copied() {
    let mut fixture = mirroring();
    copy(&mut fixture, GROUP, 1, 7).unwrap();
    fixture.advance(MONTH);
    assert_eq!(copy(&mut fixture, "other", 1, 1), Ok(7));
    fixture.advance(fixture.settings.retention_check_interval);
    assert_eq!(fixture.fetch("t", 0), -1);
}

#[test]
fn a_local_commit_with_the_fetched_epoch_is_not_rewound() {
    let mut fixture = mirroring();
    copy(&mut fixture, GROUP, 1, 7).unwrap();
    let mut request = simple_commit("t", 9);
    request.topics[0].partitions[0].leader_epoch = 3;
    fixture.commit(request).unwrap();
    assert_eq!(copy(&mut fixture, GROUP, 1, 7), Ok(9));
}

#[test]
fn members_do_not_keep_a_missing_offset_from_being_copied() {
    let mut fixture = mirroring();
    fixture.stable(&["a"]);
    assert_eq!(copy(&mut fixture, GROUP, 1, 7), Ok(7));
    assert_eq!(copy(&mut fixture, GROUP, 1, 8), Err(GroupError::NonEmptyGroup));
    assert_eq!(fixture.fetch("t", 0), 7);
}
