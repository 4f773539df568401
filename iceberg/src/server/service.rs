//! Responds to one request of the REST catalog.
//!
//! Invariant: before its sender is authenticated, only the small form of a token request is read.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Request, Response};
use ottla_http::{Client, Responding, Service};
use ottla_platform::clock::Clock;
use ottla_registry_server::{Caller, Refusal};
use serde_json::{Value, json};

use super::oauth::Login;
use super::response::{CatalogError, json_response};
use super::route::{ENDPOINTS, Route};
use super::tables::Tables;
use super::token::Tokens;

const FORM_BYTES_MAX: usize = 8 << 10;
const IGNORED_BODY_BYTES_MAX: usize = 1 << 20;

pub(super) struct CatalogService {
    pub(super) namespace: String,
    pub(super) tables: Tables,
    pub(super) tokens: Tokens,
    pub(super) clock: Clock,
}

impl Service for CatalogService {
    fn respond<'a>(&'a self, client: Client<'a>, request: Request<Incoming>) -> Responding<'a> {
        Box::pin(async move {
            self.handle(client, request).await.unwrap_or_else(|error| error.response())
        })
    }

    fn refuse(&self, refusal: Refusal) -> Response<Bytes> {
        CatalogError::from(refusal).response()
    }
}

impl CatalogService {
    async fn handle(
        &self,
        client: Client<'_>,
        request: Request<Incoming>,
    ) -> Result<Response<Bytes>, CatalogError> {
        let (head, mut body) = request.into_parts();
        let authorization = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let login =
            Login { client, authorization, tokens: &self.tokens, now: self.clock.now().wall };
        let route = Route::parse(&head.method, &head.uri, &self.namespace);
        if route == Ok(Route::Token) {
            let form = client.read_body(&mut body, FORM_BYTES_MAX).await?;
            return Ok(login.grant(&form).await);
        }
        let caller = login.authenticate().await?;
        // An unread body would reset the connection before the client has read the response.
        client.read_body(&mut body, IGNORED_BODY_BYTES_MAX).await?;
        let body = self.read(&caller, route?).await?;
        if head.method == Method::GET {
            return Ok(json_response(200, client.hold(body)?));
        }
        Ok(json_response(204, Bytes::new()))
    }

    async fn read(&self, caller: &Caller, route: Route) -> Result<Bytes, CatalogError> {
        let namespace = [&self.namespace];
        let body = match route {
            Route::Config => json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS}),
            Route::Namespaces => json!({"namespaces": [namespace]}),
            Route::ChildNamespaces => json!({"namespaces": []}),
            Route::Namespace => json!({"namespace": namespace, "properties": {}}),
            Route::Views => json!({"identifiers": []}),
            Route::Tables => {
                let names = self.tables.list(caller).await?.into_iter();
                let tables: Value =
                    names.map(|name| json!({"namespace": namespace, "name": name})).collect();
                json!({"identifiers": tables})
            }
            Route::Table(name) => {
                let (uri, metadata) = self.tables.load(caller, &name).await?;
                let start =
                    format!(r#"{{"metadata-location":{},"config":{{}},"metadata":"#, json!(uri));
                return Ok([start.as_bytes(), &metadata[..], &b"}"[..]].concat().into());
            }
            Route::Token | Route::Metrics => return Ok(Bytes::new()),
        };
        Ok(body.to_string().into())
    }
}
