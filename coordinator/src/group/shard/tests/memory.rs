//! Tests the memory that a shard counts, and what it asks for before a request.

use super::fixture::{Fixture, GROUP, old_join, rejoin, simple_commit};
use crate::group::request::Input;
use crate::shard::{MemoryDemand, ReplyToken, Shard};

const TOKEN: ReplyToken = ReplyToken(0);

#[test]
fn only_new_offsets_and_members_need_memory() {
    let mut fixture = Fixture::new();
    let commit = |topic| Input::CommitOffsets(TOKEN, simple_commit(topic, 2));
    let join = Input::Join(TOKEN, old_join("b"));
    for input in [&commit("t"), &join] {
        assert!(matches!(fixture.shard.demand_of(input), MemoryDemand::New(_)));
    }
    let restore = Input::RestoreOffsets(TOKEN, simple_commit("t", 2));
    assert_eq!(fixture.shard.demand_of(&restore), MemoryDemand::None);

    fixture.commit(simple_commit("t", 1)).unwrap();
    let members = fixture.stable(&["a"]);
    for input in [commit("t"), Input::Join(TOKEN, rejoin("a", &members[0]))] {
        assert_eq!(fixture.shard.demand_of(&input), MemoryDemand::None);
    }
    let mut longer = simple_commit("t", 2);
    longer.topics[0].partitions[0].metadata = Some("m".repeat(1_000).into());
    for input in [commit("other"), join, Input::CommitOffsets(TOKEN, longer)] {
        assert!(matches!(fixture.shard.demand_of(&input), MemoryDemand::Growth(_)));
    }
}

#[test]
fn a_large_group_counts_at_once_and_after_a_restart_until_it_is_deleted() {
    let mut fixture = Fixture::new();
    fixture.commit(simple_commit("t", 1)).unwrap();
    let tokens = [1, 2, 3].map(|count| {
        let mut join = old_join("a");
        join.protocols[0].metadata = vec![0; 100_000].into();
        let token = fixture.join(join);
        assert_eq!(fixture.shard.memory_bytes() / 100_000, count);
        token
    });
    fixture.end_initial_delay();
    let members = fixture.sync_all(&tokens);
    fixture.restart();
    assert_eq!(fixture.shard.memory_bytes() / 100_000, 3);
    fixture.advance_ms(1_000);
    for (member, left) in members.iter().zip([2, 2, 0]) {
        fixture.leave(&[(member, None)]);
        assert!(fixture.shard.memory_bytes() / 100_000 <= left);
    }
    let token = fixture.token();
    fixture.step(Input::DeleteGroups(token, vec![GROUP.into()]));
    assert_eq!(fixture.shard.memory_bytes(), 0);
}
