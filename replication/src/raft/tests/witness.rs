//! Tests groups with a witness, against a controller that is only the witness's state.
//!
//! A test that returns whether the group was safe runs twice: once as it is, and once with the planted bug
//! that it has to find.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{NodeId, Offset};
use ottla_quorum::witness::{self, WitnessCommand, WitnessState};
use tokio::time::sleep;

use super::cluster::{Cluster, GROUP, batch, simulate, submit};
use super::snapshots::{fill, purge_closed};
use crate::leader_step::Role;
use crate::partition::{AckLevel, Outcome};
use crate::peer::{GroupRpc, IsrReview};
use crate::raft::{ReplicaId, WitnessView};

/// Longer than an election that has to ask the witness.
const SETTLE: Duration = Duration::from_secs(8);

struct Fixture {
    cluster: Cluster,
    state: Cell<Option<WitnessState>>,
    min_insync: Cell<usize>,
    /// Those that the controller has received.
    commands: RefCell<Vec<WitnessCommand>>,
    isr: RefCell<Vec<NodeId>>,
}

impl Fixture {
    /// Returns it with its leader and another replica. All replicas have one record.
    async fn formed(mut cluster: Cluster) -> (Self, usize, usize) {
        let count = cluster.nodes.len();
        let mut voters = BTreeSet::from_iter(cluster.nodes.iter().map(|node| node.id));
        voters.insert(ReplicaId::WITNESS);
        for node in 0..count {
            cluster.start(node).await.unwrap();
        }
        for node in 0..count {
            cluster.group(node).initialize(voters.clone()).await.unwrap();
        }
        let leader = cluster.leader().await;
        cluster.produce(leader, "first").await;
        cluster.converge().await;
        let fixture = Self {
            isr: RefCell::new(cluster.nodes.iter().map(|node| node.id.node).collect()),
            cluster,
            state: Cell::new(Some(WitnessState::default())),
            min_insync: Cell::new(1),
            commands: RefCell::default(),
        };
        fixture.run_for(SETTLE).await;
        assert_eq!(*fixture.commands.borrow(), [], "a healthy group does not ask its witness");
        (fixture, leader, (leader + 1) % count)
    }

    /// Two replicas, of which the follower is down and lacks the record `alone`.
    async fn with_grant() -> (Self, usize, usize) {
        let (mut fixture, leader, follower) = Self::formed(Cluster::new(3, 2)).await;
        fixture.cluster.crash(follower);
        fixture.run_for(Duration::from_millis(100)).await;
        assert!(fixture.commits(leader, "alone").await);
        (fixture, leader, follower)
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.cluster.nodes.len()).filter(|node| self.cluster.is_up(*node))
    }

    /// Does what the election driver does with the ISR. Exactly the stopped nodes are suspected.
    fn review_isr(&self) {
        let is_suspected = |node: NodeId| !self.cluster.is_up(node.0 as usize - 1);
        let groups = self.running().map(|node| self.cluster.group(node));
        for group in groups.filter(|group| group.role() != Role::Follower) {
            let mut announced = self.isr.borrow().clone();
            announced.retain(|node| !is_suspected(*node));
            let mut isr = group.isr(Duration::ZERO, &announced);
            isr.retain(|node| !is_suspected(*node));
            group.review_isr(
                &mut isr,
                &IsrReview { announced: &announced, is_suspected: &is_suspected },
            );
            self.isr.replace(isr);
        }
    }

    /// Executes the waiting commands, and shows the result to every node.
    fn serve_commands(&self) {
        for node in self.running() {
            let link = &self.cluster.nodes[node].witnesses;
            for pending in link.next_batch(usize::MAX).now_or_never().unwrap_or_default() {
                let mut state = self.state.get();
                self.commands.borrow_mut().push(pending.request.command);
                let reply = witness::apply(&mut state, pending.request.command);
                self.state.set(state);
                pending.complete(reply);
            }
            let min_insync = self.min_insync.get();
            let view =
                |state| (GROUP, WitnessView { formation: 0, state, is_enabled: true, min_insync });
            if !link.set_views(BTreeMap::from_iter(self.state.get().map(view))).is_empty() {
                self.cluster.group(node).on_witness_change();
            }
        }
    }

    async fn step(&self) {
        self.serve_commands();
        self.review_isr();
        sleep(Duration::from_millis(10)).await;
    }

    async fn run_for(&self, span: Duration) {
        let end = tokio::time::Instant::now() + span;
        while tokio::time::Instant::now() < end {
            self.step().await;
        }
    }

    /// The ISR is not reviewed meanwhile.
    async fn commits(&self, node: usize, value: &str) -> bool {
        let partition = self.cluster.partition(node);
        let outcome =
            submit(partition, self.cluster.now(), batch(None, value), AckLevel::Committed);
        matches!(outcome.await, Outcome::Committed(_))
    }

    /// Whether no replica leads without this record.
    fn keeps(&self, value: &str) -> bool {
        let has_value = |leader| self.cluster.values(leader).iter().any(|(_, one)| one == value);
        self.cluster.leader_now().is_none_or(has_value)
    }
}

