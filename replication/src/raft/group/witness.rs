//! A replica's side of the witness: asks for its vote, and opens and closes its grant.
//!
//! `ottla_leaders::grant` decides, and one task per group carries that out while there is something to do. A
//! healthy group has no such task. [`client`] answers Raft for the witness, [`in_sync`] tells when the leader
//! needs it, and [`WitnessLink`] leads to the controller.

mod client;
mod in_sync;
mod link;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use ottla_leaders::grant::{Action, Facts, Grant};
use ottla_planted_bugs::PlantedBug;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::MonoTime;
use ottla_quorum::QuorumRule;
use ottla_quorum::witness::{EntryId, Holder, WitnessCommand, WitnessReply, WitnessState};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub(in crate::raft) use self::client::Network;
pub(in crate::raft) use self::in_sync::Stalls;
pub use self::link::{PendingCommand, WitnessLink, WitnessRequest, WitnessView};
use super::{Group, GroupError, SNAPSHOT_STEP_TIMEOUT};
use crate::raft::ReplicaId;
use crate::raft::role::{ResignCause, epoch_of};

/// How long a candidate tries without the witness while a majority of the replicas' brokers is reachable.
const VOTE_DELAY: Duration = Duration::from_secs(1);
/// The same in a new group, whose replicas start one after the other.
const FIRST_VOTE_DELAY: Duration = Duration::from_secs(3);

/// What the witness's clients wait for.
#[derive(Clone, Copy, Debug, Default)]
struct Signal {
    /// The term in which this leader answers for the witness.
    answering: Option<u64>,
    /// Each rise fails the request that waits for a silent witness, so that Raft releases its entries.
    interruptions: u64,
    is_stopped: bool,
}

#[derive(Debug, Default)]
struct State {
    grant: Grant,
    /// The term in which the leader last found that it needs the witness.
    wanted: Option<u64>,
    has_task: bool,
    /// The last entry with which this replica campaigned, and from when it asks for the witness's vote. Each
    /// leader appends an entry, whereas failed elections only raise the term.
    campaign: Option<(EntryId, MonoTime)>,
}

/// The witness of one Raft instance. It is unused unless the voters include [`ReplicaId::WITNESS`].
#[derive(Debug)]
pub(in crate::raft) struct Witness {
    link: Arc<WitnessLink>,
    /// The formation of the group that this instance belongs to.
    formation: u32,
    group: OnceLock<Weak<Group>>,
    state: Mutex<State>,
    signal: watch::Sender<Signal>,
    changed: Notify,
}

impl Witness {
    pub(in crate::raft) fn new(link: Arc<WitnessLink>, formation: u32) -> Arc<Self> {
        Arc::new(Self {
            link,
            formation,
            group: OnceLock::new(),
            state: Mutex::default(),
            signal: watch::Sender::default(),
            changed: Notify::new(),
        })
    }

    pub(in crate::raft) fn attach(self: &Arc<Self>, group: &Arc<Group>) {
        self.group.get_or_init(|| Arc::downgrade(group));
        let witness = Arc::clone(self);
        // Raft closes a deposed leader's streams, but waits for their requests to end.
        group.on_leadership(Arc::new(move |_, _| {
            witness.interrupt();
            witness.changed.notify_one();
        }));
    }

    pub(in crate::raft) fn interrupt(&self) {
        self.signal.send_modify(|signal| signal.interruptions += 1);
    }

    pub(in crate::raft) fn stop(&self) {
        self.signal
            .send_modify(|signal| *signal = Signal { is_stopped: true, ..Signal::default() });
        self.changed.notify_one();
    }

    pub(in crate::raft) fn is_answering(&self) -> bool {
        self.signal.borrow().answering.is_some()
    }

    /// Returns whether that is a change.
    fn set_answering(&self, term: Option<u64>) -> bool {
        self.signal.send_if_modified(|signal| {
            !signal.is_stopped && std::mem::replace(&mut signal.answering, term) != term
        })
    }

    fn group(&self) -> Option<Arc<Group>> {
        self.group.get()?.upgrade()
    }

