//! Members of a group of the consumer protocol (KIP-848) or the streams protocol (KIP-1071).
//!
//! They behave like Kafka's clients, record what they own and commit, and check nothing. This file owns a
//! member's life: its processes, their pauses and restarts, and the end of the run.
//!
//! ```text
//!   start ─> ( heartbeat ─> revoke, then acquire ─> fetch ─> commit )* ─> leave or crash ─> start
//! ```
//!
//! Once the workload finishes, no member misbehaves any more. All of them end when the group has converged.

mod classic;
mod consumer;
mod heartbeat;
mod offsets;
mod streams;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Error, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::Request;
use ottla_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use self::offsets::Position;
use crate::applications::{Client, PARTITIONS, TOPIC};
use crate::client::{Connection, text};
use crate::history::{Kind, MemberOp, OffsetCommit, Op};
use crate::random::Random;
use crate::workload::Workload;

const GROUP: &str = "group";
/// A second topic without records, so that subscriptions can differ. For streams it is a repartition topic.
pub(crate) const SECOND_TOPIC: &str = "events";
const TOPICS: [&str; 2] = [TOPIC, SECOND_TOPIC];
const CHANGELOG_TOPIC: &str = "state";
const MEMBERS: usize = 3;
const SESSION_MILLIS: u16 = 2_500;
const HEARTBEAT_MILLIS: u64 = 300;
const REBALANCE_MILLIS: u16 = 2_000;
/// A classic member's join waits for the other members.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Members rest later than other clients, because most failovers come after the burst that causes them.
const REST_DELAY: Duration = Duration::from_secs(5);

/// A topic's partition. Each task of the streams application reads one.
type Partition = (&'static str, i32);
type Partitions = BTreeSet<Partition>;

/// The protocol of a run's group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupProtocol {
    Consumer,
    /// Each process draws the classic or the consumer protocol, so the group is upgraded and downgraded.
    Migrating,
    Streams {
        standby_replicas: u64,
    },
}

impl GroupProtocol {
    pub(crate) const fn draw(random: &mut Random) -> Self {
        match random.below(3) {
            0 => Self::Consumer,
            1 => Self::Migrating,
            _ => Self::Streams { standby_replicas: random.below(2) },
        }
    }

    /// The topics that the group needs beside the main one.
    pub(crate) const fn topics(self) -> &'static [&'static str] {
        match self {
            Self::Consumer | Self::Migrating => &[SECOND_TOPIC],
            Self::Streams { .. } => &[SECOND_TOPIC, CHANGELOG_TOPIC],
        }
    }

    /// The brokers' settings, separated by spaces.
    pub(crate) fn settings(self) -> String {
        let timers = |kind: &str| {
            format!(
                " group.{kind}.session.timeout.ms={SESSION_MILLIS}
                 group.{kind}.min.session.timeout.ms={SESSION_MILLIS}
                 group.{kind}.heartbeat.interval.ms={HEARTBEAT_MILLIS}
                 group.{kind}.min.heartbeat.interval.ms={HEARTBEAT_MILLIS}
                 group.{kind}.assignment.interval.ms=400"
            )
        };
        match self {
            Self::Consumer | Self::Migrating => timers("consumer"),
            Self::Streams { standby_replicas } => format!(
                "{} group.streams.initial.rebalance.delay.ms=300
                 group.streams.num.standby.replicas={standby_replicas}",
                timers("streams")
            ),
        }
    }
}

/// The protocol of one process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Classic,
    Consumer,
    Streams,
}

/// What the members of a group share.
#[derive(Debug)]
struct Group {
    protocol: GroupProtocol,
    workload: Workload,
    replicas: i16,
    /// The epoch and partitions of each member that has committed all records of its assignment.
    caught_up: RefCell<BTreeMap<String, (i32, Partitions)>>,
    /// All members were caught up in the same epoch, and each partition had exactly one of them.
    has_converged: Cell<bool>,
}

