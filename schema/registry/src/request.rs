//! [`Request`]: an HTTP request that has been routed and classified. It does not depend on the state.

use std::fmt;

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::error::{ApiError, ApiResult, ErrorCode};
use crate::http::{HttpRequest, MEDIA_TYPES, Response};
use crate::limits;
use crate::subject::{self, DEFAULT_CONTEXT};

/// How recent the state must be for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A 200 from any state is final, unless it is [provisional](crate::Outcome::provisional). After another
    /// status, the server catches up with the leader and handles the request again.
    Immutable,
    /// The server catches up first. It never gives records.
    Read,
    /// Only the leader may commit its records.
    Write,
}

/// A version in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

impl Selector {
    fn parse(text: &str) -> ApiResult<Self> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(ErrorCode::InvalidVersion.error(format!(
                "'{text}' is not a valid version. Use a number from 1 to 2147483647, or 'latest'."
            ))),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Root,
    ClusterId,
    Types,
    Associations,
    Contexts,
    DeleteContext,
    Subjects,
    Schemas,
    Id(i32),
    IdText(i32),
    IdSubjects(i32),
    IdVersions(i32),
    Guid([u8; 16]),
    GuidIds([u8; 16]),
    Versions,
    Version(Selector),
    VersionText(Selector),
    ReferencedBy(Selector),
    Metadata,
    Lookup,
    Register,
    Compatibility(Option<Selector>),
    DeleteSubject,
    DeleteVersion(Selector),
    GetConfig,
    PutConfig,
    DeleteConfig,
    GetMode,
    PutMode,
    DeleteMode,
}

