//! This broker's place in the cluster: it follows the log, registers, and says that it is there.
//!
//! Owns: registration and heartbeats towards the active controller, whoever that is. Never: fences
//! anybody. Invariant: a broker serves clients only after the metadata showed its registration.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::BrokerRecord;
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset};
use ottla_replication::peer::{PeerProblem, Refusal};

use crate::command::{Beat, Done, Follower, Going, Order, OrderAnswer};
use crate::forming::recovery_behind;
use crate::orders::Orders;
use crate::{Cluster, ORDER};

/// For one order on the way into the cluster; a cluster without a controller is waited for.
const ORDER_WITHIN: Duration = Duration::from_secs(10);
/// A process of the same id that is still heard after this long is no remains of the last start.
const DUPLICATE_MAX: Duration = Duration::from_secs(6);
/// For the word that it is about to stop.
const ANNOUNCE_WITHIN: Duration = Duration::from_millis(500);
/// For the last word.
const LEAVE_WITHIN: Duration = Duration::from_millis(1_500);
/// For a heartbeat to be heard.
const BEAT_WITHIN: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// At most this long between two heartbeats, so that a restart is noticed soon.
const BEAT_EVERY_MAX: Duration = Duration::from_millis(500);
/// How long one that may vote asks for the metadata log before it goes on without an answer.
const VOTER_ASKS_FOR: Duration = Duration::from_secs(1);
/// How long a start on a new disk waits for its vote. A controller of an older release never moves it.
const VOTE_WITHIN: Duration = Duration::from_secs(5);
/// Between two lines about what is waited for.
const SAY_EVERY: Duration = Duration::from_secs(5);

const NO_MAJORITY: &str = "no majority of the controllers is there: waiting for them (if their disks are \
    lost for good, see `ottla cluster recover --help`)";

/// Why a broker is not let in.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(
        "another process with node.id={node} is part of the cluster and alive: stop it, or give this \
         one another node.id"
    )]
    DuplicateNode { node: i32 },
    #[error("the controller does not register this broker: {0}")]
    Refused(String),
}

/// What a member works with.
#[derive(Debug)]
pub struct MembershipParts {
    pub cluster: Arc<Cluster>,
    pub orders: Arc<Orders>,
    pub metadata: Arc<MetadataService>,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub stopping: Stopping,
}

/// The broker's registration.
#[derive(Debug)]
pub struct Membership {
    parts: MembershipParts,
    record: BrokerRecord,
    /// How it follows the metadata log.
    follower: Follower,
    /// It gets the log as a voter, unless it was voted out while it was away.
    voter: bool,
    epoch: AtomicI64,
}

impl Membership {
    pub fn new(
        parts: MembershipParts,
        record: BrokerRecord,
        follower: Follower,
        voter: bool,
    ) -> Arc<Self> {
        Arc::new(Self { parts, record, follower, voter, epoch: AtomicI64::new(-1) })
    }

    /// Enters the cluster: returns once this broker is registered and may lead.
    ///
    /// # Errors
    /// Another process has its id, or it is refused for good.
    pub async fn enter(&self) -> Result<(), MembershipError> {
        self.follow().await?;
        self.register().await?;
        loop {
            match self.beat(Going::On).await {
                Some(OrderAnswer::Beaten { fenced: false }) => break,
                // Another controller does not know what the last one had not committed.
                Some(OrderAnswer::Refused { .. }) => self.register().await?,
                // What it lacks may never come by itself.
                Some(_) => self.follow().await?,
                None => {}
            }
            self.pause().await;
        }
        self.await_vote().await;
        Ok(())
    }

    /// Delays readiness while this node's vote is on its former disk: an operator takes "ready" as the signal
    /// to work on the next node.
    async fn await_vote(&self) {
        let group = &self.parts.cluster.metadata;
        let (me, deadline) = (group.replica(), self.parts.clock.now().mono.plus(VOTE_WITHIN));
        let is_pending = || group.membership().voter_ids().any(|of| of.node == me.node && of != me);
        while is_pending() && self.parts.clock.now().mono < deadline {
            if self.epoch.load(Ordering::Acquire) >= 0 {
                self.beat(Going::On).await;
            }
            self.pause().await;
        }
    }

    /// Enters the cluster without being one of its brokers: returns once there is metadata.
    ///
    /// # Errors
    /// As [`Self::enter`].
    pub async fn enter_as_controller(&self) -> Result<(), MembershipError> {
        self.follow().await?;
        let mut said = self.parts.clock.now().mono;
        let mut hopeless = Lasting::default();
        while self.parts.metadata.image().cluster_id().is_empty() {
            self.hopeless(&mut hopeless)?;
            self.waiting(&mut said, NO_MAJORITY);
            self.pause().await;
        }
        self.await_vote().await;
        Ok(())
    }

    /// Sees to it that the metadata log comes here. A voter waits for that no longer than a moment: perhaps
    /// there is no controller before it votes.
    async fn follow(&self) -> Result<(), MembershipError> {
        if !self.voter {
            return self.ask_to_follow().await;
        }
        let asked = tokio::time::timeout(VOTER_ASKS_FOR, self.ask_to_follow()).await;
        asked.unwrap_or(Ok(()))
    }

