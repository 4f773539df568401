//! Asks the listed controllers until there is a cluster.
//!
//! Owns: the rounds, and what the log says while they go on. Never: the decision
//! (`coordinator::forming`). Invariant: a formation is on the disk before anybody is told of it.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::forming::{Answer, Asker, Formation, Recovery, Round, Verdict, decide};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::kafka_uuid_text;
use ottla_replication::peer::{PeerError, Peers, Refusal};

use super::control::Control;
use super::identity::{Identity, IdentityError, IdentityFile};

/// Between two rounds; a formation is found this late at worst.
const ROUND_EVERY: Duration = Duration::from_millis(50);
/// For one answer.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
/// For an answer that matters only if it comes: nodes may start one after the other.
const COMPARED_WITHIN: Duration = Duration::from_millis(500);
/// Between two lines about what is waited for.
const SAY_EVERY: Duration = Duration::from_secs(5);
/// Remains of this node's last process are gone after this long; what is there then is a twin.
const REMAINS_MAX: Duration = Duration::from_secs(3);

/// Why there is no cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormingError {
    #[error("{0}")]
    Refused(String),
    #[error(
        "the cluster was recovered from another node (`ottla cluster recover`): start this node again, and \
         it rejoins with that node's metadata"
    )]
    Recovered,
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// The recovery that separates two nodes of one cluster, if that is the reason for a refusal.
pub(crate) fn recovery_behind(refusal: &Refusal) -> Option<Recovery> {
    let Refusal::Cluster { ours, theirs, .. } = refusal else { return None };
    Recovery::between(ours, theirs)
}

/// What forming works with.
pub(crate) struct Former<'a> {
    pub(crate) peers: &'a Arc<Peers>,
    pub(crate) control: &'a Control,
    pub(crate) file: &'a IdentityFile,
    pub(crate) clock: &'a Clock,
    pub(crate) random: &'a RandomSource,
    /// Whether brokers of a cluster that this node forms have to prove that they are some.
    pub(crate) closes: bool,
    /// Set where this node must not form a cluster, with the reason. It may join one.
    pub(crate) refusal: Option<String>,
    /// What the cluster is to be called, if this node forms it.
    pub(crate) named: Option<String>,
}

impl Former<'_> {
    /// Runs rounds until this node belongs to a cluster, which is then on its disk.
    ///
    /// # Errors
    /// What somebody has to change first.
    pub(crate) async fn run(
        &self,
        me: &Asker,
        identity: &mut Identity,
    ) -> Result<Formation, FormingError> {
        let mut said = None;
        let began = self.clock.now().mono;
        loop {
            let (round, twin) = self.ask(me).await;
            if let Some(reason) = twin
                && self.clock.now().mono.since(began) > REMAINS_MAX
            {
                return Err(FormingError::Refused(reason));
            }
            let formation = match self.check_own_data(decide(me, &round))? {
                Verdict::Refuse(reason) => return Err(FormingError::Refused(reason)),
                Verdict::Form(voters) => {
                    if let Some(reason) = &self.refusal {
                        return Err(FormingError::Refused(reason.clone()));
                    }
                    let drawn = || kafka_uuid_text(self.random.next_uuid());
                    let cluster_id = self.named.clone().unwrap_or_else(drawn);
                    tracing::info!(
                        cluster_id,
                        voters = voters.len(),
                        "this node forms the cluster"
                    );
                    Some(Formation { cluster_id, voters, closed: self.closes, recovery: None })
                }
                Verdict::Join(formation) => {
                    tracing::info!(
                        cluster_id = formation.cluster_id,
                        "this node joins the cluster"
                    );
                    Some(formation)
                }
                Verdict::Wait(reasons) => {
                    let now = self.clock.now().mono;
                    if said.is_none_or(|at| now.since(at) > SAY_EVERY) {
                        if said.is_some() {
                            tracing::warn!(
                                "no cluster yet: {}; a cluster begins once every listed controller \
                                 is up: start it, or correct its address in \
                                 controller.quorum.voters or controller.quorum.bootstrap.servers, \
                                 which is that of its CONTROLLER listener",
                                reasons.join("; ")
                            );
                        }
                        said = Some(now);
                    }
                    None
                }
            };
            if let Some(formation) = formation {
                identity.formation = Some(formation.clone());
                self.file.write(identity)?;
                if formation.recovery.is_some() {
                    // While it had no cluster, this node also accepted links from before the recovery.
                    return Err(FormingError::Recovered);
                }
                self.control.say(|card| card.formation = Some(formation.clone()));
                return Ok(formation);
            }
            let next = self.clock.now().mono.plus(ROUND_EVERY);
            self.clock.sleep_until(next).await;
        }
    }

    /// A node that kept partitions but lost its metadata may only join the cluster that they belong to.
    fn check_own_data(&self, verdict: Verdict) -> Result<Verdict, IdentityError> {
        let Some(own) = self.file.lost_metadata_disk()? else { return Ok(verdict) };
        let is_foreign = match &verdict {
            Verdict::Form(_) => true,
            Verdict::Join(formation) => formation.cluster_id != own,
            Verdict::Wait(_) | Verdict::Refuse(_) => false,
        };
        if !is_foreign {
            return Ok(verdict);
        }
        Ok(Verdict::Refuse(format!(
            "log.dirs holds data of cluster {own}, and no listed controller belongs to it: mount the first \
             log directory, list the right controllers, or empty all log directories"
        )))
    }

    /// Refuses where this node belongs to a cluster already, and those it lists to another one. One that is
    /// astray among others of ours is their trouble, which links report.
    /// Also ends the start of a node that missed a recovery, before it acts on its old metadata.
    pub(crate) async fn compare(
        peers: &Peers,
        list: &[String],
        file: &IdentityFile,
    ) -> Result<(), FormingError> {
        let asked = list.iter().map(|address| peers.probe(address, COMPARED_WITHIN));
        let (mut astray, mut has_peer) = (None, false);
        for answer in futures_util::future::join_all(asked).await {
            match answer {
                Ok(info) => has_peer |= info.node != peers.me(),
                Err(PeerError::Refused(other @ Refusal::Cluster { .. })) => {
                    let Some(recovery) = recovery_behind(&other) else {
                        astray = Some(other);
                        continue;
                    };
                    if file.note_recovery(recovery)? {
                        return Err(FormingError::Recovered);
                    }
                }
                Err(_) => {}
            }
        }
        astray
            .filter(|_| !has_peer)
            .map_or(Ok(()), |other| Err(FormingError::Refused(other.to_string())))
    }

    /// Asks everybody; beside the answers, why this process is not the only one of its node, if so.
    async fn ask(&self, me: &Asker) -> (Round, Option<String>) {
        let asked = me.list.iter().map(|address| async move {
            let answer = self.peers.probe(address, ANSWER_WITHIN).await;
            let twin = match &answer {
                Err(PeerError::Refused(twin @ Refusal::DuplicateNode { .. })) => {
                    Some(twin.to_string())
                }
                _ => None,
            };
            let answer = match answer {
                Ok(info) => serde_json::from_slice::<Answer>(&info.card)
                    .map_err(|error| format!("its answer is not readable: {error}")),
                Err(error) => Err(error.to_string()),
            };
            (address.clone(), answer, twin)
        });
        let (mut round, mut reason) = (Round::new(), None);
        for (address, answer, twin) in futures_util::future::join_all(asked).await {
            round.insert(address, answer);
            reason = reason.or(twin);
        }
        (round, reason)
    }
}