    async fn run_grant(self: Arc<Self>) {
        while let Some(group) = self.group() {
            match group.next_grant_action() {
                Action::Rest => return,
                Action::Stop => group.stop_answering(),
                Action::Send(command) => group.send_grant_command(command).await,
                Action::Wait(span) => {
                    drop(group);
                    let _elapsed = tokio::time::timeout(span, self.changed.notified()).await;
                }
                Action::Answer(term) => {
                    group.start_answering(term).await;
                    drop(group);
                    self.changed.notified().await;
                }
            }
        }
    }
}

impl Group {
    /// Whether the witness is among the voters.
    #[must_use]
    pub fn has_witness(&self) -> bool {
        self.with_membership(|members| members.get_node(&ReplicaId::WITNESS).is_some())
    }

    /// The formation of the group that this instance belongs to. Each has its own witness.
    #[must_use]
    pub fn formation(&self) -> u32 {
        self.witness.formation
    }

    /// See [`WitnessLink::allow_elections`].
    pub(in crate::raft) fn awaits_disk_check(&self) -> bool {
        !self.witness.link.allows_elections() && self.has_witness()
    }

    fn witness_view(&self) -> Option<WitnessView> {
        self.witness.link.view(self.id()).filter(|view| view.formation == self.witness.formation)
    }

    /// The witness's state, if it is a voter and the cluster and the topic allow its use.
    pub(in crate::raft) fn usable_witness(&self) -> Option<WitnessState> {
        let view = self.has_witness().then(|| self.witness_view())??;
        let is_allowed = self.with_membership(|members| {
            let mut sets = members.get_joint_config().iter();
            sets.all(|voters| {
                !voters.contains(&ReplicaId::WITNESS)
                    || QuorumRule::majority_of(voters.len() - 1).allows_witness(view.min_insync)
            })
        });
        (view.is_enabled && is_allowed).then_some(view.state)
    }

    /// Whether voters with this rule could use the witness, if it were one of them.
    pub(in crate::raft) fn could_use_witness(&self, rule: QuorumRule) -> bool {
        let view = self.witness_view();
        view.is_some_and(|view| view.is_enabled && rule.allows_witness(view.min_insync))
    }

    /// Whether this leader could commit with half of the replicas.
    #[must_use]
    pub fn has_usable_witness(&self) -> bool {
        self.usable_witness().is_some()
    }

    /// Whether the witness could vote for another replica that is in sync.
    pub(in crate::raft) fn witness_can_elect_successor(&self) -> bool {
        self.usable_witness().is_some_and(|state| state.supports(self.last_entry_id()))
            && !self.witness.is_answering()
    }

    /// Whether this leader answers for the witness or is about to. No successor would get its vote.
    pub(in crate::raft) fn depends_on_witness(&self) -> bool {
        let wanted = self.witness.state.lock().wanted;
        wanted.is_some() && wanted == self.held_term()
    }

    pub(in crate::raft) fn last_entry_id(&self) -> EntryId {
        self.log.with_map(|map| map.last()).map_or((0, 0), |last| (last.term, last.index))
    }

    fn held_term(&self) -> Option<u64> {
        let state = self.log.state.lock();
        state.role.holds_term().then(|| state.role.term())
    }

    fn as_holder(&self) -> Holder {
        Holder { broker: self.replica().node.0, key: self.replica().directory.as_u64_pair() }
    }

    /// Call it when the group has started, and when its [`WitnessView`] has changed.
    pub fn on_witness_change(&self) {
        let Some(view) = self.witness.link.view(self.id()) else { return };
        if view.state.holder == Some(self.as_holder()) || self.depends_on_witness() {
            self.wake_grant_task();
        }
        // The election driver reconsiders what it has given up on.
        self.log.remind_listeners();
    }

    pub(in crate::raft) fn wake_grant_task(&self) {
        if std::mem::replace(&mut self.witness.state.lock().has_task, true) {
            self.witness.changed.notify_one();
        } else {
            self.runtime.spawn(preemptible(Arc::clone(&self.witness).run_grant()));
        }
    }

