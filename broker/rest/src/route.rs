//! Parses a request's method, path and query. This module is pure.

use std::time::Duration;

use hyper::Method;
use percent_encoding::percent_decode_str;

use crate::error::{Code, RestError};

/// Forwarding to the leader times out after 25 seconds.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_secs(20);
const FETCH_BYTES_DEFAULT: u64 = 1 << 20;
const FETCH_BYTES_MAX: u64 = 16 << 20;

const NO_CONSUMERS: &str = "consumer instances are not supported: fetch by offset with GET \
                            /topics/TOPIC/partitions/PARTITION/records?offset=N";
const NO_BATCH_ROUTE: &str =
    "records:batch is not supported: send the records one after another in one body to /records";
const NO_ADMINISTRATION: &str =
    "administration over HTTP is not supported: use the ottla command or a Kafka admin client";
const NO_ROUTE: &str = "there is no such route: GET /topics lists the topics, and POST \
                        /topics/TOPIC produces";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    ProduceV2 {
        topic: String,
        partition: Option<i32>,
    },
    ProduceV3 {
        topic: String,
    },
    /// With an invalid query, it still counts as a fetch.
    Fetch(Result<FetchQuery, RestError>),
    Metadata(MetadataRoute),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MetadataRoute {
    Brokers,
    Topics,
    Topic(String),
    Partitions(String),
    Partition(String, i32),
    Offsets(String, i32),
    Clusters,
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchQuery {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timeout: Duration,
    pub(crate) bytes_max: usize,
}

impl Route {
    pub(crate) fn parse(method: &Method, path: &str, query: &str) -> Result<Self, RestError> {
        let decoded = path.split('/').filter(|segment| !segment.is_empty());
        let decoded =
            Vec::from_iter(decoded.map(|one| percent_decode_str(one).decode_utf8_lossy()));
        let segments = Vec::from_iter(decoded.iter().map(|segment| &**segment));
        let segments = match &segments[..] {
            ["kafka", rest @ ..] if rest.first() == Some(&"v3") => rest,
            all => all,
        };
        let is_post = method == Method::POST;
        let route = Self::of(is_post, segments, query)?;
        let is_produce = matches!(route, Self::ProduceV2 { .. } | Self::ProduceV3 { .. });
        let allowed = if is_produce { Method::POST } else { Method::GET };
        if method != allowed {
            let message = format!("this route takes {allowed}, not {method}");
            return Err(RestError::new(Code::WRONG_METHOD, message));
        }
        Ok(route)
    }

    fn of(is_post: bool, segments: &[&str], query: &str) -> Result<Self, RestError> {
        let missing = |message| Err(RestError::new(Code::NO_ROUTE, message));
        Ok(Self::Metadata(match *segments {
            ["topics", topic] if is_post => {
                return Ok(Self::ProduceV2 { topic: topic.to_owned(), partition: None });
            }
            ["topics", topic, "partitions", index] if is_post => {
                let partition = Some(partition(index)?);
                return Ok(Self::ProduceV2 { topic: topic.to_owned(), partition });
            }
            ["v3", "clusters", _, "topics", topic, "records"] => {
                return Ok(Self::ProduceV3 { topic: topic.to_owned() });
            }
            ["topics", topic, "partitions", index, "records"] => {
                return Ok(Self::Fetch(FetchQuery::parse(topic, partition(index)?, query)));
            }
            ["brokers"] => MetadataRoute::Brokers,
            ["topics"] => MetadataRoute::Topics,
            ["topics", topic] => MetadataRoute::Topic(topic.to_owned()),
            ["topics", topic, "partitions"] => MetadataRoute::Partitions(topic.to_owned()),
            ["topics", topic, "partitions", index] => {
                MetadataRoute::Partition(topic.to_owned(), partition(index)?)
            }
            ["topics", topic, "partitions", index, "offsets"] => {
                MetadataRoute::Offsets(topic.to_owned(), partition(index)?)
            }
            ["v3", "clusters"] => MetadataRoute::Clusters,
            ["v3", "clusters", _] => MetadataRoute::Cluster,
            ["v3", "clusters", _, "topics", _, "records:batch"] => return missing(NO_BATCH_ROUTE),
            ["v3", ..] => return missing(NO_ADMINISTRATION),
            ["consumers", ..] => return missing(NO_CONSUMERS),
            _ => return missing(NO_ROUTE),
        }))
    }

    /// The label in metrics.
    pub(crate) const fn operation(&self) -> &'static str {
        match self {
            Self::ProduceV2 { .. } | Self::ProduceV3 { .. } => "produce",
            Self::Fetch(_) => "fetch",
            Self::Metadata(_) => "metadata",
        }
    }
}

fn partition(text: &str) -> Result<i32, RestError> {
    let message = "a partition is a number from 0 on";
    text.parse().map_err(|_| RestError::new(Code::NO_PARTITION, message))
}

impl FetchQuery {
    fn parse(topic: &str, partition: i32, query: &str) -> Result<Self, RestError> {
        let invalid = |message: String| RestError::new(Code::BAD_REQUEST, message);
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let value = |name: &str| pairs.clone().find(|(key, _)| *key == name).map(|(_, text)| text);
        let number = |name: &str, default: u64| match value(name) {
            Some(text) => {
                text.parse().map_err(|_| invalid(format!("{name} is not a number from 0 on")))
            }
            None => Ok(default),
        };
        let offset = value("offset").and_then(|text| text.parse().ok()).ok_or_else(|| {
            invalid("offset must be a number: the partition's /offsets has the range".to_owned())
        })?;
        Ok(Self {
            topic: topic.to_owned(),
            partition,
            offset,
            timeout: Duration::from_millis(number("timeout", 0)?).min(FETCH_WAIT_MAX),
            bytes_max: number("max_bytes", FETCH_BYTES_DEFAULT)?.min(FETCH_BYTES_MAX) as usize,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_has_defaults_and_limits() {
        let parse = |query| {
            let route = Route::parse(&Method::GET, "/topics/a%2Eb/partitions/2/records/", query);
            let Ok(Route::Fetch(found)) = route else { panic!("{route:?}") };
            let found = found.map_err(|error| error.code)?;
            Ok((found.topic, found.offset, found.timeout.as_secs(), found.bytes_max))
        };
        assert_eq!(
            parse("offset=9007199254740993"),
            Ok(("a.b".to_owned(), (1 << 53) + 1, 0, 1 << 20))
        );
        assert_eq!(
            parse("timeout=600000&max_bytes=99999999999&offset=0"),
            Ok(("a.b".to_owned(), 0, 20, 16 << 20))
        );
        for invalid in ["", "offset", "offset=1.5", "offset=0&timeout=-1"] {
            assert_eq!(parse(invalid), Err(Code::BAD_REQUEST), "{invalid}");
        }
    }
}
