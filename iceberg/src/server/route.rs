//! Maps a request's method and URL to an operation of the REST catalog.

use hyper::{Method, Uri};
use percent_encoding::percent_decode_str;

use super::response::CatalogError;

/// A client that gets this list refuses writes itself, and sends no metrics.
pub(super) const ENDPOINTS: [&str; 4] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Token,
    Config,
    Namespaces,
    ChildNamespaces,
    Namespace,
    Tables,
    Table(String),
    Views,
    Metrics,
}

impl Route {
    /// `namespace` is the catalog's only one.
    pub(super) fn parse(method: &Method, uri: &Uri, namespace: &str) -> Result<Self, CatalogError> {
        // A client's base URL may end in a slash.
        let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
        let decoded: Vec<_> = segments
            .take(7)
            .map(|segment| percent_decode_str(segment).decode_utf8_lossy())
            .collect();
        let segments: Vec<&str> = decoded.iter().map(|segment| &**segment).collect();
        let ["v1", path @ ..] = &segments[..] else { return Err(CatalogError::NoEndpoint) };
        let inside = |name: &str, route| {
            (name == namespace)
                .then_some(route)
                .ok_or_else(|| CatalogError::NoNamespace(namespace.to_owned()))
        };
        match *path {
            ["oauth", "tokens"] if method == Method::POST => Ok(Self::Token),
            ["namespaces", _, "tables", _, "metrics"] if method == Method::POST => {
                Ok(Self::Metrics)
            }
            _ if method != Method::GET && method != Method::HEAD => Err(CatalogError::ReadOnly),
            ["config"] => Ok(Self::Config),
            ["namespaces"] => {
                let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
                match query.find(|(key, value)| key == "parent" && !value.is_empty()) {
                    Some((_, parent)) => inside(&parent, Self::ChildNamespaces),
                    None => Ok(Self::Namespaces),
                }
            }
            ["namespaces", name] => inside(name, Self::Namespace),
            ["namespaces", name, "tables"] => inside(name, Self::Tables),
            ["namespaces", name, "tables", table] if name == namespace => {
                Ok(Self::Table(table.to_owned()))
            }
            // Java finds `kafka.orders.snapshots` only after this error for the namespace `kafka.orders`.
            ["namespaces", _, "tables", _] => Err(CatalogError::NoTable),
            ["namespaces", name, "views"] => inside(name, Self::Views),
            ["namespaces", _, "views", _] => Err(CatalogError::NoView),
            _ => Err(CatalogError::NoEndpoint),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_urls_of_query_engines_are_understood() {
        for (target, expected) in [
            ("//v1/config?warehouse=any", Ok(Route::Config)),
            ("/v1/namespaces/?parent=&pageToken=", Ok(Route::Namespaces)),
            ("/v1/namespaces?parent=kafka", Ok(Route::ChildNamespaces)),
            ("/v1/namespaces?parent=%ff", Err(CatalogError::NoNamespace("kafka".to_owned()))),
            ("/v1/namespaces/kafka/tables/a%5Fb?snapshots=all", Ok(Route::Table("a_b".to_owned()))),
            ("/v1/namespaces/kafka%1Fa/tables/snapshots", Err(CatalogError::NoTable)),
            ("/v1/namespaces/kafka/tables/a/credentials", Err(CatalogError::NoEndpoint)),
            ("/v1/oauth/tokens", Err(CatalogError::NoEndpoint)),
        ] {
            assert_eq!(
                Route::parse(&Method::GET, &Uri::from_static(target), "kafka"),
                expected,
                "{target}"
            );
        }
    }
}
