//! The context of a console query: the viewer's identity and the state shared by all queries.
//!
//! Every query handler gets a [`QueryContext`]. This module builds no responses.

use std::ops::Deref;
use std::sync::Arc;

use ottla_platform::keyed_lock::KeyedLock;

use crate::budget::RecordBudget;
use crate::client::KafkaClient;
use crate::connection_limit::ConnectionLimit;
use crate::error::ConsoleError;
use crate::history::CommitHistory;
use crate::host::Host;
use crate::sample::Sample;
use crate::sampler::Sampler;

/// State shared by all queries.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) sampler: Arc<Sampler>,
    /// Allows one search at a time per user.
    pub(crate) searches: KeyedLock<String>,
    pub(crate) history: CommitHistory,
    pub(crate) budget: RecordBudget,
    pub(crate) connections: ConnectionLimit,
}

/// The context of one query from the page.
#[derive(Clone, Debug)]
pub(crate) struct QueryContext {
    pub(crate) user: KafkaClient,
    /// Sends requests as the broker itself.
    pub(crate) internal: KafkaClient,
    /// Identifies the browser for connection limits. Users behind one proxy share an address, but have
    /// separate browsers.
    pub(crate) browser: String,
    shared: Arc<SharedState>,
}

impl SharedState {
    pub(crate) fn new(host: Arc<dyn Host>) -> Arc<Self> {
        let sampler = Sampler::new(host.clock(), host.metrics());
        let budget = RecordBudget::new(host.record_memory());
        let (searches, history, connections) = Default::default();
        Arc::new(Self { host, sampler, searches, history, budget, connections })
    }
}

impl QueryContext {
    /// `session` is the number of the user's session, or `None` for a viewer that needs no session.
    pub(crate) fn new(user: KafkaClient, session: Option<u64>, shared: &Arc<SharedState>) -> Self {
        let internal = KafkaClient::new(shared.host.internal_caller(), shared.host.clock());
        let browser = session.map_or_else(|| user.view_key(), |number| format!("session {number}"));
        Self { user, internal, browser, shared: Arc::clone(shared) }
    }

    /// Returns a recent sample of the cluster, restricted to the resources that the user may see.
    pub(crate) async fn sample(&self) -> Result<Arc<Sample>, ConsoleError> {
        self.sampler.current(&self.internal, &self.user).await
    }
}

impl Deref for QueryContext {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}
