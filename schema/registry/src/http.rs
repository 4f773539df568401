//! HTTP requests and responses as plain data, and content negotiation.

use serde::Serialize;

/// The media types of responses, the preferred one first.
pub(crate) const MEDIA_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];

/// The parts of an HTTP request that the registry reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct HttpRequest<'a> {
    pub method: &'a str,
    /// Still percent-encoded.
    pub path: &'a str,
    /// Still percent-encoded, without the `?`.
    pub query: &'a str,
    pub content_type: Option<&'a str>,
    pub accept: Option<&'a str>,
    pub body: &'a [u8],
}

impl HttpRequest<'_> {
    pub(crate) fn has_supported_content_type(&self) -> bool {
        let given = without_parameters(self.content_type.unwrap_or_default());
        let mut supported = MEDIA_TYPES.iter().chain(&["application/octet-stream", ""]);
        supported.any(|name| name.eq_ignore_ascii_case(given))
    }

    /// The media type with the highest quality in `Accept`.
    pub(crate) fn response_type(&self) -> Option<&'static str> {
        let accept = self.accept.filter(|accept| !accept.trim().is_empty()).unwrap_or("*/*");
        let rated = MEDIA_TYPES
            .into_iter()
            .rev()
            .filter_map(|name| Some((accept_quality(accept, name)?, name)));
        rated.max_by_key(|(rating, _)| *rating).map(|(_, name)| name)
    }
}

/// The quality in thousandths that `accept` gives a media type, and how specific the matching range is.
fn accept_quality(accept: &str, media_type: &str) -> Option<(u16, usize)> {
    let matches = accept.split(',').filter_map(|range| {
        let specificity = ["*/*", "application/*", media_type]
            .iter()
            .position(|name| name.eq_ignore_ascii_case(without_parameters(range)))?;
        let quality =
            range.split(';').find_map(|part| part.trim().strip_prefix("q=")?.parse().ok());
        Some(((quality.unwrap_or(1.0_f32) * 1_000.0) as u16, specificity))
    });
    matches.max_by_key(|(_, specificity)| *specificity).filter(|(quality, _)| *quality > 0)
}

fn without_parameters(media_type: &str) -> &str {
    media_type.split(';').next().unwrap_or_default().trim()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub content_type: &'static str,
    pub body: Vec<u8>,
}

impl Response {
    pub(crate) fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, content_type: MEDIA_TYPES[0], body: body.into() }
    }

    pub(crate) fn json(body: &impl Serialize) -> Self {
        Self::ok(serde_json::to_vec(body).expect("every map in a response has string keys"))
    }
}
