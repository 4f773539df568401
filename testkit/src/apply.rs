//! Applies the files of `ottla apply` to development brokers in this process, without a login.
//!
//! Invariant: it makes no change that needs consent, because the brokers may have data from an earlier run.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_client::Client;
use ottla_client::apply::{
    self, ApplyError, Cluster, Declaration, NO_REGISTRY, Options, Problem, Registry, Summary,
};
use ottla_registry_server::{RestRequest, RestResponse};
use serde_json::Value;

use crate::controls::{ControlError, connect_client, rejected};

/// Like [`apply_declaration`], for files that are not yet read.
///
/// # Errors
/// The text names the file and line of each problem.
pub async fn apply_files(bootstrap: &str, paths: &[PathBuf]) -> Result<Vec<String>, ControlError> {
    let declared = apply::load(paths).map_err(|error| rejected(error.to_string()))?;
    apply_declaration(bootstrap, &declared).await.map_err(|error| rejected(error.to_string()))
}

/// Returns the warnings, once every broker in `bootstrap` shows the result.
///
/// # Errors
/// The brokers reject an entry, or a change needs consent.
pub fn apply_declaration<'a>(
    bootstrap: &'a str,
    declared: &'a Declaration,
) -> BoxFuture<'a, Result<Vec<String>, ApplyError>> {
    Box::pin(async move {
        let addresses = Vec::from_iter(bootstrap.split(','));
        let registry = BuiltInRegistry(connect_client(bootstrap).await?);
        let cluster = Cluster { client: &registry.0, registry: &registry };
        // The number of replicas depends on the brokers that have joined.
        let mut deadline = cluster.client.deadline();
        while cluster.client.metadata(Some(&[])).await?.brokers.len() < addresses.len()
            && deadline.pause().await
        {}
        let options =
            Options { is_development: true, update_passwords: true, ..Options::default() };
        let mut plan = cluster.plan(declared, options).await?;
        cluster.validate(&plan).await?;
        for change in &plan.changes {
            if let Some(risk) = change.risk {
                let Summary { kind, name, detail, .. } = change.summary();
                let message = format!(
                    "{kind} {name}: {detail} needs consent ({risk}): start without the file, and \
                     run `ottla apply`"
                );
                return Err(Problem::new(&change.at, "CONSENT_NEEDED", message).into());
            }
        }
        cluster.execute(&plan).await.1?;
        for address in addresses {
            let client = connect_client(address).await?;
            let warning =
                Cluster { client: &client, ..cluster }.await_match(declared, options).await?;
            plan.warnings.extend(warning);
            client.await_topics(&declared.topic_names()).await?;
        }
        Ok(plan.warnings)
    })
}

/// The brokers' own schema registry, over the Kafka connection.
#[derive(Debug)]
struct BuiltInRegistry(Arc<Client>);

impl Registry for BuiltInRegistry {
    fn call<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: &'a Value,
    ) -> BoxFuture<'a, Result<Option<Value>, Problem>> {
        Box::pin(async move {
            let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
            let request = RestRequest::new(method, target, body).to_kafka();
            let response = self.0.send_any(|_| request.clone()).await;
            let response =
                response.map_err(|error| Problem::new("", error.code(), error.to_string()))?;
            let response = RestResponse::from_kafka(&response).filter(|one| one.status != 501);
            let response = response
                .ok_or_else(|| Problem::new("", NO_REGISTRY, "the schema registry is off"))?;
            let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            match response.status {
                200..300 => Ok(Some(body)),
                404 => Ok(None),
                _ => {
                    let message = body["message"].as_str().unwrap_or("the registry refuses it");
                    Err(Problem::new("", "INVALID_REQUEST", message))
                }
            }
        })
    }
}