impl Group {
    /// Notes whether a member is caught up.
    fn report(&self, name: &str, state: Option<(i32, Partitions)>) {
        let mut members = self.caught_up.borrow_mut();
        members.remove(name);
        members.extend(state.map(|state| (name.to_owned(), state)));
        let epochs = BTreeSet::from_iter(members.values().map(|(epoch, _)| epoch));
        let mut owned = Vec::from_iter(members.values().flat_map(|(_, owned)| owned).copied());
        owned.sort_unstable();
        let has_converged =
            members.len() == MEMBERS && epochs.len() == 1 && owned.iter().eq(&all_partitions());
        if has_converged {
            self.has_converged.set(true);
        }
    }
}

fn all_partitions() -> Partitions {
    TOPICS.into_iter().flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index))).collect()
}

fn known_topic(name: &str) -> io::Result<&'static str> {
    let found = TOPICS.into_iter().find(|topic| *topic == name);
    found.ok_or_else(|| Error::other(format!("an assignment has the unknown topic {name}")))
}

fn indexes_of(partitions: &Partitions, topic: &str) -> Vec<i32> {
    partitions.iter().filter(|(name, _)| *name == topic).map(|(_, index)| *index).collect()
}

/// The members of a group that reads the workload's topic.
pub(crate) fn clients(
    protocol: GroupProtocol,
    workload: &Workload,
    replicas: i16,
    random: &mut Random,
) -> [Client; MEMBERS] {
    let workload = workload.clone();
    let group = Rc::new(Group {
        protocol,
        workload,
        replicas,
        caught_up: RefCell::default(),
        has_converged: Cell::new(false),
    });
    std::array::from_fn(|number| -> Client {
        let name = format!("g{number}");
        let member = Member {
            group: Rc::clone(&group),
            name: name.clone(),
            is_static: random.one_in(3),
            random: random.split(),
            process: Process::new(Protocol::Consumer, String::new()),
            starts: 0,
            acquisitions: 0,
            stale_commit: None,
        };
        (name, Box::pin(member.run()))
    })
}

/// One instance of the application.
#[derive(Debug)]
struct Member {
    group: Rc<Group>,
    /// Also the instance id of a static member.
    name: String,
    is_static: bool,
    random: Random,
    process: Process,
    starts: u64,
    acquisitions: u64,
    /// A commit of an earlier process, which is sent late.
    stale_commit: Option<OffsetCommit>,
}

/// The state that a restart loses.
#[derive(Debug)]
struct Process {
    protocol: Protocol,
    member_id: String,
    /// The member epoch or generation; 0 until the member has joined.
    epoch: i32,
    topics: &'static [&'static str],
    coordinator: Option<Connection>,
    leaders: BTreeMap<i32, Connection>,
    owned: BTreeMap<Partition, Position>,
    /// The latest assignment. It differs from `owned` while the member revokes partitions.
    assigned: Partitions,
    revoked_at: Option<Instant>,
    heartbeats: heartbeat::State,
    /// Only for the classic protocol.
    needs_rejoin: bool,
    last_commit: Option<OffsetCommit>,
}

impl Process {
    fn new(protocol: Protocol, member_id: String) -> Self {
        Self {
            protocol,
            member_id,
            epoch: 0,
            topics: &TOPICS,
            coordinator: None,
            leaders: BTreeMap::new(),
            owned: BTreeMap::new(),
            assigned: Partitions::new(),
            revoked_at: None,
            heartbeats: heartbeat::State::default(),
            needs_rejoin: true,
            last_commit: None,
        }
    }

    fn owned(&self) -> Partitions {
        self.owned.keys().copied().collect()
    }
}