    async fn ask_to_follow(&self) -> Result<(), MembershipError> {
        let cluster = &self.parts.cluster;
        let follower = &self.follower;
        let mut said = self.parts.clock.now().mono;
        let mut hopeless = Lasting::default();
        // Without the log it is not known who the controller is: each known node is asked.
        loop {
            // Who votes since it was let in once, and leads before it has asked, has nobody to ask.
            if cluster.controller().here {
                self.parts.metadata.load_at(Offset::ZERO);
                return Ok(());
            }
            let order = serde_json::to_vec(&Order::Follow(follower.clone())).unwrap_or_default();
            for node in ottla_replication::peer::AddressBook::nodes(&*cluster.addresses) {
                let body = bytes::Bytes::from(order.clone());
                let called = cluster.peers.call(node, ORDER, body, ORDER_WITHIN).await;
                if let Ok(answer) = called {
                    self.followed(&answer);
                    return Ok(());
                }
            }
            // A founder that lost its disk knows nobody but its former self: those it lists are asked, too.
            let listed = self.parts.config.get().broker.node.quorum.addresses();
            for address in listed.iter().filter(|address| **address != follower.address) {
                let body = bytes::Bytes::from(order.clone());
                let called = cluster.peers.call_at(address, ORDER, body, ORDER_WITHIN).await;
                if let Ok((_, answer)) = called {
                    self.followed(&answer);
                    return Ok(());
                }
            }
            self.hopeless(&mut hopeless)?;
            self.waiting(&mut said, "no controller lets this node follow the metadata yet");
            self.pause().await;
        }
    }

    /// The controller's response says where the metadata log ends.
    fn followed(&self, answer: &[u8]) {
        let end = serde_json::from_slice::<Done>(answer).map_or(0, |done| done.offset);
        self.parts.metadata.load_at(Offset(end));
    }

    async fn register(&self) -> Result<(), MembershipError> {
        let cluster = &self.parts.cluster;
        let mut said = self.parts.clock.now().mono;
        let (mut hopeless, mut twin) = (Lasting::default(), Lasting::default());
        loop {
            let term = cluster.controller().epoch;
            let asked = self.parts.clock.now().mono;
            let order = Order::Register(self.record.clone());
            match self.parts.orders.order(&order, ORDER_WITHIN).await {
                Ok(OrderAnswer::Registered { epoch }) => {
                    self.epoch.store(epoch, Ordering::Release);
                    return Ok(());
                }
                Ok(OrderAnswer::Refused { code, message }) => {
                    let code = ErrorCode::from_code(code);
                    if is_final(code) {
                        return Err(MembershipError::Refused(message));
                    }
                    // A controller that has just begun gives everybody some time.
                    let now = self.parts.clock.now().mono;
                    if code == ErrorCode::DuplicateBrokerRegistration
                        && twin.lasts_by_answers(asked, (term, now), DUPLICATE_MAX)
                    {
                        return Err(MembershipError::DuplicateNode { node: self.record.id.0 });
                    }
                }
                Ok(_) | Err(_) => {
                    self.hopeless(&mut hopeless)?;
                    self.waiting(&mut said, NO_MAJORITY);
                }
            }
            if self.parts.stopping.has_begun() {
                return Ok(());
            }
            self.pause().await;
        }
    }

    /// Nobody will let this node in, whatever it waits for: the others say why, and go on saying it when
    /// the remains of this node's last process are forgotten.
    fn hopeless(&self, seen: &mut Lasting<()>) -> Result<(), MembershipError> {
        let cluster = &self.parts.cluster;
        let reason = cluster.peers.problems().into_iter().find_map(|problem| match problem {
            PeerProblem::Refused(Refusal::DuplicateNode { .. }) => {
                Some(MembershipError::DuplicateNode { node: self.record.id.0 })
            }
            PeerProblem::Refused(other @ Refusal::Cluster { .. })
                if recovery_behind(&other).is_none() =>
            {
                Some(MembershipError::Refused(other.to_string()))
            }
            _ => None,
        });
        let now = self.parts.clock.now().mono;
        let lasts = seen.lasts(reason.as_ref().map(|_| ((), now)), DUPLICATE_MAX);
        reason.filter(|_| lasts).map_or(Ok(()), Err)
    }

    /// Says that this broker is there; `None` where nobody heard it.
    async fn beat(&self, intent: Going) -> Option<OrderAnswer> {
        let beat = Beat {
            node: self.record.id.0,
            epoch: self.epoch.load(Ordering::Acquire),
            applied: self.parts.metadata.image().end().0,
            intent,
            disk_full: self.parts.cluster.groups.replicas().is_some_and(|all| all.has_full_disk()),
        };
        let heard =
            self.parts.orders.pass_on(&self.parts.cluster, &Order::Beat(beat), BEAT_WITHIN).await;
        heard.ok().map(|done| done.answer)
    }

