//! What all of a node's mirroring tasks share, and how they are started.

use std::sync::{Arc, Weak};

use ottla_client::Client;
use ottla_client::metadata::ClusterView;
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::operations;
use ottla_platform::clock::Clock;
use ottla_replication::movable::movable;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::parts::MirroringParts;
use crate::source::{self, Sources};

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) parts: MirroringParts,
    pub(crate) sources: Sources,
    pub(crate) adoptions: Adoptions,
}

/// The mirrors for which a request is adopting this cluster's topics.
#[derive(Debug, Default)]
pub(crate) struct Adoptions(Mutex<Vec<Weak<str>>>);

impl Adoptions {
    #[must_use = "the adoption ends when this is dropped"]
    pub(crate) fn begin(&self, mirror: &str) -> Arc<str> {
        let (guard, mut all) = (Arc::from(mirror), self.0.lock());
        all.retain(|one| one.strong_count() > 0);
        all.push(Arc::downgrade(&guard));
        guard
    }

    pub(crate) fn contains(&self, mirror: &str) -> bool {
        self.0.lock().iter().filter_map(Weak::upgrade).any(|name| *name == *mirror)
    }
}

/// A client of a mirror's source, with metadata that has the mirror's cluster id.
#[derive(Debug)]
pub(crate) struct SourceView {
    pub(crate) client: Arc<Client>,
    pub(crate) cluster: ClusterView,
    pub(crate) clock: Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicScope {
    All,
    Mirrored,
}

impl Context {
    /// The client for a mirror's source. Once the mirror exists, all its connections lead to that cluster.
    pub(crate) async fn client(&self, mirror: &str) -> Result<Arc<Client>, Problem> {
        let definition = self.parts.metadata.image().mirrors().definitions().get(mirror).cloned();
        let expected = definition.as_ref().map(|one| one.source_cluster.as_str());
        let client = self.sources.client(mirror, expected.filter(|id| !id.is_empty())).await?;
        if let Some(definition) = &definition {
            operations::check_source(definition, &client.cluster_id().unwrap_or_default())?;
        }
        Ok(client)
    }

    pub(crate) async fn view(
        &self,
        mirror: &str,
        scope: TopicScope,
    ) -> Result<SourceView, Problem> {
        let client = self.client(mirror).await?;
        let image = self.parts.metadata.image();
        let mut names: Vec<&str> = Vec::new();
        for (id, _) in image.mirrors().topics_of(mirror) {
            names.extend(image.topic_name(id).map(|name| &**name));
        }
        let cluster = client.metadata((scope == TopicScope::Mirrored).then_some(&names[..])).await;
        let cluster = cluster.map_err(|error| source::problem(&error))?;
        // The mirror may have been created while the client connected.
        if let Some(definition) = image.mirrors().definitions().get(mirror) {
            operations::check_source(
                definition,
                cluster.cluster_id.as_deref().unwrap_or_default(),
            )?;
        }
        Ok(SourceView { client, cluster, clock: Arc::clone(&self.parts.clock) })
    }
}

/// Starts a task that ends when the returned set is dropped.
pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) -> JoinSet<()> {
    JoinSet::from_iter([movable(work)])
}
