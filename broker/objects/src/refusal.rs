//! What a server of objects says when it refuses a request.
//!
//! Owns: reading it (XML, Azure's headers, the JSON of those who give tokens), and what it means, with the
//! cure. Never: answers that are no refusal, such as "not found" for an object.

use hyper::header::DATE;
use hyper::{HeaderMap, Method, StatusCode};
use jiff::fmt::rfc2822::DateTimeParser;
use ottla_protocol::model::Timestamp;

use crate::place::{Kind, Place};
use crate::{StoreError, Trouble};

/// Signatures hold for a quarter of an hour.
const CLOCKS_APART_MAX_MS: i64 = 15 * 60 * 1_000;
const MESSAGE_CHARS_MAX: usize = 300;
/// There is no such object, or no such upload.
const ABSENT: [&str; 5] = ["", "NoSuchKey", "NoSuchVersion", "NoSuchUpload", "BlobNotFound"];
/// A retention policy or a legal hold protects the object: Azure's codes, and Cloudflare's.
const IMMUTABLE: [&str; 3] =
    ["BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold", "ObjectLockedByBucketPolicy"];

/// A refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{method} is refused: {status} {code} {message}")]
pub(crate) struct Refusal {
    method: Method,
    status: StatusCode,
    /// The server's own name for it; empty where it has none.
    code: String,
    message: String,
    /// Where the bucket is, if the server says so.
    region: Option<String>,
    /// How far this machine's clock is ahead of the server's.
    ahead_ms: i64,
}

impl Refusal {
    /// `None` for what is none, and for what those who asked make something of themselves.
    pub(crate) fn of(
        method: &Method,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
        now: Timestamp,
    ) -> Option<Self> {
        if status.is_success() || status == StatusCode::NOT_MODIFIED {
            return None;
        }
        let text = String::from_utf8_lossy(body);
        let header = |name: &str| headers.get(name)?.to_str().ok().map(str::to_owned);
        let code = between(&text, "<Code>", "</Code>").map(str::to_owned);
        let code = code.or_else(|| header("x-ms-error-code"));
        let code = code.or_else(|| between(&text, "\"error\":", ",").map(bare)).unwrap_or_default();
        let is_for_caller = match status {
            // Our deletes have no precondition, so no caller expects these of one.
            StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => {
                method != Method::DELETE && !IMMUTABLE.contains(&&*code)
            }
            StatusCode::RANGE_NOT_SATISFIABLE => true,
            // Some servers do not find a key or a bucket, either.
            StatusCode::NOT_FOUND => ABSENT.contains(&&*code),
            _ => false,
        };
        if is_for_caller {
            return None;
        }
        let message = between(&text, "<Message>", "</Message>").map(str::to_owned);
        let message = message.or_else(|| between(&text, "\"error_description\":", "}").map(bare));
        let message = message.unwrap_or_default().lines().next().unwrap_or_default().to_owned();
        let region = header("x-amz-bucket-region")
            .or_else(|| between(&text, "<Region>", "</Region>").map(str::to_owned));
        let date = headers.get(DATE).and_then(|date| {
            let read = DateTimeParser::new().parse_timestamp(date.as_bytes()).ok()?;
            Some(now.millis_since(Timestamp(read.as_millisecond())))
        });
        Some(Self {
            method: method.clone(),
            status,
            code,
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
            region,
            ahead_ms: date.unwrap_or(0),
        })
    }

    /// Whether it may be carried out when it is asked again.
    pub(crate) fn is_busy(&self) -> bool {
        let is_full = self.status == StatusCode::INSUFFICIENT_STORAGE;
        (self.status.is_server_error() && !is_full && self.status != StatusCode::NOT_IMPLEMENTED)
            || matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
            || matches!(&*self.code, "RequestTimeout" | "SlowDown" | "OperationAborted")
    }

