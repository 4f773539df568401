//! Finds the tables that a client may read, and their current metadata in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ottla_iceberg_model::metadata::TableMetadata;
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::status::{Problem, TableStatus};
use ottla_platform::failures::{Subject, Task};
use ottla_platform::log_limiter::LogLimiter;
use ottla_registry_server::{AuditSink, Caller};
use ottla_replication::workers::computing;
use ottla_security::acl::{AccessRequest, Authorizer, Operation, ResourceKind};
use tokio::sync::Semaphore;

use super::response::CatalogError;
use crate::Iceberg;
use crate::catalog::builtin;
use crate::context::Context;
use crate::objects::{CONCURRENCY, Objects};
use crate::survey::Survey;

/// Includes the wait for a permit. It is below the timeouts of query engines.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request waits for a new table and its first rows.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
const CREATION_POLL: Duration = Duration::from_millis(200);
/// Parsing longer metadata would delay the thread's other tasks.
const INLINE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Tables {
    context: Arc<Context>,
    survey: Arc<Survey>,
    authorizer: Option<Arc<Authorizer>>,
    audit: Arc<dyn AuditSink>,
    permits: Semaphore,
    failures: LogLimiter<()>,
}

impl Tables {
    pub(super) fn new(
        Iceberg { context, survey, .. }: &Iceberg,
        authorizer: Option<Arc<Authorizer>>,
        audit: Arc<dyn AuditSink>,
    ) -> Self {
        let (permits, failures) = (Semaphore::new(CONCURRENCY), LogLimiter::default());
        Self {
            context: Arc::clone(context),
            survey: Arc::clone(survey),
            authorizer,
            audit,
            permits,
            failures,
        }
    }

    pub(super) async fn list(&self, caller: &Caller) -> Result<BTreeSet<String>, CatalogError> {
        let (objects, configured) = (self.objects()?, self.context.tables());
        let stored = self.request(builtin::table_names(objects)).await?;
        let mut tables = BTreeMap::<String, TableId>::new();
        for id in configured.iter().map(|table| &table.id) {
            if stored.contains(&id.name) || !self.request(builtin::is_dropped(objects, id)).await? {
                tables.insert(id.name.clone(), id.clone());
            }
        }
        for names in stored.chunks(CONCURRENCY) {
            let lookups: Vec<_> =
                names.iter().map(|name| self.request(builtin::find(objects, name))).collect();
            let found = try_join_all(lookups).await?;
            tables.extend(
                names.iter().zip(found).filter_map(|(name, table)| Some((name.clone(), table?))),
            );
        }
        tables.retain(|_, table| self.may_read(caller, table, None));
        Ok(tables.into_keys().collect())
    }

    /// The URI and the JSON of a table's metadata.
    pub(super) async fn load(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<(String, Bytes), CatalogError> {
        let (objects, tables) = (self.objects()?, self.context.tables());
        let may_read = |table: &TableId| self.may_read(caller, table, Some(&*self.audit));
        // A hidden table is looked up too, so that an outage does not tell it from a missing one.
        let stored = self.request(builtin::find(objects, name)).await?;
        let configured = tables.iter().find(|table| {
            table.id.name == name && stored.as_ref().is_none_or(|one| one.makes_way_for(&table.id))
        });
        if let Some(table) = configured.filter(|table| stored.as_ref() != Some(&table.id))
            && self.request(builtin::is_dropped(objects, &table.id)).await?
        {
            return Err(CatalogError::NoTable);
        }
        let (uri, json) = match configured {
            Some(table) if may_read(&table.id) => self.await_current(&table.id).await?,
            _ => {
                let table = stored.filter(|table| configured.is_none() && may_read(table));
                let table = table.ok_or(CatalogError::NoTable)?;
                self.request(builtin::current(objects, &table))
                    .await?
                    .ok_or(CatalogError::NoTable)?
            }
        };
        let verify = || TableMetadata::decode(&json).map(drop);
        let verified = if json.len() > INLINE_BYTES_MAX { computing(verify) } else { verify() };
        verified.map_err(|cause| {
            self.report(&Problem::new(
                format!("{uri} is damaged: {cause}"),
                "restore or delete it",
            ));
            CatalogError::Damaged(format!(
                "{uri} is damaged: {cause}; restore or delete that object"
            ))
        })?;
        Ok((uri, json))
    }

    async fn await_current(&self, table: &TableId) -> Result<(String, Bytes), CatalogError> {
        let (objects, parts) = (self.objects()?, &self.context.parts);
        let deadline = parts.clock.mono().plus(CREATION_TIMEOUT);
        // Otherwise a query right after the first record would fail for an unknown column.
        let is_new = |status: &TableStatus| {
            status.name == table.name
                && status.problems.is_empty()
                && status.contents.as_ref().is_none_or(|contents| contents.rows == 0)
        };
        let mut may_be_new = self.survey.status(table).as_ref().is_none_or(is_new);
        while may_be_new && parts.clock.mono() < deadline {
            let statuses = self.survey.refresh(&self.context).await;
            may_be_new =
                statuses.iter().any(|status| is_new(status) && status.lag_records != Some(0));
            if may_be_new {
                parts.sleep(CREATION_POLL).await;
            }
        }
        let current = self.request(builtin::current(objects, table)).await?;
        current.ok_or(CatalogError::Unavailable("the table is not in the store"))
    }

    fn may_read(&self, caller: &Caller, table: &TableId, audit: Option<&dyn AuditSink>) -> bool {
        let Some(authorizer) = &self.authorizer else { return true };
        let (image, host) =
            (self.context.parts.metadata.image(), caller.address.to_canonical().to_string());
        let query = AccessRequest {
            principal: &caller.principal,
            host: &host,
            operation: Operation::Read,
            resource: ResourceKind::Topic,
            name: &table.topic,
        };
        let verdict = authorizer.authorize(image.security().acls(), query);
        if let Some(audit) = audit {
            audit.record_access(query, verdict);
        }
        verdict.allowed
    }

    fn objects(&self) -> Result<&Objects, CatalogError> {
        Ok(&self.context.warehouse().map_err(|problem| self.unavailable(&problem))?.objects)
    }

    async fn request<T>(
        &self,
        request: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, CatalogError> {
        let limited = async {
            let _permit = self.permits.acquire().await;
            request.await
        };
        let result = self.context.parts.clock.timeout(STORE_TIMEOUT, limited).await;
        let timed_out =
            || Err(Problem::new("a request timed out", "check the store and the network to it"));
        result.unwrap_or_else(timed_out).map_err(|problem| self.unavailable(&problem))
    }

    /// The caller does not get the cause: it may name the store's account, or a hidden table.
    fn unavailable(&self, problem: &Problem) -> CatalogError {
        self.report(problem);
        CatalogError::Unavailable("the broker cannot read the store for tables")
    }

    fn report(&self, problem: &Problem) {
        if let Some(suppressed) = self.failures.record((), self.context.parts.clock.mono()) {
            tracing::warn!(%problem, suppressed, "the Iceberg catalog cannot read the store");
        }
        // Paths contain table names, which a principal that reads health may not be authorized to see.
        let is_path = |word: &str| word.contains('/') && word != "I/O";
        let words =
            problem.cause.split(' ').map(|word| if is_path(word) { "[path]" } else { word });
        let cause = Vec::from_iter(words).join(" ");
        self.context.parts.failures.of(Task::CatalogRead).fail(&Subject::Broker, &cause);
    }
}