#[test]
fn a_silent_witness_wakes_no_idle_group() {
    simulate(async {
        let (fixture, ..) = Fixture::formed(Cluster::new(1, 2)).await;
        fixture.cluster.stop_drivers();
        fixture.running().for_each(|node| fixture.cluster.stop_flushes(node));
        sleep(SETTLE).await;
        let parked = || tokio::runtime::Handle::current().metrics().worker_park_count(0);
        let before = parked();
        sleep(Duration::from_secs(3_600)).await;
        // The runtime itself wakes a few times during such a long sleep.
        assert!(parked() - before < 60, "woken {} times in an hour", parked() - before);
    });
}

#[test]
fn a_silent_witness_blocks_no_purge_before_or_after_a_grant() {
    simulate(async {
        let mut cluster = Cluster::new(2, 2);
        cluster.settings.cleanup = ottla_storage::CleanupPolicy::Compact;
        cluster.settings.segment_bytes = 1_000;
        let (mut fixture, leader, follower) = Fixture::formed(cluster).await;
        let purges = async |fixture: &Fixture| {
            let end = fixture.cluster.partition(leader).log_end();
            fill(&fixture.cluster, leader, 40).await;
            purge_closed(&fixture.cluster).await;
            assert!(fixture.cluster.partition(leader).cleanable_end() > end);
        };
        purges(&fixture).await;
        purges(&fixture).await;
        fixture.cluster.crash(follower);
        fixture.run_for(Duration::from_millis(100)).await;
        assert!(fixture.commits(leader, "after a snapshot for the witness").await);
        fixture.cluster.start(follower).await.unwrap();
        fixture.run_for(SETTLE).await;
        assert_eq!(fixture.state.get().unwrap().holder, None);
        purges(&fixture).await;
    });
}

#[test]
fn a_grant_reads_no_more_of_a_long_term_than_of_a_short_one() {
    let cost = |entries: usize| {
        simulate(async {
            let mut cluster = Cluster::new(4, 2);
            cluster.settings.segment_bytes = 1 << 30;
            let (mut fixture, leader, follower) = Fixture::formed(cluster).await;
            let value = "x".repeat(1_000);
            for _ in 0..entries / 200 {
                let writes = (0..200).map(|_| fixture.cluster.produce(leader, &value));
                futures_util::future::join_all(writes).await;
            }
            fixture.cluster.converge().await;
            fixture.cluster.crash(follower);
            let before = fixture.cluster.nodes[leader].fs.bytes_read();
            fixture.run_for(Duration::from_millis(50)).await;
            assert!(fixture.commits(leader, "alone").await);
            fixture.cluster.nodes[leader].fs.bytes_read() - before
        })
    };
    let short = cost(2_000);
    let long = cost(12_000);
    assert!(long <= short + 100_000, "{long} bytes were read, and {short} in a short term");
}

