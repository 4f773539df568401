//! Tests a driver over a Raft group that rejects batches or does not commit them in time.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::EmptyNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use ottla_protocol::model::PartitionId;
use ottla_replication::raft::{
    self, Group, GroupId, GroupParts, OnDamage, ReplicaId, Snapshot, SnapshotContent, TypeConfig,
};
use tokio::sync::watch;

use super::*;

/// A network in which every peer is unreachable.
struct UnreachableNetwork;

fn unreachable() -> Unreachable<TypeConfig> {
    Unreachable::new(&io::Error::from(io::ErrorKind::HostUnreachable))
}

impl RaftNetworkFactory<TypeConfig> for UnreachableNetwork {
    type Network = Self;

    async fn new_client(&mut self, _: ReplicaId, _: &EmptyNode) -> Self {
        Self
    }
}

impl RaftNetworkV2<TypeConfig> for UnreachableNetwork {
    type SnapshotData = SnapshotContent;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn vote(
        &mut self,
        _: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn full_snapshot(
        &mut self,
        _: raft::Vote,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(StreamingError::Unreachable(unreachable()))
    }
}

impl Fixture {
    fn replica(&self) -> ReplicaId {
        let directory = self.replicas.directory_of(self.partition.name()).expect("a log directory");
        ReplicaId { node: NodeId(0), directory }
    }

    /// Runs the partition's group, whose one voter is this node, and waits until it leads.
    pub(in crate::runtime) async fn lead(&self) -> Arc<Group> {
        let journal = self.replicas.journal_of(self.partition.name()).expect("a log directory");
        let mut settings = raft::GroupSettings::new(Arc::new(now));
        // Long enough that the lease does not expire on a slow machine.
        settings.lease = Duration::from_secs(600);
        let parts = GroupParts {
            id: GroupId { topic: self.partition.topic_id(), partition: PartitionId(0) },
            replica: self.replica(),
            partition: Arc::clone(&self.partition),
            journal: journal.expect("a fresh disk"),
            settings,
            on_damage: OnDamage::Truncate,
        };
        let group =
            Group::start_with_network(parts, UnreachableNetwork).await.expect("a valid log");
        group.initialize(BTreeSet::from([self.replica()])).await.expect("a new group");
        let (sender, mut led) = watch::channel(false);
        group.on_leadership(Arc::new(move |_, now| {
            sender.send_replace(now.leads_here);
        }));
        group.elect().await;
        led.wait_for(|leads| *leads).await.expect("the group runs");
        group
    }

    /// Stops all commits by adding an unreachable voter.
    pub(in crate::runtime) async fn lose_majority(&self, group: &Arc<Group>) {
        let other = ReplicaId { node: NodeId(1), directory: Uuid::from_u128(99) };
        group.add_learner(other).await.expect("the one voter agrees");
        let voters = BTreeSet::from([self.replica(), other]);
        let changing = Arc::clone(group);
        // Bypass the group's wrapper, which would first wait for a response from the new voter.
        tokio::spawn(async move { changing.raft().change_membership(voters, false).await });
        let mut metrics = group.raft().metrics();
        loop {
            let voters = metrics.borrow_watched().membership_config.voter_ids().count();
            if voters == 2 {
                return;
            }
            metrics.changed().await.expect("the group runs");
        }
    }
}

fn commit_later(driver: &Driver<GroupShard>, offset: i64) -> ReplyHandle<Reply> {
    driver
        .submit(now(), |token| Input::CommitOffsets(token, commit(offset)).into())
        .expect("a shard")
}

#[tokio::test]
async fn a_rejected_commit_is_never_visible() {
    let fixture = Fixture::replicated();
    let _group = fixture.lead().await;
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    fixture.fill_disk();
    assert_eq!(committed(&driver, 2).await, Err(GroupError::NotCoordinator));
    assert!(!driver.serves(&fixture.partition), "its state is ahead of the log");
    assert_eq!(fetched(&driver).await, Err(GroupError::NotCoordinator));
    let again = fixture.driver();
    assert_eq!(fetched(&again).await, Ok(vec![1]));
    committed(&again, 3).await.expect("the disk has space again");
    assert_eq!(fetched(&fixture.driver()).await, Ok(vec![3]));
}

#[tokio::test]
async fn writes_after_a_rejected_record_fail() {
    let fixture = Fixture::replicated();
    let _group = fixture.lead().await;
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    let waiting =
        driver.submit(now(), |token| Input::Join(token, join("h")).into()).expect("a shard");
    driver.tracker().wait_until_idle().await;
    fixture.fill_disk();
    let (first, second) = (commit_later(&driver, 2), commit_later(&driver, 3));
    assert_eq!(second.wait().await.err(), Some(GroupError::NotCoordinator), "fails like the first");
    assert_eq!(first.wait().await.err(), Some(GroupError::NotCoordinator));
    driver.tick(now());
    match waiting.wait::<GroupError>().await {
        Ok(Reply::Join(reply)) => assert_eq!(reply.error, Some(GroupError::NotCoordinator)),
        other => panic!("unexpected response to a join that cannot complete: {other:?}"),
    }
    driver.tracker().wait_until_idle().await;
    assert_eq!(fetched(&fixture.driver()).await, Ok(vec![3]), "the commit is in the log");
}

#[tokio::test]
async fn a_shard_rejects_requests_after_its_raft_group_stops() {
    let fixture = Fixture::replicated();
    let group = fixture.lead().await;
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    assert_eq!(fetched(&driver).await, Ok(vec![1]));
    group.stop().await;
    assert_eq!(fetched(&driver).await, Err(GroupError::NotCoordinator));
    assert!(!driver.serves(&fixture.partition), "leadership may have moved");
    let _again = fixture.lead().await;
    assert!(!driver.serves(&fixture.partition), "the leader epoch has changed");
}

#[tokio::test]
async fn a_client_waits_for_a_commit_no_longer_than_the_timeout() {
    let fixture = Fixture::replicated();
    let group = fixture.lead().await;
    let driver = fixture.driver();
    fixture.lose_majority(&group).await;
    let mut reply = Box::pin(commit_later(&driver, 2).wait());
    assert!(reply.as_mut().now_or_never().is_none());
    fixture.clock.advance(TIMEOUT);
    assert_eq!(reply.await.err(), Some(GroupError::CoordinatorNotAvailable));
}

#[tokio::test]
async fn a_coordinator_that_may_have_been_replaced_shows_no_offset() {
    let fixture = Fixture::replicated();
    let group = fixture.lead().await;
    let driver = fixture.driver();
    committed(&driver, 1).await.expect("a healthy disk");
    assert_eq!(fetched(&driver).await, Ok(vec![1]));
    fixture.lose_majority(&group).await;
    let mut shown = Box::pin(fetched(&driver));
    assert_eq!(shown.as_mut().now_or_never(), None, "leadership is not confirmed yet");
    fixture.clock.advance(TIMEOUT);
    assert_eq!(shown.await, Err(GroupError::CoordinatorNotAvailable));
}
