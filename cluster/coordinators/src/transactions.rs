//! This broker's transaction coordinator: one shard per partition of `__transaction_state`.
//!
//! Builds the shards' settings and passes the broker's requests and events to them. The transaction logic is
//! in `coordinator::transaction`.

pub mod marker_fence;
pub mod markers;
pub mod pause;
pub mod verification;

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_broker_cluster::coordinators::Coordinator;
use ottla_broker_metadata::topics::Topics;
use ottla_config::BrokerConfig;
use ottla_coordinator::group::DeletedTopic;
use ottla_coordinator::metadata::{MetadataImage, TRANSACTION_VERSION, TopicsVersion};
use ottla_coordinator::shard::ReplyToken;
use ottla_coordinator::transaction::{
    Action, Input, Reply, TransactionError, TransactionSettings, TransactionShard, TransactionState,
};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::memory::Pool;
use ottla_protocol::model::Now;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::marker_fence::MarkerFence;
use self::pause::TransactionPause;
use super::runtime::{self, CommitTimeout, Runtime, RuntimeParts, ShardAction};

/// The internal topic that stores the state of transactional ids.
pub use ottla_coordinator::metadata::topic_name::TRANSACTION_STATE;

/// How long a record may take to be committed (Kafka's `request.timeout.ms`).
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The reply handle that [`TransactionService::submit`] returns.
pub type TxnReplyHandle = runtime::ReplyHandle<Reply>;

/// Serves all transactional ids that this broker coordinates.
pub struct TransactionService {
    runtime: Arc<Runtime<TransactionShard>>,
    pub pause: TransactionPause,
    pub marker_fence: MarkerFence,
    /// The current settings, also used for new shards.
    settings: Arc<Mutex<TransactionSettings>>,
    /// The receiver of the shards' actions, until the marker sender takes it.
    actions: Mutex<Option<mpsc::UnboundedReceiver<ShardAction<Action>>>>,
    markers_deferred: AtomicUsize,
    /// The topics that were last searched for unclean elections.
    searched: Mutex<Option<TopicsVersion>>,
}

impl fmt::Debug for TransactionService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionService").field("runtime", &self.runtime).finish_non_exhaustive()
    }
}

impl TransactionService {
    #[must_use]
    pub fn new(
        config: &BrokerConfig,
        clock: &Clock,
        host: &Host,
        topics: &Arc<Topics>,
        memory: &Pool,
    ) -> Self {
        let partitions = u32::try_from(config.transactions.topic_partitions).ok();
        let settings = Arc::new(Mutex::new(settings(config)));
        let shard_settings = Arc::clone(&settings);
        let (sender, actions) = mpsc::unbounded_channel();
        let runtime = Runtime::new(RuntimeParts {
            topic: TRANSACTION_STATE,
            partitions_default: partitions.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN),
            new_shard: Box::new(move || TransactionShard::new(shard_settings.lock().clone())),
            action_sink: Arc::new(move |action| {
                // The receiver is dropped when the broker stops. The next coordinator reissues the action.
                let _stopped = sender.send(action);
            }),
            commit_timeout: CommitTimeout::new(Arc::clone(clock), COMMIT_TIMEOUT),
            host: host.clone(),
            memory: memory.clone(),
            topics: Arc::clone(topics),
        });
        Self {
            runtime,
            pause: TransactionPause::default(),
            marker_fence: MarkerFence::default(),
            settings,
            actions: Mutex::new(Some(actions)),
            markers_deferred: AtomicUsize::new(0),
            searched: Mutex::new(None),
        }
    }

    /// The runtime that drives the shards.
    pub fn runtime(&self) -> &Arc<Runtime<TransactionShard>> {
        &self.runtime
    }

    /// Takes the receiver of all shards' actions, for the task that executes them.
    pub(crate) fn take_actions(&self) -> Option<mpsc::UnboundedReceiver<ShardAction<Action>>> {
        self.actions.lock().take()
    }

    /// Submits a request to the shard that owns `transactional_id`; see [`Runtime::submit`].
    ///
    /// # Errors
    /// The shard is not on this broker, or is still loading.
    pub fn submit(
        &self,
        transactional_id: &str,
        now: Now,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<TxnReplyHandle, TransactionError> {
        Ok(self.runtime.submit(transactional_id, now, input)?)
    }

    /// Submits a request to every shard on this broker, in partition order.
    ///
    /// # Errors
    /// A shard is still loading, so the result would be incomplete.
    pub fn submit_to_all(
        &self,
        now: Now,
        input: impl FnMut(ReplyToken) -> Input,
    ) -> Result<Vec<TxnReplyHandle>, TransactionError> {
        let replies = self.runtime.submit_to_all(now, input)?;
        Ok(replies.into_iter().map(|(_, reply)| reply).collect())
    }

    /// For how many milliseconds the oldest commit has lacked a marker. The maximum while a shard is loading.
    #[must_use]
    pub fn unmarked_commit_ms(&self, now: Now) -> Option<u64> {
        if self.runtime.counts().loading > 0 {
            return Some(u64::MAX);
        }
        let decided = self.runtime.inspect(TransactionShard::oldest_unmarked_commit);
        // After the clock was set back, the commit may be of any age.
        let age = |at| u64::try_from(now.wall.millis_since(at)).unwrap_or(u64::MAX);
        decided.into_iter().flatten().map(age).max()
    }

    /// Whether a loaded shard has a transaction that lacks a marker.
    #[must_use]
    pub fn has_unfinished(&self) -> bool {
        use TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
        let has_any = |shard: &TransactionShard| {
            [Ongoing, PrepareCommit, PrepareAbort]
                .into_iter()
                .any(|state| shard.count_in(state) > 0)
        };
        self.runtime.inspect(has_any).contains(&true)
    }

    /// The number of open transactions, and of markers that wait for a retry.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let open = self.runtime.inspect(|shard| shard.count_in(TransactionState::Ongoing));
        (open.into_iter().sum(), self.markers_deferred.load(Ordering::Relaxed))
    }
}

impl Coordinator for TransactionService {
    fn topic_changed(&self, topic: &str) {
        if topic == TRANSACTION_STATE {
            self.runtime.sync_with_leadership();
        }
    }

    fn topic_deleted(&self, topic: &DeletedTopic, _now: Now) {
        if *topic.name == *TRANSACTION_STATE {
            self.runtime.unload_all();
            self.pause.end();
        }
    }

    /// The cluster may have finalized another `transaction.version`, or had an unclean election.
    fn image_changed(&self, image: &MetadataImage, now: Now) {
        let version = image.feature_level(TRANSACTION_VERSION);
        let searched = self.searched.lock().replace(image.topics_version());
        let is_same = searched.is_some_and(|topics| image.has_topics_version(&topics));
        let elections = (!is_same).then(|| Arc::new(image.lossy_elections()));
        let changed = {
            let mut settings = self.settings.lock();
            let before = settings.clone();
            settings.version = version;
            if let Some(elections) = elections {
                settings.lossy_elections = elections;
            }
            (*settings != before).then(|| settings.clone())
        };
        if let Some(settings) = changed {
            self.runtime.notify_all(now, || Input::Settings(settings.clone()));
        }
    }

    fn directories_failed(&self) {
        self.runtime.close_offline();
    }
}

fn settings(config: &BrokerConfig) -> TransactionSettings {
    let config = &config.transactions;
    TransactionSettings {
        max_timeout: config.timeout_max,
        timeout_check_interval: config.timeout_check_interval,
        id_expiration: config.id_expiration,
        expiration_check_interval: config.expiration_check_interval,
        version: 0,
        lossy_elections: Arc::default(),
    }
}
