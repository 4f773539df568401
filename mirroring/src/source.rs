//! This node's clients for the sources of mirrors. A client is replaced when its files change.
//!
//! Invariants: a mirror never waits for another one's source. No [`Problem`] contains credentials.

mod client_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::error::ClientError;
use ottla_client::{Client, ClientOptions};
use ottla_client_settings::msk_iam;
use ottla_mirroring_model::admin::Problem;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{MonoTime, NodeId};
use parking_lot::Mutex;

use self::client_file::{ClientFile, Location};
use crate::parts::MirroringParts;

/// How long a client or a failure is reused without reading the files again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The source chooses parts of an error's text, and problems are stored and logged.
const TEXT_CHARS_MAX: usize = 600;

type Outcome = Result<Arc<Client>, Problem>;

#[derive(Debug)]
pub(crate) struct Sources {
    me: NodeId,
    dir: Option<PathBuf>,
    clock: Clock,
    host: Host,
    by_mirror: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Source>>>>,
}

#[derive(Debug, Default)]
struct Source {
    /// Kept while connecting fails, with the decrypted key stores and the OAuth token.
    loaded: Option<(ClientFile, ClientOptions)>,
    latest: Option<(MonoTime, Outcome)>,
}

impl Sources {
    pub(crate) fn new(parts: &MirroringParts) -> Self {
        Self {
            me: parts.me,
            dir: parts.config.get().broker.mirror.config_dir.clone(),
            clock: Arc::clone(&parts.clock),
            host: parts.host.clone(),
            by_mirror: Mutex::default(),
        }
    }

    /// The client for a mirror's source. It is the same `Arc` until the files change, if it has reached
    /// `cluster`. A client never changes its cluster, so any other one is replaced.
    pub(crate) async fn client(&self, mirror: &str, cluster: Option<&str>) -> Outcome {
        let location = Location::new(self.me, self.dir.as_deref(), mirror)?;
        let shared = Arc::clone(self.by_mirror.lock().entry(mirror.to_owned()).or_default());
        let mut source = shared.lock_owned().await;
        if let Some((at, outcome)) = &source.latest
            && self.clock.mono().since(*at) < CHECK_INTERVAL
        {
            return outcome.clone();
        }
        let (host, clock) = (self.host.clone(), Arc::clone(&self.clock));
        let cluster = cluster.map(str::to_owned);
        // In a task, so that callers who give up early do not restart a slow attempt forever.
        let attempt = tokio::spawn(preemptible(async move {
            let outcome = source.refresh(location, &host, cluster).await;
            source.latest = Some((clock.mono(), outcome.clone()));
            outcome
        }));
        attempt.await.map_err(|_| interrupted())?
    }

    /// The name with which a mirror logs in, if its client file has one.
    pub(crate) async fn user(&self, mirror: &str) -> Option<String> {
        let source = Arc::clone(self.by_mirror.lock().get(mirror)?);
        source.lock().await.loaded.as_ref()?.0.user()
    }

    /// Whether the loaded client file of a mirror logs in with AWS IAM.
    pub(crate) async fn uses_iam(&self, mirror: &str) -> bool {
        let Some(source) = self.by_mirror.lock().get(mirror).cloned() else { return false };
        source.lock().await.loaded.as_ref().is_some_and(|(file, _)| msk_iam::is_selected(file))
    }

    /// Drops the clients of all other mirrors.
    pub(crate) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.by_mirror.lock().retain(|mirror, _| keep(mirror));
    }
}

impl Source {
    async fn refresh(
        &mut self,
        location: Location,
        host: &Host,
        cluster: Option<String>,
    ) -> Outcome {
        let (previous, network) = (self.loaded.take(), host.clone());
        let load = move || {
            let file = ClientFile::read(location)?;
            if let Some(same) = previous.filter(|(old, _)| *old == file) {
                return Ok((same, false));
            }
            file.options(network).map(|options| ((file, options), true))
        };
        let (loaded, has_changed) = host.run_blocking(load).await.map_err(|_| interrupted())??;
        let (file, options) = self.loaded.insert(loaded);
        if has_changed {
            file.log_loaded();
        } else if let Some((_, Ok(client))) = &self.latest
            && client.cluster_id() == cluster
        {
            return Ok(Arc::clone(client));
        }
        let connected = Box::pin(Client::connect(options.clone())).await;
        connected.map_err(|error| file.annotate(problem(&error)))
    }
}

fn interrupted() -> Problem {
    Problem::new("connecting to the source was interrupted", "if this lasts, see the broker's log")
}

/// Explains a failed request to a source.
pub(crate) fn problem(error: &ClientError) -> Problem {
    let fix = match error {
        ClientError::Unreachable(_) | ClientError::Closed { .. } | ClientError::TimedOut { .. } => {
            "check that the source is running, and that every node here can reach its \
             bootstrap.servers and advertised listeners"
        }
        ClientError::NotKafka { .. } => "check bootstrap.servers and security.protocol",
        ClientError::Malformed { .. } => "check the log of that broker, and any proxy before it",
        ClientError::Unsupported { .. } => "upgrade the source",
        ClientError::Rejected { code, .. } if code.name().ends_with("AUTHORIZATION_FAILED") => {
            "grant the permission to the mirror's user on the source"
        }
        ClientError::Rejected { .. }
        | ClientError::Unavailable { .. }
        | ClientError::NoSuchBroker(_)
        | ClientError::NoMajority { .. } => "check the health and the logs of the source",
    };
    Problem::new(printable(&format!("source: {error}")), printable(error.hint().unwrap_or(fix)))
}

fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(TEXT_CHARS_MAX).collect()
}
