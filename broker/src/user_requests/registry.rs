//! Gives the console and the REST API the schema registry with a user's identity, on the user's broker or on
//! the leader that runs its search.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_registry::{SchemaRef, State};
use ottla_registry_server::{Caller, Registry, RestRequest};
use ottla_schema::Schema;
use ottla_user_client::registry::SchemaRegistry;

use crate::client_session::ConnectionInfo;
use crate::platform::clock::Clock;
use crate::services::Services;

/// After this long, records with an unknown schema id are listed as bytes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct UserRegistry {
    registry: Arc<Registry>,
    caller: Caller,
    clock: Clock,
}

/// Returns `None` while the registry is off.
pub(crate) fn for_user(
    services: &Services,
    connection: &ConnectionInfo,
) -> Option<Arc<dyn SchemaRegistry>> {
    if !services.registry.is_enabled() {
        return None;
    }
    let principal = (*connection.client.session().principal()).clone();
    Some(Arc::new(UserRegistry {
        registry: Arc::clone(&services.registry),
        caller: Caller { principal, address: connection.peer.ip() },
        clock: Arc::clone(&services.clock),
    }))
}

impl SchemaRegistry for UserRegistry {
    fn send<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, (u16, Bytes)> {
        Box::pin(async move {
            let request = RestRequest::new(method, target, body);
            let response = self.registry.execute(&self.caller, request).await;
            (response.status, response.body)
        })
    }

    fn state(&self) -> Arc<State> {
        self.registry.state()
    }

    fn current_state(&self) -> BoxFuture<'_, Result<Arc<State>, String>> {
        let timeout = self.clock.sleep_until(self.clock.now().mono.plus(CATCH_UP_TIMEOUT));
        Box::pin(async move {
            tokio::select! {
                biased;
                state = self.registry.current_state() => state.map_err(|error| error.to_string()),
                () = timeout => Err("the schema registry is unavailable".to_owned()),
            }
        })
    }

    fn parse<'a>(&'a self, schema: SchemaRef<'a>) -> BoxFuture<'a, Result<Arc<Schema>, String>> {
        Box::pin(async move {
            let parsed = self.registry.parse(&schema).await.map_err(|error| error.to_string())?;
            parsed.map_err(|reason| format!("schema {} does not parse: {reason}", schema.id()))
        })
    }
}
