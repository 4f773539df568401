//! The catalog's responses, and its errors in Iceberg's JSON.

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use ottla_registry_server::Refusal;
use serde_json::json;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CatalogError {
    #[error("{}", .0.message)]
    Refused(Refusal),
    #[error("no such endpoint: the Iceberg REST API begins at /v1/config")]
    NoEndpoint,
    #[error("no such namespace: all tables are in {0}")]
    NoNamespace(String),
    #[error(
        "the table does not exist, or you may not read its topic: check the name, the topic's \
         ottla.iceberg.mode and its ACLs"
    )]
    NoTable,
    #[error("the view does not exist: this catalog has only tables")]
    NoView,
    #[error(
        "this catalog is read-only: set a topic's ottla.iceberg.mode to create a table, and \
         produce to the topic to add rows"
    )]
    ReadOnly,
    #[error("{0}: retry, and see `ottla topic describe` or the broker's log if this persists")]
    Unavailable(&'static str),
    #[error("{0}")]
    Damaged(String),
}

impl From<Refusal> for CatalogError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl CatalogError {
    pub(super) fn response(&self) -> Response<Bytes> {
        let (code, kind) = match self {
            Self::Refused(refusal) => match refusal.status() {
                401 => (401, "NotAuthorizedException"),
                403 => (403, "ForbiddenException"),
                429 => (429, "SlowDownException"),
                other => (other, "BadRequestException"),
            },
            Self::NoEndpoint => (404, "NotFoundException"),
            Self::NoNamespace(_) => (404, "NoSuchNamespaceException"),
            Self::NoTable => (404, "NoSuchTableException"),
            Self::NoView => (404, "NoSuchViewException"),
            Self::ReadOnly => (403, "ForbiddenException"),
            Self::Unavailable(_) => (503, "ServiceUnavailableException"),
            Self::Damaged(_) => (500, "ServiceFailureException"),
        };
        let body = json!({"error": {"message": self.to_string(), "type": kind, "code": code}});
        json_response(code, body.to_string())
    }
}

pub(super) fn json_response(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if status == 503 {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}