#[test]
fn the_follower_succeeds_a_failed_leader_with_two_commands() {
    simulate(async {
        let (mut fixture, leader, follower) = Fixture::formed(Cluster::new(5, 2)).await;
        fixture.cluster.crash(leader);
        fixture.run_for(SETTLE).await;
        assert!(fixture.commits(follower, "second").await);
        assert_eq!(fixture.cluster.values(follower).len(), 2);
        let mut commands = fixture.commands.take();
        commands.retain(|command| !matches!(command, WitnessCommand::PreVote { .. }));
        assert!(matches!(commands[..], [WitnessCommand::Vote { .. }, WitnessCommand::Open { .. }]));
    });
}

#[test]
fn a_topic_that_asks_for_both_replicas_gets_no_grant() {
    simulate(async {
        let (mut fixture, leader, follower) = Fixture::formed(Cluster::new(5, 2)).await;
        fixture.min_insync.set(2);
        fixture.cluster.crash(follower);
        fixture.run_for(SETTLE).await;
        assert!(!fixture.commits(leader, "alone").await);
        assert_eq!(*fixture.commands.borrow(), []);
    });
}

#[test]
fn a_write_without_a_lease_waits_for_a_late_grant() {
    simulate(async {
        let (mut fixture, leader, follower) = Fixture::formed(Cluster::new(6, 2)).await;
        fixture.cluster.crash(follower);
        // A follower that lacks an entry gives no assumed lease either.
        assert!(!fixture.commits(leader, "undecided").await);
        let late_controller = async {
            sleep(Duration::from_millis(1_500)).await;
            fixture.run_for(Duration::from_secs(1)).await;
        };
        let (is_committed, ()) = tokio::join!(fixture.commits(leader, "late"), late_controller);
        assert!(is_committed);
    });
}

#[test]
fn a_follower_whose_broker_lives_is_replaced_once_it_stalls() {
    simulate(async {
        let (fixture, leader, follower) = Fixture::formed(Cluster::new(6, 2)).await;
        let ids = [leader, follower].map(|node| fixture.cluster.nodes[node].id);
        fixture.cluster.stop_driver(follower);
        fixture.cluster.stop_flushes(follower);
        assert!(!fixture.commits(leader, "second").await);
        fixture.run_for(Duration::from_millis(3_200)).await;
        assert_eq!(fixture.cluster.partition(leader).high_watermark(), Offset(2));
        assert_eq!(*fixture.isr.borrow(), [ids[0].node]);
    });
}

#[test]
fn a_restarted_holder_leads_again_without_the_other_replica() {
    simulate(async {
        let (mut fixture, leader, _) = Fixture::with_grant().await;
        fixture.cluster.crash(leader);
        fixture.cluster.start(leader).await.unwrap();
        fixture.cluster.group(leader).on_witness_change();
        fixture.run_for(SETTLE).await;
        assert!(fixture.commits(leader, "again").await && fixture.keeps("alone"));
    });
}

#[test]
fn a_replica_can_succeed_the_holder_from_the_moment_it_is_in_the_isr() {
    simulate(async {
        let (mut fixture, leader, follower) = Fixture::with_grant().await;
        fixture.cluster.start(follower).await.unwrap();
        while fixture.isr.borrow().len() < 2 {
            fixture.step().await;
            assert!(fixture.commits(leader, "meanwhile").await);
        }
        let end = fixture.cluster.partition(leader).high_watermark();
        fixture.cluster.crash(leader);
        fixture.run_for(SETTLE).await;
        assert_eq!(fixture.cluster.leader_now(), Some(follower));
        assert_eq!(fixture.cluster.partition(follower).high_watermark(), end);
    });
}