/// A request to the REST API.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) route: Route,
    /// The subject in the path, or else the context.
    pub(crate) scope: String,
    /// Set if the path starts with `/contexts/NAME`.
    pub(crate) context: Option<String>,
    pub(crate) response_type: &'static str,
    query: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// Routes a request. The body is only copied: it is parsed after the caller has been authorized.
    pub fn parse(http: &HttpRequest<'_>) -> Result<Self, Response> {
        let content_type = http.response_type().ok_or_else(|| {
            let message = format!("Accept must allow one of {}.", MEDIA_TYPES.join(", "));
            ErrorCode::NotAcceptable.error(message).response()
        })?;
        Self::new(http, content_type).map_err(|error| Response { content_type, ..error.response() })
    }

    fn new(http: &HttpRequest<'_>, response_type: &'static str) -> ApiResult<Self> {
        let segments = segments(http.path)?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (context, path) = match &segments[..] {
            ["contexts", name] => (Some(context_name(name)?), &segments[..]),
            ["contexts", name, rest @ ..] if rest[0] != "contexts" => {
                (Some(context_name(name)?), rest)
            }
            path => (None, path),
        };
        let route = route(http.method, path)?;
        let name = match path {
            ["subjects" | "config" | "mode", name, ..] | ["compatibility", _, name, ..] => *name,
            _ => "",
        };
        check_body(http, route)?;
        let pairs = form_urlencoded::parse(http.query.as_bytes()).into_owned();
        let query: Vec<_> = pairs.take(limits::QUERY_PARAMETERS + 1).collect();
        if query.len() > limits::QUERY_PARAMETERS {
            let message = format!("The query has over {} parameters.", limits::QUERY_PARAMETERS);
            return Err(ErrorCode::BadRequest.error(message));
        }
        let scope = subject::qualify(context.as_deref().unwrap_or(DEFAULT_CONTEXT), name);
        Ok(Self { route, scope, context, response_type, query, body: http.body.to_vec() })
    }

    pub fn kind(&self) -> RequestKind {
        self.describe().1
    }

    /// The name of the operation, for metrics and the audit log.
    pub fn name(&self) -> &'static str {
        self.describe().0
    }

    /// Whether handling it can parse schemas or scan the registry, and so must stay off an I/O thread.
    pub fn is_slow(&self) -> bool {
        self.kind() != RequestKind::Immutable || self.format().is_some()
    }

    fn describe(&self) -> (&'static str, RequestKind) {
        use RequestKind::{Immutable, Read, Write};
        match self.route {
            Route::Root | Route::ClusterId | Route::Types => ("DescribeRegistry", Immutable),
            Route::Associations => ("ListAssociations", Immutable),
            Route::Id(_) if self.flag("fetchMaxId") => ("GetSchema", Read),
            Route::Id(_) | Route::IdText(_) | Route::Guid(_) => ("GetSchema", Immutable),
            Route::Contexts => ("ListContexts", Read),
            Route::Subjects | Route::IdSubjects(_) => ("ListSubjects", Read),
            Route::Schemas | Route::GuidIds(_) | Route::ReferencedBy(_) => ("ListSchemas", Read),
            Route::Versions | Route::IdVersions(_) => ("ListSchemaVersions", Read),
            Route::Version(_) | Route::VersionText(_) | Route::Metadata => {
                ("GetSchemaVersion", Read)
            }
            Route::Lookup => ("LookUpSchema", Read),
            Route::Compatibility(_) => ("CheckCompatibility", Read),
            Route::GetConfig => ("GetSchemaConfig", Read),
            Route::GetMode => ("GetSchemaMode", Read),
            Route::Register => ("RegisterSchema", Write),
            Route::DeleteSubject => ("DeleteSubject", Write),
            Route::DeleteVersion(_) => ("DeleteSchemaVersion", Write),
            Route::DeleteContext => ("DeleteSchemaContext", Write),
            Route::PutConfig => ("SetSchemaConfig", Write),
            Route::DeleteConfig => ("DeleteSchemaConfig", Write),
            Route::PutMode => ("SetSchemaMode", Write),
            Route::DeleteMode => ("DeleteSchemaMode", Write),
        }
    }

    pub(crate) fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |pair| pair.0 == name).map(|pair| pair.1.as_str())
    }

    pub(crate) fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).next()
    }

    pub(crate) fn flag(&self, name: &'static str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn format(&self) -> Option<&str> {
        self.parameter("format").filter(|format| !format.is_empty())
    }

    /// Applies `offset` and `limit`. A limit below 1 means no limit.
    pub(crate) fn page<I: IntoIterator>(&self, items: I) -> ApiResult<Vec<I::Item>> {
        let invalid =
            |name| ErrorCode::BadRequest.error(format!("'{name}' must be a number of items."));
        let offset =
            self.parameter("offset").map_or(Ok(0), str::parse).map_err(|_| invalid("offset"))?;
        let limit: isize =
            self.parameter("limit").map_or(Ok(0), str::parse).map_err(|_| invalid("limit"))?;
        let limit = if limit > 0 { limit.unsigned_abs() } else { usize::MAX };
        Ok(items.into_iter().skip(offset).take(limit).collect())
    }

    pub(crate) fn body<T: DeserializeOwned>(&self) -> ApiResult<T> {
        const EXPECTED: &str = "The request body must be a JSON object.";
        match self.body.trim_ascii() {
            b"" | b"null" => Err(ErrorCode::Unprocessable.error(EXPECTED)),
            [b'{', ..] => serde_json::from_slice(&self.body).map_err(invalid_body),
            _ => Err(ErrorCode::BadRequest.error(EXPECTED)),
        }
    }
}

pub(crate) fn invalid_body(error: serde_json::Error) -> ApiError {
    ErrorCode::BadRequest.error(format!("The request body is invalid: {error}."))
}

fn check_body(http: &HttpRequest<'_>, route: Route) -> ApiResult<()> {
    if matches!(http.method, "POST" | "PUT") && !http.has_supported_content_type() {
        let message = format!("Content-Type must be one of {}.", MEDIA_TYPES.join(", "));
        return Err(ErrorCode::UnsupportedMediaType.error(message));
    }
    let limit = match route {
        Route::PutConfig | Route::PutMode => limits::SETTINGS_BYTES,
        _ => limits::BODY_BYTES,
    };
    if http.body.len() > limit {
        let message = format!("The body has {} bytes, and the limit is {limit}.", http.body.len());
        return Err(ErrorCode::BodyTooLarge.error(message));
    }
    Ok(())
}

