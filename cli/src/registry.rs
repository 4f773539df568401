//! A client for a schema registry's REST API, over the Kafka connection or over HTTP.
//!
//! Invariant: a deletion is sent once, because a second one could delete something else.

mod http;
pub(crate) mod version;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_registry_server::{RestRequest, RestResponse};
use ottla_schema::{Schema, limits};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::suggest;
use http::HttpClient;
use version::{LATEST, Version, Versions};

/// The code of the failure when the cluster has no registry.
pub(crate) const NO_REGISTRY: &str = "NO_SCHEMA_REGISTRY";
pub(crate) const NOT_FOUND: &str = "NOT_FOUND";

#[derive(Args, Debug)]
pub(crate) struct RegistryArgs {
    /// Use this schema registry instead of the cluster's own; HTTPS takes the ssl.* settings
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// A file with the registry's credentials: USER:PASSWORD, or Bearer TOKEN
    #[arg(long, value_name = "FILE", requires = "registry")]
    registry_auth: Option<PathBuf>,
}

impl RegistryArgs {
    pub(crate) async fn connect(&self, context: &Context) -> Result<Registry, Failure> {
        let Some(url) = &self.registry else { return Ok(Registry::of(context.client().await?)) };
        let client = HttpClient::new(url, self.registry_auth.as_deref(), &context.settings)?;
        context.set_target(format!("registry at {}", client.address()));
        Ok(Registry(Transport::Http(Arc::new(client))))
    }