    /// In words.
    pub(crate) fn explained(&self, place: &Place) -> StoreError {
        let bucket = &place.bucket;
        match self.trouble(place) {
            Trouble::Busy => StoreError::new(
                Trouble::Busy,
                format!("the store asks for patience ({})", self.said()),
                "it is tried again; where it lasts, the store has too little to do it with",
            ),
            Trouble::Full => StoreError::new(
                Trouble::Full,
                format!("the store has no room left ({})", self.said()),
                "raise the quota of the bucket, or keep less in it",
            ),
            Trouble::Clock => StoreError::new(
                Trouble::Clock,
                format!("the clock of this machine is {} the store's", apart(self.ahead_ms)),
                "set it, and keep it right with chrony or systemd-timesyncd",
            ),
            Trouble::Region => {
                let is_in = self.region.as_deref().unwrap_or("another region");
                StoreError::new(
                    Trouble::Region,
                    format!("the bucket {bucket} is in {is_in}, not in {}", place.region()),
                    format!("say so in ottla.remote.store: s3://{bucket}?region={is_in}"),
                )
            }
            Trouble::Bucket => StoreError::new(
                Trouble::Bucket,
                format!("there is no {} {bucket}", place.kind.bucket()),
                "make it, or correct its name in ottla.remote.store",
            ),
            Trouble::Key => StoreError::new(
                Trouble::Key,
                format!("the store does not take the key of this broker ({})", self.said()),
                place.kind.key_cure(),
            ),
            Trouble::Right if IMMUTABLE.contains(&&*self.code) => StoreError::new(
                Trouble::Right,
                format!(
                    "a policy of {bucket} forbids replacing or deleting the object ({})",
                    self.said()
                ),
                "objects stay there until the policy lets them go",
            ),
            Trouble::Right => StoreError::new(
                Trouble::Right,
                format!(
                    "the key of this broker may not {} in {bucket} ({})",
                    self.deed(),
                    self.said()
                ),
                place.kind.right_cure(),
            ),
            trouble => StoreError::new(
                trouble,
                format!("the store refuses a request ({})", self.said()),
                "compare ottla.remote.store with what the store expects",
            ),
        }
    }

    fn trouble(&self, place: &Place) -> Trouble {
        let is_elsewhere = self.region.as_deref().is_some_and(|region| region != place.region());
        match &*self.code {
            "RequestTimeTooSkewed" | "RequestExpired" | "RequestNotYetValid" => Trouble::Clock,
            // What signatures are made with stands in them: the clock, and the region.
            _ if self.status.is_client_error() && self.ahead_ms.abs() > CLOCKS_APART_MAX_MS => {
                Trouble::Clock
            }
            "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" => {
                Trouble::Region
            }
            _ if is_elsewhere && place.kind == Kind::S3 => Trouble::Region,
            "NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName" => Trouble::Bucket,
            "QuotaExceeded" | "XMinioStorageFull" => Trouble::Full,
            "XAdminUserNotFound"
            | "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "ExpiredToken"
            | "InvalidToken"
            | "TokenRefreshRequired"
            | "AuthenticationFailed"
            | "InvalidAuthenticationInfo"
            | "NoAuthenticationInformation"
            | "invalid_grant"
            | "invalid_client"
            | "unauthorized_client" => Trouble::Key,
            code if IMMUTABLE.contains(&code) => Trouble::Right,
            _ if self.is_busy() => Trouble::Busy,
            _ => match self.status {
                StatusCode::INSUFFICIENT_STORAGE => Trouble::Full,
                StatusCode::UNAUTHORIZED => Trouble::Key,
                StatusCode::FORBIDDEN => Trouble::Right,
                status if status.is_redirection() => Trouble::Region,
                _ => Trouble::Other,
            },
        }
    }

    fn said(&self) -> String {
        let parts = [self.status.as_str(), &self.code, &self.message];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(" ")
    }

    fn deed(&self) -> &'static str {
        match self.method {
            Method::DELETE => "delete",
            Method::PUT | Method::POST => "write",
            _ => "read or list",
        }
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end).map_or(rest, |(inner, _)| inner))
}

/// A text of JSON without what stands around it.
fn bare(text: &str) -> String {
    text.trim().trim_matches(['"', '}', ' ', '\n']).to_owned()
}