impl Member {
    async fn run(mut self) {
        self.start();
        let mut busy_at = Instant::now();
        while !self.group.has_converged.get() {
            if !self.group.workload.is_resting() {
                busy_at = Instant::now();
            } else if busy_at.elapsed() > REST_DELAY {
                self.group.workload.rest().await;
            }
            let is_caught_up = self.step().await.unwrap_or_else(|error| {
                tracing::debug!(name = self.name, %error, "member retries");
                false
            });
            let state = is_caught_up.then(|| (self.process.epoch, self.process.owned()));
            self.group.report(&self.name, state);
            sleep(self.random.millis(HEARTBEAT_MILLIS / 2..HEARTBEAT_MILLIS)).await;
        }
    }

    fn start(&mut self) {
        self.starts += 1;
        let protocol = match self.group.protocol {
            GroupProtocol::Migrating if self.random.below(5) < 3 => Protocol::Classic,
            GroupProtocol::Consumer | GroupProtocol::Migrating => Protocol::Consumer,
            GroupProtocol::Streams { .. } => Protocol::Streams,
        };
        let member_id = match protocol {
            Protocol::Classic => String::new(),
            Protocol::Consumer | Protocol::Streams => format!("{}-{}", self.name, self.starts),
        };
        self.process = Process::new(protocol, member_id);
        // An empty group starts from its first epoch again when a member of the other protocol joins.
        let continues_epochs = self.group.protocol != GroupProtocol::Migrating;
        self.record(Kind::Invoke, MemberOp::Join { continues_epochs });
    }

    /// Returns whether the member has committed all records of its assignment, and no more will come.
    async fn step(&mut self) -> io::Result<bool> {
        let is_finishing = self.group.workload.is_finishing();
        if is_finishing {
            self.subscribe(&TOPICS);
        } else {
            self.misbehave().await?;
        }
        match self.process.protocol {
            Protocol::Classic => self.classic_heartbeat().await?,
            Protocol::Consumer | Protocol::Streams => self.heartbeat().await?,
        }
        self.reconcile().await;
        let is_complete = is_finishing && self.group.workload.producers_done();
        let is_at_end = self.consume(is_complete).await?;
        Ok(is_at_end && self.process.epoch > 0 && self.process.owned() == self.process.assigned)
    }