    /// The task must end if this returns [`Action::Rest`].
    fn next_grant_action(&self) -> Action {
        // Under the lock, so that a change after the facts were read finds either this task or none.
        let mut state = self.witness.state.lock();
        let held = self.held_term().filter(|_| self.has_usable_witness());
        state.wanted.take_if(|term| Some(*term) != held);
        let me = self.as_holder();
        let own = self.witness_view().filter(|view| view.state.holder == Some(me));
        let may_close = self.may_vote() || PlantedBug::DamagedHolderCloses.is_active();
        let facts = Facts {
            me,
            wanted: state.wanted,
            open_grant: own.map(|view| view.state.grant),
            last: may_close.then(|| self.last_entry_id()),
        };
        // The next instance closes the grant.
        let is_stopped = self.log.state.lock().role.is_stopped();
        let action =
            if is_stopped { Action::Rest } else { state.grant.next(facts, self.now().mono) };
        state.has_task = action != Action::Rest;
        action
    }

    async fn start_answering(&self, term: u64) {
        if self.witness.set_answering(Some(term)) {
            tracing::debug!(group = %self.id(), term, "committing with the witness");
            self.log.remind_listeners();
            self.heartbeat().await;
        }
    }

    fn stop_answering(&self) {
        if !PlantedBug::AnswerAfterClose.is_active() {
            self.witness.set_answering(None);
        }
        // Read after the last answer, so that it covers them all.
        let last = self.last_entry_id();
        self.witness.state.lock().grant.on_stopped(last, self.lease, self.now().mono);
        tracing::debug!(group = %self.id(), "no longer committing with the witness");
    }

    async fn send_grant_command(&self, command: WitnessCommand) {
        let reply = self.send_to_witness(command).await;
        self.witness.state.lock().grant.on_reply(command, reply, self.now().mono);
        if let (WitnessCommand::Open { term, .. }, Some(WitnessReply::Refused { term: later })) =
            (command, reply)
            && later > term
        {
            // The candidate that got the witness's vote may have failed since.
            self.resign(epoch_of(term), ResignCause::EpochTooLow(epoch_of(later)));
        }
    }

    /// `None` if no controller responded.
    fn send_to_witness(
        &self,
        command: WitnessCommand,
    ) -> impl Future<Output = Option<WitnessReply>> + use<> {
        let request =
            WitnessRequest { group: self.id(), formation: self.witness.formation, command };
        self.witness.link.submit(request)
    }

    /// The replicas that this one reaches are too few, so its next election asks the witness at once.
    pub(in crate::raft) fn campaign_with_witness(&self) {
        let last = self.last_entry_id();
        self.witness.state.lock().campaign = Some((last, MonoTime::default()));
    }

    /// An election that a majority of the replicas can decide writes no metadata.
    fn asks_witness(&self) -> bool {
        if !self.has_usable_witness() {
            return false;
        }
        let last = self.last_entry_id();
        let delay = if last.1 == 0 { FIRST_VOTE_DELAY } else { VOTE_DELAY };
        let now = self.now().mono;
        let campaign = &mut self.witness.state.lock().campaign;
        campaign.take_if(|(earlier, _)| *earlier != last);
        now >= campaign.get_or_insert((last, now.plus(delay))).1
    }

    /// Creates the witness's record, so that it can become a voter.
    ///
    /// # Errors
    /// No majority of the replicas confirms this leader, or no controller accepts the record.
    pub async fn register_witness(&self) -> Result<(), GroupError> {
        let leadership = self.leadership();
        self.renew_lease().await?;
        let last = self.last_entry_as_leader().filter(|_| self.leadership() == leadership);
        let last = last.ok_or_else(|| GroupError::NotLeader(self.id()))?;
        let command = WitnessCommand::Register { last: (last.term, last.index) };
        match self.send_to_witness(command).await {
            Some(WitnessReply::Accepted) => Ok(()),
            _ => Err(self.rejected_error(&"no controller has registered the witness")),
        }
    }

    /// Raft purges no entry that it is about to send, and a silent witness never takes its entries.
    pub(in crate::raft) async fn release_purged_entries(&self, index: u64) {
        let mut metrics = self.raft.metrics();
        let is_purged = metrics.borrow_watched().purged.is_some_and(|id| id.index >= index);
        if is_purged || !self.has_witness() {
            return;
        }
        // The purge is due once the snapshot is built. Raft would plan the same request again before that.
        let is_due = async {
            while metrics.borrow_watched().snapshot.is_none_or(|id| id.index < index) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        let _not_built = tokio::time::timeout(SNAPSHOT_STEP_TIMEOUT, is_due).await;
        self.witness.interrupt();
    }
}