    /// Like `connect`, for a command that already has a client.
    pub(crate) fn open(
        &self,
        context: &Context,
        client: &Arc<Client>,
    ) -> Result<Registry, Failure> {
        match &self.registry {
            Some(url) => Registry::at(url, self.registry_auth.as_deref(), &context.settings),
            None => Ok(Registry::of(Arc::clone(client))),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Registry(Transport);

#[derive(Clone, Debug)]
enum Transport {
    Kafka(Arc<Client>),
    Http(Arc<HttpClient>),
}

impl Registry {
    pub(crate) fn of(client: Arc<Client>) -> Self {
        Self(Transport::Kafka(client))
    }

    pub(crate) fn at(url: &str, auth: Option<&Path>, settings: &Settings) -> Result<Self, Failure> {
        Ok(Self(Transport::Http(Arc::new(HttpClient::new(url, auth, settings)?))))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Failure> {
        self.call(RestRequest::new("GET", target, Bytes::new())).await
    }

    /// Like `get`, for a schema that the user did not ask for. The cluster's registry fails quickly, and
    /// counts as off while `_schemas` is another program's.
    pub(crate) async fn get_implicitly(&self, target: &str) -> Result<Version, Failure> {
        let request = RestRequest::new("GET", target, Bytes::new());
        self.call(RestRequest { is_implicit: true, ..request }).await
    }

    pub(crate) const fn is_built_in(&self) -> bool {
        matches!(self.0, Transport::Kafka(_))
    }

    /// Like `get`, with `None` for status 404.
    pub(crate) async fn find<T: DeserializeOwned>(
        &self,
        target: &str,
    ) -> Result<Option<T>, Failure> {
        match self.get(target).await {
            Err(failure) if failure.code == NOT_FOUND => Ok(None),
            other => other.map(Some),
        }
    }

    pub(crate) async fn post(&self, target: &str, body: &Value) -> Result<Value, Failure> {
        self.call(RestRequest::new("POST", target, body.to_string())).await
    }

    pub(crate) async fn put(&self, target: &str, body: &Value) -> Result<Value, Failure> {
        self.call(RestRequest::new("PUT", target, body.to_string())).await
    }

    pub(crate) async fn delete(&self, target: &str) -> Result<Value, Failure> {
        self.call(RestRequest::new("DELETE", target, Bytes::new())).await
    }

    /// A version by its number, even if it is soft-deleted, or the [`LATEST`] one that is not.
    pub(crate) async fn version(&self, subject: &str, number: i32) -> Result<Version, Failure> {
        let selector =
            if number == LATEST { "latest".to_owned() } else { format!("{number}?deleted=true") };
        self.get(&format!("{}/{selector}", versions_path(subject))).await
    }

    /// The numbers of a subject's versions, each with whether it is soft-deleted.
    pub(crate) async fn numbers(&self, subject: &str) -> Result<Vec<(i32, bool)>, Failure> {
        let path = versions_path(subject);
        // In this order, a version that is registered meanwhile does not look deleted.
        let all: Vec<i32> = self.get(&format!("{path}?deleted=true")).await?;
        let live: Vec<i32> = self.find(&path).await?.unwrap_or_default();
        Ok(all.into_iter().map(|number| (number, !live.contains(&number))).collect())
    }

    /// Fetches a version's references and parses it.
    pub(crate) async fn parse(&self, version: &Version) -> Result<Schema, Failure> {
        let mut fetched = Versions::new();
        let mut pending = version.targets();
        while let Some(key) = pending.pop() {
            if fetched.contains_key(&key) || fetched.len() > limits::IMPORTS {
                continue;
            }
            let target = self.version(&key.0, key.1).await?;
            pending.extend(target.targets());
            fetched.insert(key, target);
        }
        version.parse(&fetched)
    }

    /// Adds the nearest subject to the failure for a missing one.
    pub(crate) async fn with_suggestion<T>(
        &self,
        subject: &str,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        match result {
            Err(failure) if failure.code == NOT_FOUND => {
                let names: Vec<String> = self.get("/subjects").await.unwrap_or_default();
                let fix = suggest::did_you_mean(subject, names.iter().map(String::as_str));
                let exists = names.iter().any(|name| name == subject);
                Err(Failure { fix: fix.filter(|_| !exists), ..failure })
            }
            other => other,
        }
    }

    /// Whether the cluster's registry has never stored a schema. The metadata tells even while the registry
    /// is unavailable.
    pub(crate) async fn is_unused(&self) -> bool {
        use ottla_protocol::error_code::ErrorCode::UnknownTopicOrPartition;
        let Transport::Kafka(client) = &self.0 else { return false };
        let view = client.metadata(Some(&["_schemas"])).await;
        view.is_ok_and(|view| {
            view.topics.iter().all(|topic| topic.error == UnknownTopicOrPartition)
        })
    }

    async fn call<T: DeserializeOwned>(&self, request: RestRequest) -> Result<T, Failure> {
        let (origin, (status, body)) = match &self.0 {
            Transport::Kafka(client) => ("", Box::pin(call_broker(client, &request)).await?),
            Transport::Http(client) => (client.address(), Box::pin(client.call(&request)).await?),
        };
        if !(200..300).contains(&status) {
            return Err(error_response_failure(status, &body).with_target(origin));
        }
        serde_json::from_slice(&body).map_err(|error| {
            let message = format!("the response to {} is invalid: {error}", request.target);
            Failure::item(origin, "INVALID_RESPONSE", message)
                .fix("check that this is a schema registry")
        })
    }
}

async fn call_broker(client: &Client, request: &RestRequest) -> Result<(u16, Bytes), Failure> {
    let build = |_: i16| request.to_kafka();
    let result = if request.method == "DELETE" {
        let view = client.metadata(Some(&[])).await?;
        let broker = view.brokers.first().map_or(view.controller, |broker| broker.id);
        client.send_to::<DescribeClusterRequest>(broker, build).await
    } else {
        client.send_any::<DescribeClusterRequest>(build).await
    };
    let response = match result {
        Err(ClientError::Unsupported { .. }) => None,
        other => RestResponse::from_kafka(&other?).filter(|response| response.status != 501),
    };
    response.map(|response| (response.status, response.body)).ok_or_else(|| {
        Failure::new(NO_REGISTRY, "the cluster has no schema registry", Exit::ItemFailed)
            .fix("set ottla.schema.registry.listener on the brokers, or use --registry URL")
    })
}

fn error_response_failure(status: u16, body: &[u8]) -> Failure {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = error["message"]
        .as_str()
        .map_or_else(|| format!("the server responded with status {status}"), str::to_owned);
    let failure = |code: &str| Failure::new(code, message.as_str(), Exit::ItemFailed);
    match status {
        401 => failure("AUTHENTICATION_FAILED")
            .fix("give credentials with --registry-auth FILE, or --source-auth FILE for an import"),
        403 => failure("AUTHORIZATION_FAILED"),
        404 => failure(NOT_FOUND),
        409 => failure("INCOMPATIBLE_SCHEMA"),
        422 if error["error_code"] == 42201 => failure("INVALID_SCHEMA"),
        429 | 500.. => Failure { exit: Exit::Unreachable, ..failure("REGISTRY_UNAVAILABLE") },
        _ => failure("INVALID_REQUEST"),
    }
}

/// Encodes a name as a path segment or a query value.
pub(crate) fn encode(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(name, RESERVED).to_string()
}

pub(crate) fn versions_path(subject: &str) -> String {
    format!("/subjects/{}/versions", encode(subject))
}

/// The path of the `config` or `mode` of a subject or a context. The default context is the empty scope.
pub(crate) fn setting_path(setting: &str, scope: &str) -> String {
    if scope.is_empty() { format!("/{setting}") } else { format!("/{setting}/{}", encode(scope)) }
}
