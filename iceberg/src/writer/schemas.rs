//! Finds the schemas of one job's records in the registry.
//!
//! Invariant: an id is unknown only in a state that is newer than the record, because an error row stays.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_iceberg_files::convert::{Registered, Resolved};
use ottla_iceberg_model::columns::{Columns, Part, Revision};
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
    key_subject: String,
    state: Arc<State>,
    /// The result of the job's one attempt to catch up.
    caught_up: Option<Result<(), Problem>>,
    /// Whether a value's unknown id may be one that a mirror has yet to copy. `None` until that is checked.
    mirror_check: Option<Result<(), Problem>>,
    resolved: BTreeMap<(SchemaId, Part), Resolved>,
    wanted: Option<(SchemaId, Part)>,
}

impl Schemas {
    pub(crate) fn new(registry: &Arc<Registry>, table: &TopicTable) -> Self {
        Self {
            registry: Arc::clone(registry),
            topic_id: table.topic_id,
            subject: format!("{}-value", table.id.topic),
            key_subject: format!("{}-key", table.id.topic),
            state: registry.state(),
            caught_up: None,
            mirror_check: None,
            resolved: BTreeMap::new(),
            wanted: None,
        }
    }

    /// The topic's subject comes first, because each context has its own ids. A key needs that subject,
    /// because many a number looks like a schema id.
    fn find(&self, id: SchemaId, part: Part) -> Option<SchemaRef<'_>> {
        match part {
            Part::Key => self.state.schema_allowed_by(&self.key_subject, id),
            Part::Value => self
                .state
                .schema_allowed_by(&self.subject, id)
                .or_else(|| self.state.schema(DEFAULT_CONTEXT, id)),
        }
    }

    /// `None` until [`Self::load`] has run.
    pub(super) fn resolve(&mut self, id: SchemaId, part: Part) -> Option<Resolved> {
        if let Some(resolved) = self.resolved.get(&(id, part)) {
            return Some(resolved.clone());
        }
        self.wanted = Some((id, part));
        let Some(schema) = self.find(id, part) else {
            let checked = if part == Part::Key { &self.caught_up } else { &self.mirror_check };
            return (*checked == Some(Ok(())))
                .then(|| Err(format!("the registry has no schema {id}").into()));
        };
        let resolved = registered(&schema, self.registry.cached(&schema)?);
        self.resolved.insert((id, part), resolved.clone());
        Some(resolved)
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
        let mut subjects: Vec<_> =
            self.find(id, Part::Value).iter().flat_map(SchemaRef::subjects).collect();
        // A permanently deleted version has no subject any more.
        if subjects.is_empty() || subjects.contains(&self.subject.as_str()) {
            subjects = vec![&self.subject];
        }
        subjects.into_iter().flat_map(|one| Revision::live(&self.state.version_ids(one))).collect()
    }

    /// Makes the last id resolvable.
    pub(super) async fn load(&mut self, context: &Context) -> Result<(), Problem> {
        let Some((id, part)) = self.wanted.take() else { return Ok(()) };
        if self.find(id, part).is_none() && self.caught_up.is_none() {
            let current = self.registry.current_state_within(TIMEOUT).await;
            self.caught_up =
                Some(current.map(|state| self.state = state).map_err(|error| unavailable(&error)));
        }
        let Some(schema) = self.find(id, part) else {
            self.caught_up.clone().unwrap_or(Ok(()))?;
            if part == Part::Key {
                return Ok(());
            }
            let checked = self.mirror_check.take().unwrap_or_else(|| self.check_mirror(context));
            return self.mirror_check.insert(checked).clone();
        };
        let parsed = self.registry.parse(&schema).await.map_err(|error| unavailable(&error))?;
        self.resolved.insert((id, part), registered(&schema, parsed));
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

fn registered(found: &SchemaRef<'_>, parsed: Parsed) -> Resolved {
    let revision = Revision::new(found.earlier_ids(), found.id());
    parsed.map(|schema| Registered { schema, id: found.id(), revision })
}

fn unavailable(error: &RegistryError) -> Problem {
    Problem::new(
        format!("cannot look up a record's schema: {error}"),
        "the table continues when the schema registry is available",
    )
}
