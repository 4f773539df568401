//! What every handler takes and returns, and the checks that several of them share.

use serde::Serialize;

use crate::batch::Batch;
use crate::config::Mode;
use crate::content::Version;
use crate::error::{ApiError, ApiResult, ErrorCode};
use crate::http::Response;
use crate::permission::{Access, Operation};
use crate::record::{Losses, Record};
use crate::request::{Request, Selector};
use crate::state::State;
use crate::subject;

#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) state: &'a State,
    pub(super) request: &'a Request,
    /// The scope that the request acts on, after resolving an alias.
    pub(super) subject: &'a str,
    pub(super) access: Access<'a>,
    pub(super) losses: Losses,
    pub(super) earlier_losses: u32,
    pub(super) edition_refusal: Option<&'a str>,
}

impl<'a> Call<'a> {
    pub(super) fn context(&self) -> &'a str {
        subject::context(self.subject)
    }

    pub(super) fn require(&self, operation: Operation) -> ApiResult<()> {
        self.access.require(operation, self.subject)
    }

    pub(super) fn require_writable(&self) -> ApiResult<()> {
        match self.state.effective_mode(self.subject) {
            Mode::ReadWrite | Mode::Import => Ok(()),
            Mode::ReadOnly | Mode::ReadOnlyOverride => Err(self.error(
                ErrorCode::NotPermitted,
                "is in read-only mode. Set the mode to READWRITE first",
            )),
        }
    }

    /// An error whose sentence begins with the subject or context.
    pub(super) fn error(&self, code: ErrorCode, predicate: &str) -> ApiError {
        if subject::is_context(self.subject) {
            code.error(format!("Context '{}' {predicate}.", self.context()))
        } else {
            code.error(format!("Subject '{}' {predicate}.", self.subject))
        }
    }

    /// Whether the `deleted` and `deletedOnly` parameters include a version.
    pub(super) fn includes_version(&self, version: &Version) -> bool {
        if self.request.flag("deletedOnly") {
            version.deleted
        } else {
            !version.deleted || self.request.flag("deleted")
        }
    }

    pub(super) fn require_subject(&self) -> ApiResult<()> {
        let exists = self
            .state
            .versions(self.subject)
            .any(|version| !version.deleted || self.includes_version(version));
        if exists { Ok(()) } else { Err(ApiError::no_subject(self.subject)) }
    }

    /// A number also selects a soft-deleted version; `latest` never does.
    pub(super) fn select(&self, subject: &str, selector: Selector) -> Option<&'a Version> {
        match selector {
            Selector::Latest => self.state.latest(subject),
            Selector::Number(number) => self.state.version(subject, number),
        }
    }

    pub(super) fn list(&self, items: impl IntoIterator<Item: Serialize>) -> ApiResult<Reply> {
        Ok(Reply::json(&self.request.page(items)?))
    }

    pub(super) fn batch(&self) -> Batch<'a> {
        Batch::new(self.state, self.subject)
    }
}

pub(super) struct Reply {
    pub(super) response: Response,
    pub(super) records: Vec<Record>,
    /// For the audit log.
    pub(super) detail: String,
    pub(super) provisional: bool,
}

impl Reply {
    pub(super) fn json(body: &impl Serialize) -> Self {
        Response::json(body).into()
    }

    /// The response is sent after `batch` is committed.
    pub(super) fn after(self, batch: Batch<'_>, detail: impl Into<String>) -> Self {
        Self { records: batch.finish(), detail: detail.into(), ..self }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, records: Vec::new(), detail: String::new(), provisional: false }
    }
}