/// Only slashes at the ends are dropped: `/subjects//versions` must not name the subject `versions`.
fn segments(path: &str) -> ApiResult<Vec<String>> {
    let decode = |segment| match percent_decode_str(segment).decode_utf8() {
        Ok(text) if text.is_empty() => Err(no_route()),
        Ok(text) if !text.contains(char::is_control) => Ok(text.into_owned()),
        _ => Err(ErrorCode::BadRequest.error("The path must be UTF-8 without control characters.")),
    };
    path.trim_matches('/').split_terminator('/').map(decode).collect()
}

fn context_name(segment: &str) -> ApiResult<String> {
    let name = segment.trim_matches(':');
    if name.contains(':') {
        return Err(ErrorCode::BadRequest.error("A context name cannot contain a colon."));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

fn no_route() -> ApiError {
    ErrorCode::NotFound.error("The schema registry has no such path.")
}

fn guid(text: &str) -> ApiResult<[u8; 16]> {
    let digits = text.replace('-', "");
    let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
    let missing = || ErrorCode::SchemaNotFound.error(format!("Schema {text} not found."));
    number.map(u128::to_be_bytes).ok_or_else(missing)
}

fn route(method: &str, path: &[&str]) -> ApiResult<Route> {
    let id = |text: &str| text.parse::<i32>().map_err(|_| no_route());
    let version = Selector::parse;
    let routes: &[(&str, Route)] = match path {
        [] => &[("GET", Route::Root), ("POST", Route::Root)],
        ["v1", "metadata", "id"] => &[("GET", Route::ClusterId)],
        ["associations", "resources" | "subjects", _, ..] => &[("GET", Route::Associations)],
        ["contexts"] => &[("GET", Route::Contexts)],
        ["contexts", _] => &[("DELETE", Route::DeleteContext)],
        ["schemas"] => &[("GET", Route::Schemas)],
        ["schemas", "types"] => &[("GET", Route::Types)],
        ["schemas", "ids", n] => &[("GET", Route::Id(id(n)?))],
        ["schemas", "ids", n, "schema"] => &[("GET", Route::IdText(id(n)?))],
        ["schemas", "ids", n, "subjects"] => &[("GET", Route::IdSubjects(id(n)?))],
        ["schemas", "ids", n, "versions"] => &[("GET", Route::IdVersions(id(n)?))],
        ["schemas", "guids", g] => &[("GET", Route::Guid(guid(g)?))],
        ["schemas", "guids", g, "ids"] => &[("GET", Route::GuidIds(guid(g)?))],
        ["subjects"] => &[("GET", Route::Subjects)],
        ["subjects", _] => &[("POST", Route::Lookup), ("DELETE", Route::DeleteSubject)],
        ["subjects", _, "metadata"] => &[("GET", Route::Metadata)],
        ["subjects", _, "versions"] => &[("GET", Route::Versions), ("POST", Route::Register)],
        ["subjects", _, "versions", v] => {
            &[("GET", Route::Version(version(v)?)), ("DELETE", Route::DeleteVersion(version(v)?))]
        }
        ["subjects", _, "versions", v, "schema"] => &[("GET", Route::VersionText(version(v)?))],
        ["subjects", _, "versions", v, "referencedby"] => {
            &[("GET", Route::ReferencedBy(version(v)?))]
        }
        ["compatibility", "subjects", _, "versions"] => &[("POST", Route::Compatibility(None))],
        ["compatibility", "subjects", _, "versions", v] => {
            &[("POST", Route::Compatibility(Some(version(v)?)))]
        }
        ["config"] | ["config", _] => {
            &[("GET", Route::GetConfig), ("PUT", Route::PutConfig), ("DELETE", Route::DeleteConfig)]
        }
        ["mode"] | ["mode", _] => {
            &[("GET", Route::GetMode), ("PUT", Route::PutMode), ("DELETE", Route::DeleteMode)]
        }
        _ => return Err(no_route()),
    };
    let method = if method == "HEAD" { "GET" } else { method };
    routes.iter().find(|route| route.0 == method).map(|route| route.1).ok_or_else(|| {
        let allowed: Vec<_> = routes.iter().map(|route| route.0).collect();
        ErrorCode::MethodNotAllowed.error(format!("This path allows only {}.", allowed.join(", ")))
    })
}