    /// Keeps the session alive until the broker stops.
    pub async fn run(self: Arc<Self>) {
        let mut stopping = self.parts.stopping.clone();
        let configured = self.parts.config.get().broker.node.heartbeat_interval;
        let every = configured.min(BEAT_EVERY_MAX);
        while stopping.pause(&self.parts.clock, every).await.is_continue() {
            let refused = match self.beat(Going::On).await {
                Some(OrderAnswer::Refused { code, message }) => Some((code, message)),
                // If it was unregistered during a network cut, the metadata log no longer comes here.
                Some(OrderAnswer::Beaten { fenced: true }) => {
                    let _retried = tokio::time::timeout(BEAT_WITHIN, self.ask_to_follow()).await;
                    None
                }
                _ => None,
            };
            if let Some((code, message)) = refused {
                tracing::warn!(code, message, "this broker registers again");
                if let Err(error) = self.register().await {
                    tracing::error!(%error, "this broker is out of the cluster");
                }
            }
        }
    }

    /// This broker is about to stop: nobody hands it anything from now on.
    pub async fn announce(&self) {
        self.say(Going::Away, ANNOUNCE_WITHIN).await;
    }

    /// The last word: this broker leads nothing any more and stops.
    pub async fn leave(&self) {
        self.say(Going::Gone, LEAVE_WITHIN).await;
    }

    async fn say(&self, intent: Going, within: Duration) {
        // Without a majority nobody can write it down, and nothing depends on it.
        let answer = tokio::time::timeout(within, self.beat(intent)).await;
        // A shutdown sends two of these heartbeats; one line is enough.
        if !matches!(answer, Ok(Some(_))) && matches!(intent, Going::Gone) {
            tracing::info!("shutting down without notifying a controller: none is active");
        }
    }

    /// Between two lines about what is waited for, with what the links say.
    fn waiting(&self, said: &mut MonoTime, text: &str) {
        let now = self.parts.clock.now().mono;
        if now.since(*said) > SAY_EVERY {
            *said = now;
            let known = self.parts.cluster.peers.problems();
            let known = known.iter().map(ToString::to_string);
            let all: Vec<String> = std::iter::once(text.to_owned()).chain(known).collect();
            tracing::warn!("{}", all.join("; "));
        }
    }

    async fn pause(&self) {
        let next = self.parts.clock.now().mono.plus(RETRY_EVERY);
        self.parts.clock.sleep_until(next).await;
    }
}

/// Whether a broker that is refused with this need not ask again. Its last process may be known yet, or it
/// was by the time that the controller had decided.
const fn is_final(code: ErrorCode) -> bool {
    !matches!(code, ErrorCode::DuplicateBrokerRegistration | ErrorCode::StaleBrokerEpoch)
}

/// Since when something is so without a break, and for the same reason.
#[derive(Debug, Default)]
struct Lasting<K>(Option<(K, MonoTime)>);

impl<K: PartialEq> Lasting<K> {
    /// Notes what is so now, or that nothing is; whether it has been so for longer than `span`.
    fn lasts(&mut self, now: Option<(K, MonoTime)>, span: Duration) -> bool {
        let Some((reason, at)) = now else {
            self.0 = None;
            return false;
        };
        match &self.0 {
            Some((before, since)) if *before == reason => at.since(*since) > span,
            _ => {
                self.0 = Some((reason, at));
                false
            }
        }
    }

    /// The same for what was answered now and asked for at `asked`. Nobody knows what was so while a question
    /// waited for someone to answer it.
    fn lasts_by_answers(&mut self, asked: MonoTime, now: (K, MonoTime), span: Duration) -> bool {
        if now.1.since(asked) > span / 2 {
            self.0 = None;
        }
        self.lasts(Some(now), span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_stays_so_for_long_and_for_one_reason_counts() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let mut lasting = Lasting::default();
        let mut note = |reason: Option<i32>, seconds| {
            lasting.lasts(reason.map(|reason| (reason, at(seconds))), Duration::from_secs(6))
        };
        assert!(!note(Some(1), 100), "it begins, however late");
        assert!(!note(Some(1), 106));
        assert!(note(Some(1), 107));
        assert!(!note(Some(2), 108), "another controller is asked");
        assert!(!note(None, 110));
        assert!(!note(Some(2), 115), "there was a break");
        assert!(note(Some(2), 122));
    }

    #[test]
    fn a_broker_that_is_behind_another_registration_asks_again() {
        assert!(!is_final(ErrorCode::StaleBrokerEpoch));
        assert!(!is_final(ErrorCode::DuplicateBrokerRegistration));
        assert!(is_final(ErrorCode::InvalidRegistration));
    }

    /// Its former process is refused once before this machine is cut off, and once after it.
    #[test]
    fn the_time_without_an_answer_does_not_count() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let mut lasting = Lasting::default();
        let mut told = |asked, answered| {
            lasting.lasts_by_answers(at(asked), ((), at(answered)), Duration::from_secs(6))
        };
        assert!(!told(100, 100));
        assert!(!told(101, 108), "it was cut off");
        assert!(!told(109, 109));
        assert!(told(115, 115), "it goes on");
    }
}