#[test]
fn a_move_ends_although_a_replica_that_stays_is_down() {
    simulate(async {
        let (mut fixture, leader, follower) = Fixture::formed(Cluster::new(8, 4)).await;
        let id = |node: usize| fixture.cluster.nodes[node].id;
        let voters = BTreeSet::from([id(leader), id(follower), ReplicaId::WITNESS]);
        fixture.cluster.crash(follower);
        let change = fixture.cluster.group(leader).change_voters(voters);
        let (changed, ()) = tokio::join!(change, fixture.run_for(SETTLE));
        changed.unwrap();
        assert!(fixture.commits(leader, "alone").await);
    });
}

#[test]
fn a_stale_replica_is_not_elected_while_the_holder_is_down() {
    let is_safe = || {
        simulate(async {
            let (mut fixture, leader, follower) = Fixture::with_grant().await;
            fixture.cluster.crash(leader);
            fixture.cluster.start(follower).await.unwrap();
            fixture.run_for(SETTLE).await;
            fixture.keeps("alone")
        })
    };
    assert!(is_safe());
    let _bug = PlantedBug::VoteIgnoresGrant.activate();
    assert!(!is_safe());
}

#[test]
fn a_holder_that_has_lost_entries_leaves_its_grant_open() {
    let is_safe = || {
        simulate(async {
            let (mut fixture, leader, _) = Fixture::with_grant().await;
            let journal = &fixture.cluster.group(leader).log.journal;
            journal.record_old_copy(GROUP).await.unwrap();
            fixture.cluster.crash(leader);
            fixture.cluster.start(leader).await.unwrap();
            fixture.cluster.group(leader).on_witness_change();
            fixture.run_for(SETTLE).await;
            fixture.state.get().unwrap().holder.is_some()
        })
    };
    assert!(is_safe());
    let _bug = PlantedBug::DamagedHolderCloses.activate();
    assert!(!is_safe());
}

#[test]
fn a_leader_commits_nothing_alone_after_it_has_closed_its_grant() {
    let is_safe = || {
        simulate(async {
            let (mut fixture, leader, follower) = Fixture::with_grant().await;
            fixture.cluster.start(follower).await.unwrap();
            fixture.run_for(SETTLE).await;
            assert_eq!(fixture.state.get().unwrap().holder, None);
            fixture.cluster.crash(follower);
            !fixture.commits(leader, "unprotected").await
        })
    };
    assert!(is_safe());
    let _bug = PlantedBug::AnswerAfterClose.activate();
    assert!(!is_safe());
}

#[test]
fn a_leader_has_no_lease_from_the_witness_once_it_closes_its_grant() {
    let is_safe = || {
        simulate(async {
            let (fixture, leader, _) = Fixture::with_grant().await;
            fixture.run_for(SETTLE).await;
            fixture.min_insync.set(2);
            while fixture.state.get().unwrap().holder.is_some() {
                fixture.step().await;
            }
            !fixture.cluster.group(leader).proposer.lease.is_held().await
        })
    };
    assert!(is_safe());
    let _bug = PlantedBug::CloseDuringLease.activate();
    assert!(!is_safe());
}

/// The holder could lose such an entry in a crash, and would then close its grant below it.
#[test]
fn the_witness_acknowledges_only_what_is_durable_on_the_leader() {
    let is_safe = || {
        simulate(async {
            let (mut fixture, leader, _) = Fixture::formed(Cluster::new(7, 4)).await;
            let down = [(leader + 1) % 4, (leader + 2) % 4];
            down.iter().for_each(|node| fixture.cluster.crash(*node));
            fixture.run_for(Duration::from_millis(100)).await;
            assert!(fixture.commits(leader, "on two").await);
            fixture.cluster.start(down[0]).await.unwrap();
            fixture.cluster.converge().await;
            fixture.cluster.stop_flushes(leader);
            !fixture.commits(leader, "not on the leader's disk").await
        })
    };
    assert!(is_safe());
    let _bug = PlantedBug::AnswerBeforeSync.activate();
    assert!(!is_safe());
}