fn apart(ahead_ms: i64) -> String {
    let minutes = ahead_ms.unsigned_abs() / 60_000;
    match (minutes, ahead_ms > 0) {
        (0, _) => "too far from".to_owned(),
        (minutes, true) => format!("{minutes} minutes ahead of"),
        (minutes, false) => format!("{minutes} minutes behind"),
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    const NOW: &str = "Tue, 22 Dec 2026 06:00:00 GMT";
    const NOW_MS: i64 = 1_797_919_200_000;

    fn place() -> Place {
        Place { kind: Kind::S3, bucket: "logs".to_owned(), region: Some("us-east-1".to_owned()) }
    }

    /// What a user reads of an answer with this status and code.
    fn told(status: u16, code: &str, date: &'static str) -> StoreError {
        let body =
            format!("<?xml?><Error><Code>{code}</Code><Message>No.\nReally</Message></Error>");
        let headers = HeaderMap::from_iter([(DATE, HeaderValue::from_static(date))]);
        let status = StatusCode::from_u16(status).unwrap();
        let refusal =
            Refusal::of(&Method::PUT, status, &headers, body.as_bytes(), Timestamp(NOW_MS));
        refusal.unwrap().explained(&place())
    }

    #[test]
    fn each_refusal_has_its_cause_and_its_cure() {
        for (status, code, trouble) in [
            (403, "InvalidAccessKeyId", Trouble::Key),
            (404, "InvalidAccessKeyId", Trouble::Key),
            (403, "SignatureDoesNotMatch", Trouble::Key),
            (403, "AccessDenied", Trouble::Right),
            (403, "RequestTimeTooSkewed", Trouble::Clock),
            (404, "NoSuchBucket", Trouble::Bucket),
            (400, "AuthorizationHeaderMalformed", Trouble::Region),
            (301, "PermanentRedirect", Trouble::Region),
            (503, "SlowDown", Trouble::Busy),
            (507, "XMinioStorageFull", Trouble::Full),
            (400, "EntityTooSmall", Trouble::Other),
        ] {
            let error = told(status, code, NOW);
            assert_eq!(error.trouble, trouble, "{code}: {error}");
            assert_eq!(error.is_temporary(), trouble == Trouble::Busy, "{code}");
        }
        let error = told(403, "AccessDenied", NOW).to_string();
        assert!(error.contains("may not write in logs (403 AccessDenied No.)"), "{error}");
    }

    #[test]
    fn a_clock_that_is_wrong_is_named_whatever_else_is_said() {
        let error = told(403, "SignatureDoesNotMatch", "Tue, 22 Dec 2026 06:20:00 GMT");
        assert_eq!(error.trouble, Trouble::Clock);
        assert!(error.cause.contains("is 20 minutes behind the store's"), "{error}");
    }

    #[test]
    fn what_an_immutable_container_refuses_is_not_temporary() {
        for (method, status, code) in [
            (Method::DELETE, StatusCode::CONFLICT, "BlobImmutableDueToPolicy"),
            (Method::PUT, StatusCode::CONFLICT, "BlobImmutableDueToLegalHold"),
            (Method::DELETE, StatusCode::PRECONDITION_FAILED, "LeaseIdMissing"),
        ] {
            let body = format!("<Error><Code>{code}</Code></Error>");
            let refusal =
                Refusal::of(&method, status, &HeaderMap::new(), body.as_bytes(), Timestamp(0));
            assert!(refusal.expect(code).explained(&place()).is_refused(), "{code}");
        }
    }

    #[test]
    fn the_right_region_is_named() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-bucket-region", HeaderValue::from_static("eu-west-1"));
        let status = StatusCode::BAD_REQUEST;
        let refusal = Refusal::of(&Method::HEAD, status, &headers, b"", Timestamp(NOW_MS)).unwrap();
        let error = refusal.explained(&place());
        assert_eq!(error.trouble, Trouble::Region);
        assert!(error.cure.ends_with("s3://logs?region=eu-west-1"), "{error}");
    }

    #[test]
    fn an_object_that_is_not_there_is_no_refusal() {
        let of = |status, body: &str| {
            let headers = HeaderMap::new();
            Refusal::of(&Method::GET, status, &headers, body.as_bytes(), Timestamp(NOW_MS))
        };
        assert_eq!(of(StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>"), None);
        assert_eq!(of(StatusCode::PRECONDITION_FAILED, ""), None);
        let refusal =
            of(StatusCode::BAD_REQUEST, r#"{"error":"invalid_grant","error_description":"Bad"}"#);
        assert_eq!(refusal.unwrap().trouble(&place()), Trouble::Key);
    }
}