    /// Sometimes does one of the things that make a group rebalance or fence a member.
    async fn misbehave(&mut self) -> io::Result<()> {
        match self.random.below(60) {
            0 | 1 => {
                self.commit_all().await;
                let left = self.leave().await;
                self.restart().await;
                left?;
            }
            2 => self.restart().await,
            3 => {
                // The process is suspended, and then goes on as if it were still a member.
                sleep(self.random.millis(0..u64::from(SESSION_MILLIS) * 2)).await;
                self.commit_all().await;
            }
            // A classic group does not rebalance for a static member that returns with other topics.
            4 | 5 if !self.is_static && self.process.protocol != Protocol::Streams => {
                let choices: [&[&str]; 3] = [&[TOPIC], &[SECOND_TOPIC], &TOPICS];
                let topics = self.random.pick(&choices).copied().unwrap_or(&TOPICS);
                self.subscribe(topics);
            }
            6..12 => {
                if let Some(commit) = self.stale_commit.take() {
                    self.send_commit(commit).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn subscribe(&mut self, topics: &'static [&'static str]) {
        self.process.needs_rejoin |= self.process.topics != topics;
        self.process.topics = topics;
    }

    async fn leave(&mut self) -> io::Result<()> {
        match self.process.protocol {
            Protocol::Classic => self.leave_classic_group().await,
            Protocol::Consumer | Protocol::Streams => self.send_last_heartbeat().await,
        }
    }

    async fn restart(&mut self) {
        self.stale_commit = self.any_stale_commit().or_else(|| self.stale_commit.take());
        sleep(self.random.millis(0..1_500)).await;
        self.start();
    }

    /// Revokes the partitions that are no longer assigned, which takes time, and then acquires the new ones.
    async fn reconcile(&mut self) {
        let revoking = &self.process.owned() - &self.process.assigned;
        if !revoking.is_empty() {
            let is_slow = !self.group.workload.is_finishing() && self.random.one_in(8);
            let millis_max = if is_slow { u64::from(REBALANCE_MILLIS) * 2 } else { 1_000 };
            let drawn = Instant::now() + self.random.millis(0..millis_max);
            if *self.process.revoked_at.get_or_insert(drawn) > Instant::now() {
                return;
            }
            self.commit_all().await;
            self.process.owned.retain(|partition, _| !revoking.contains(partition));
        }
        self.process.revoked_at = None;
        for partition in &self.process.assigned - &self.process.owned() {
            self.acquisitions += 1;
            let acquisition = self.acquisitions;
            self.process.owned.insert(partition, Position::new(acquisition));
            self.record(
                Kind::Ok,
                MemberOp::Acquire {
                    member: self.process.member_id.clone(),
                    topic: partition.0.to_owned(),
                    partition: partition.1,
                    acquisition,
                },
            );
        }
    }

    /// Gives up all partitions after the member was fenced, and prepares to join again.
    async fn on_fenced(&mut self) {
        if let Some(commit) = self.any_stale_commit() {
            // The history has the result.
            let _refused = self.send_commit(commit).await;
        }
        self.abandon_assignment();
    }

    fn abandon_assignment(&mut self) {
        self.process.epoch = 0;
        self.process.owned.clear();
        self.process.assigned.clear();
        self.process.revoked_at = None;
        self.process.last_commit = None;
        self.process.heartbeats = heartbeat::State::default();
        self.process.needs_rejoin = true;
        self.record(Kind::Invoke, MemberOp::Join { continues_epochs: false });
    }

    fn set_epoch(&mut self, epoch: i32) {
        if std::mem::replace(&mut self.process.epoch, epoch) != epoch {
            self.record(Kind::Ok, MemberOp::Epoch { epoch });
        }
    }

    /// Sends a request to the coordinator. Some responses are lost on purpose.
    async fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        let mut connection = match self.process.coordinator.take() {
            Some(connection) => connection,
            None => self.find_coordinator().await?,
        };
        let response = connection.call(version, request, TIMEOUT).await?;
        if !self.group.workload.is_finishing() && self.random.one_in(25) {
            return Err(Error::new(ErrorKind::ConnectionReset, "the response is lost"));
        }
        self.process.coordinator = Some(connection);
        Ok(response)
    }

    async fn connect_to_any(&mut self) -> io::Result<Connection> {
        let node = *self.random.pick(&self.group.workload.nodes()).ok_or(ErrorKind::NotFound)?;
        Connection::open(&Workload::host(node), TIMEOUT).await
    }

    async fn find_coordinator(&mut self) -> io::Result<Connection> {
        let request = FindCoordinatorRequest::default().with_key(text(GROUP));
        let found = self.connect_to_any().await?.call(2, &request, TIMEOUT).await?;
        match ErrorCode::from_code(found.error_code) {
            ErrorCode::None => Connection::open(&Workload::host(found.node_id.0), TIMEOUT).await,
            code => Err(Error::other(format!("FindCoordinator: {code:?}"))),
        }
    }

    /// Handles an error that is not about the membership. One that would end a real client is a finding.
    fn on_error(&mut self, api: &str, code: ErrorCode) -> Error {
        let what = format!("{api} of {}: {code:?}", self.name);
        self.process.coordinator = None;
        if !code.retriable() {
            let op = Op::Unexpected { what: what.clone() };
            self.group.workload.history.record(&self.name, Kind::Fail, op);
        }
        Error::other(what)
    }

    fn instance_id(&self) -> Option<kafka_protocol::protocol::StrBytes> {
        self.is_static.then(|| text(&self.name))
    }

    fn record(&self, kind: Kind, op: MemberOp) {
        self.group.workload.history.record(&self.name, kind, Op::Member(op));
    }
}
