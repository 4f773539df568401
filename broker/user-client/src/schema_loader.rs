//! Runs decoding jobs on a background thread, and loads the schemas that they need.
//!
//! Invariants: the registry authorizes the user for every schema, and a loader lives for one request, so a
//! changed ACL applies to the next one. A background thread never waits for the registry.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_platform::background::BackgroundThread;
use ottla_registry::{DEFAULT_CONTEXT, SchemaRef, State};
use ottla_schema::Schema;
use ottla_schema::wire::SchemaId;
use serde::Deserialize;

use crate::decoder::{Decoder, Part, SCHEMAS_MAX, SchemaLink, SchemaTable};
use crate::registry::{self, RegistryFailure, SchemaRegistry};

/// The schemas of one topic's records, for one user.
#[derive(Debug)]
pub struct SchemaLoader {
    registry: Option<Arc<dyn SchemaRegistry>>,
    topic: String,
    table: Arc<SchemaTable>,
    /// Why catching up failed. One request waits for that only once.
    outage: Option<String>,
}

#[derive(Deserialize)]
struct ReadableVersion {
    subject: String,
    version: i32,
    guid: String,
}

impl SchemaLoader {
    pub fn new(registry: Option<Arc<dyn SchemaRegistry>>, topic: &str) -> Self {
        Self { registry, topic: topic.to_owned(), table: Arc::default(), outage: None }
    }

    /// Repeats the job until it has met no new schema id. Returns `None` if the thread failed.
    pub async fn run<T: Send + 'static>(
        &mut self,
        thread: &BackgroundThread,
        job: impl Fn(&mut Decoder) -> T + Send + Sync + 'static,
    ) -> Option<T> {
        if self.table.len() >= SCHEMAS_MAX {
            self.table = Arc::default();
        }
        let job = Arc::new(job);
        loop {
            let mut decoder = self.decoder();
            let job = Arc::clone(&job);
            let (result, decoder) = thread.execute(move || ((*job)(&mut decoder), decoder)).await?;
            if !self.load_missing(decoder).await {
                return Some(result);
            }
        }
    }

    /// A decoder with the schemas that are loaded so far.
    pub fn decoder(&self) -> Decoder {
        Decoder::new(self.registry.as_ref().map(|_| Arc::clone(&self.table)))
    }

    /// Loads the schemas that `decoder` has lacked. Returns whether there were any, so that its work has to
    /// be repeated.
    pub async fn load_missing(&mut self, decoder: Decoder) -> bool {
        let mut ids = decoder.into_seen_ids();
        ids.retain(|id| !self.table.contains_key(id));
        let Some(registry) = self.registry.clone().filter(|_| !ids.is_empty()) else {
            return false;
        };
        self.load(&*registry, ids).await;
        true
    }

    /// Why it is unknown whether the registry has a schema that was asked for.
    pub fn outage(&self) -> Option<&str> {
        self.outage.as_deref()
    }

    async fn load(&mut self, registry: &dyn SchemaRegistry, ids: BTreeSet<(Part, SchemaId)>) {
        let mut state = registry.state();
        let has_all = ids.iter().all(|(part, id)| self.find(&state, *part, *id).is_some());
        if !has_all && self.outage.is_none() {
            match registry.current_state().await {
                Ok(current) => state = current,
                Err(reason) => self.outage = Some(reason),
            }
        }
        for (part, id) in ids {
            let loaded = match (self.find(&state, part, id), &self.outage) {
                (Some((schema, subject)), _) => authorize_and_parse(registry, schema, subject)
                    .await
                    .map_err(|failure| failure.message),
                (None, Some(reason)) => Err(reason.clone()),
                (None, None) => Err(format!("the registry has no schema with id {id}")),
            };
            Arc::make_mut(&mut self.table).insert((part, id), loaded);
        }
    }

    /// Returns the schema and one of its subjects. As for a deserializer, the topic's own subject decides
    /// between contexts that use the same id.
    fn find<'a>(
        &self,
        state: &'a State,
        part: Part,
        id: SchemaId,
    ) -> Option<(SchemaRef<'a>, &'a str)> {
        let own = format!("{}-{}", self.topic, part.name());
        let schema =
            state.schema_in_subject(&own, id).or_else(|| state.schema(DEFAULT_CONTEXT, id))?;
        let subject = schema.subjects().find(|name| name.rsplit(':').next() == Some(own.as_str()));
        Some((schema, subject.or_else(|| schema.subjects().next())?))
    }
}

/// Returns a schema from a state, if the user may read it in this subject.
pub async fn authorize_and_parse(
    registry: &dyn SchemaRegistry,
    schema: SchemaRef<'_>,
    subject: &str,
) -> Result<(SchemaLink, Arc<Schema>), RegistryFailure> {
    let invalid = |message| RegistryFailure { status: 422, message };
    let target = format!("/schemas/ids/{}?subject={}", schema.id(), registry::escape(subject));
    let ReadableVersion { subject, version, guid } = registry::read(registry, &target).await?;
    // An alias can lead the request to another context, where the id means another schema.
    if guid != SchemaId::Guid(schema.guid()).to_string() {
        return Err(invalid(format!(
            "id {} names different schemas in different contexts",
            schema.id()
        )));
    }
    Ok((SchemaLink { subject, version }, registry.parse(schema).await.map_err(invalid)?))
}
