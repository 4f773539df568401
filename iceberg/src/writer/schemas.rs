//! Finds the schemas of one job's records in the registry.
//!
//! Invariant: an id is unknown only in a state that is newer than the record, because an error row stays.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_iceberg_files::convert::Resolved;
use ottla_iceberg_model::columns::{Columns, Revision};
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::Uuid;
use ottla_registry::{DEFAULT_CONTEXT, SchemaRef, State, TOPIC};
use ottla_registry_server::{Parsed, Registry, RegistryError};
use ottla_schema::wire::SchemaId;

use crate::context::{Context, TopicTable};

const TIMEOUT: Duration = Duration::from_secs(3);
/// A mirror may copy a record before its schema.
const MIRROR_WAIT: Duration = Duration::from_secs(60);

pub(crate) struct Schemas {
    registry: Arc<Registry>,
    topic_id: Uuid,
    subject: String,
    state: Arc<State>,
    /// The result of the job's one attempt to catch up.
    caught_up: Option<Result<(), Problem>>,
    parsed: BTreeMap<SchemaId, Parsed>,
    revisions: BTreeMap<SchemaId, Revision>,
    wanted: Option<SchemaId>,
}

impl Schemas {
    pub(crate) fn new(registry: &Arc<Registry>, table: &TopicTable) -> Self {
        Self {
            registry: Arc::clone(registry),
            topic_id: table.topic_id,
            subject: format!("{}-value", table.id.topic),
            state: registry.state(),
            caught_up: None,
            parsed: BTreeMap::new(),
            revisions: BTreeMap::new(),
            wanted: None,
        }
    }

    /// The topic's subject comes first, because each context has its own ids.
    fn find(&self, id: SchemaId) -> Option<SchemaRef<'_>> {
        self.state
            .schema_allowed_by(&self.subject, id)
            .or_else(|| self.state.schema(DEFAULT_CONTEXT, id))
    }

    /// `None` until [`Self::load`] has run.
    pub(super) fn resolve(&mut self, id: SchemaId) -> Option<Resolved> {
        Some(match self.parsed(id)? {
            Ok(schema) => Ok((schema, self.revision(id)?)),
            Err(error) => Err(error),
        })
    }

    fn revision(&mut self, id: SchemaId) -> Option<Revision> {
        if !self.revisions.contains_key(&id) {
            let schema = self.find(id)?;
            let revision = Revision::new(schema.earlier_ids(), schema.id());
            self.revisions.insert(id, revision);
        }
        self.revisions.get(&id).copied()
    }

    /// Gives columns the names of the versions that are not deleted.
    pub(crate) async fn follow_deletions(mut self, columns: Columns) -> Columns {
        if columns.clone().with_versions(|id| self.live_versions(id)) == columns {
            return columns;
        }
        // A state that is behind lacks the newest versions too. The next round tries again.
        let Ok(state) = self.registry.current_state_within(TIMEOUT).await else { return columns };
        self.state = state;
        columns.with_versions(|id| self.live_versions(id))
    }

    fn live_versions(&self, id: i32) -> Vec<Revision> {
        let id = SchemaId::Number(id);
        let mut subjects: Vec<_> = self.find(id).iter().flat_map(SchemaRef::subjects).collect();
        // A permanently deleted version has no subject any more.
        if subjects.is_empty() || subjects.contains(&self.subject.as_str()) {
            subjects = vec![&self.subject];
        }
        subjects.into_iter().flat_map(|one| Revision::live(&self.state.version_ids(one))).collect()
    }

    fn parsed(&mut self, id: SchemaId) -> Option<Parsed> {
        if let Some(parsed) = self.parsed.get(&id) {
            return Some(parsed.clone());
        }
        self.wanted = Some(id);
        match self.find(id) {
            Some(schema) => self.registry.cached(&schema),
            None => (self.caught_up == Some(Ok(())))
                .then(|| Err(format!("the registry has no schema {id}").into())),
        }
    }

    /// Makes the last id resolvable.
    pub(super) async fn load(&mut self, context: &Context) -> Result<(), Problem> {
        let Some(id) = self.wanted.take() else { return Ok(()) };
        if self.find(id).is_none() && self.caught_up.is_none() {
            let current = self.registry.current_state_within(TIMEOUT).await;
            let current =
                current.map(|state| self.state = state).map_err(|error| unavailable(&error));
            self.caught_up = Some(current.and_then(|()| self.check_mirror(context)));
        }
        let Some(schema) = self.find(id) else { return self.caught_up.clone().unwrap_or(Ok(())) };
        let parsed = self.registry.parse(&schema).await.map_err(|error| unavailable(&error))?;
        self.parsed.insert(id, parsed);
        // A newer state may lack the schema.
        self.revision(id);
        Ok(())
    }

    fn check_mirror(&self, context: &Context) -> Result<(), Problem> {
        let (topics, now) = (&context.parts.topics, context.parts.clock.mono());
        let is_mirrored = [topics.by_name(TOPIC), topics.by_id(self.topic_id)]
            .iter()
            .flatten()
            .any(|topic| topic.is_read_only(0));
        if is_mirrored
            && now.since(*context.schema_waits.lock().entry(self.topic_id).or_insert(now))
                < MIRROR_WAIT
        {
            return Err(Problem::new(
                "a record has a schema id that the mirror has not copied",
                "check `ottla mirror status`; after a minute the record becomes an error row",
            ));
        }
        Ok(())
    }
}

fn unavailable(error: &RegistryError) -> Problem {
    Problem::new(
        format!("cannot look up a record's schema: {error}"),
        "the table continues when the schema registry is available",
    )
}
