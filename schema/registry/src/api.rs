//! [`handle`]: passes a request to its handler, and gives the response, the records and the audit event.
//!
//! Invariant: a request that fails gives no records.

use std::fmt;

use serde_json::json;

use self::call::{Call, Reply};
use crate::error::{ApiResult, ErrorCode};
use crate::http::Response;
use crate::permission::{Access, Permission};
use crate::record::{Losses, Record};
use crate::request::{Request, RequestKind, Route};
use crate::state::State;

mod call;
mod delete;
mod ids;
mod lists;
mod lookup;
mod register;
mod settings;
mod submission;
mod versions;
mod view;

/// What the server knows about a request's circumstances.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// Milliseconds since the Unix epoch.
    pub now_ms: i64,
    pub cluster_id: &'a str,
    /// The most bytes of keys and values that one batch can hold.
    pub batch_bytes_max: usize,
    /// How many unclean elections `_schemas` has had, including cluster recoveries.
    pub unclean_elections: u32,
    /// Where a mirror's failover ended the copy of `_schemas`. The source may have assigned more ids.
    pub failover_offset: Option<i64>,
    /// How many restores and other losses came before this `_schemas` topic. No context assigns the ids
    /// that they skip, because it may have existed before them.
    pub earlier_losses: u32,
    /// Why no Protobuf schema with an edition may be stored yet.
    pub edition_refusal: Option<&'a str>,
    /// Whether the caller has a permission. It also filters lists, so `false` is not an event to log.
    pub authorizer: &'a dyn Fn(Permission<'_>) -> bool,
}

impl fmt::Debug for Environment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").field("now_ms", &self.now_ms).finish_non_exhaustive()
    }
}

/// The result of a request.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// To be sent once the records are committed.
    pub response: Response,
    /// To be appended as one batch, directly after the last record that the state had applied.
    pub records: Vec<Record>,
    /// Set for a change, a failed write and a denied request.
    pub audit: Option<Audit>,
    /// An id was found, but not in the requested subject, so a newer state may find it in another context.
    /// The server should catch up and handle the request again, if it can reach the leader.
    pub provisional: bool,
}

/// An event for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    pub action: &'static str,
    /// The subject (an alias is resolved) or the named context.
    pub subject: Option<String>,
    /// What changed, or which permission is missing. It never contains schema text or metadata.
    pub detail: String,
    pub error: Option<ErrorCode>,
}

/// Decides a request. The state changes only when the server applies the committed records.
pub fn handle(state: &State, request: &Request, environment: &Environment<'_>) -> Outcome {
    let subject = match request.route {
        Route::GetConfig
        | Route::PutConfig
        | Route::DeleteConfig
        | Route::GetMode
        | Route::PutMode
        | Route::DeleteMode => request.scope.clone(),
        _ => state.resolve_alias(&request.scope),
    };
    let call = Call {
        state,
        request,
        subject: &subject,
        access: Access(environment.authorizer),
        losses: Losses {
            unclean_elections: environment.unclean_elections,
            failover_offset: environment.failover_offset,
        },
        earlier_losses: environment.earlier_losses,
        edition_refusal: environment.edition_refusal,
    };
    let result = dispatch(&call, environment)
        .and_then(|reply| check_size(reply, environment.batch_bytes_max));
    let error = result.as_ref().err().map(|error| error.code);
    let reply = result.unwrap_or_else(|error| {
        let reply = Reply::from(error.response());
        match error.code {
            ErrorCode::Forbidden => Reply { detail: error.message, ..reply },
            code => Reply { detail: format!("{code:?}"), ..reply },
        }
    });
    let is_audited = !reply.records.is_empty()
        || error.is_some_and(|code| {
            code == ErrorCode::Forbidden || request.kind() == RequestKind::Write
        });
    let subject = (!subject.is_empty()).then_some(subject);
    Outcome {
        response: Response { content_type: request.response_type, ..reply.response },
        records: reply.records,
        audit: is_audited.then(|| Audit {
            action: request.name(),
            subject,
            detail: reply.detail,
            error,
        }),
        provisional: reply.provisional,
    }
}

fn dispatch(call: &Call<'_>, environment: &Environment<'_>) -> ApiResult<Reply> {
    match call.request.route {
        Route::Root => Ok(Reply::json(&json!({}))),
        Route::ClusterId => {
            let clusters = json!({
                "kafka-cluster": environment.cluster_id,
                "schema-registry-cluster": "schema-registry",
            });
            Ok(Reply::json(&json!({"scope": {"path": [], "clusters": clusters}})))
        }
        Route::Types => Ok(Reply::json(&["JSON", "PROTOBUF", "AVRO"])),
        // Without an association, a serializer derives the subject from the topic's name.
        Route::Associations => Ok(Reply::json(&json!([]))),
        Route::Contexts => lists::contexts(call),
        Route::Subjects => lists::subjects(call),
        Route::Schemas => lists::schemas(call),
        Route::Id(id) => ids::schema(call, id),
        Route::IdText(id) => ids::text(call, id),
        Route::IdSubjects(id) => ids::subjects(call, id),
        Route::IdVersions(id) => ids::versions(call, id),
        Route::Guid(guid) => ids::schema_by_guid(call, guid),
        Route::GuidIds(guid) => ids::ids_of_guid(call, guid),
        Route::Versions => versions::list(call),
        Route::Version(selector) => view::version(call, versions::find(call, selector)?),
        Route::VersionText(selector) => view::text(call, versions::find(call, selector)?),
        Route::ReferencedBy(selector) => versions::referenced_by(call, selector),
        Route::Metadata => view::version(call, versions::find_by_metadata(call)?),
        Route::Lookup => lookup::look_up(call),
        Route::Compatibility(selector) => lookup::check_compatibility(call, selector),
        Route::Register => register::register(call, environment.now_ms),
        Route::DeleteSubject => delete::subject(call),
        Route::DeleteVersion(selector) => delete::version(call, selector),
        Route::DeleteContext => delete::context(call),
        Route::GetConfig => settings::get_config(call),
        Route::PutConfig => settings::put_config(call),
        Route::DeleteConfig => settings::delete_config(call),
        Route::GetMode => settings::get_mode(call),
        Route::PutMode => settings::put_mode(call),
        Route::DeleteMode => settings::delete_mode(call),
    }
}

fn check_size(reply: Reply, limit: usize) -> ApiResult<Reply> {
    let sizes = reply
        .records
        .iter()
        .map(|record| record.key.len() + record.value.as_ref().map_or(0, Vec::len));
    let bytes: usize = sizes.sum();
    if bytes <= limit {
        return Ok(reply);
    }
    Err(ErrorCode::SchemaTooLarge.error(format!(
        "The change takes {bytes} bytes, and the limit is {limit}. Raise max.message.bytes of \
         the topic _schemas, split a large schema with references, or delete a large subject \
         version by version."
    )))
}
