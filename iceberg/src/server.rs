//! The built-in, read-only REST catalog, on the HTTP server that the schema registry uses too.
//!
//! Invariants: a table whose topic the client may not read looks like one that does not exist. No response
//! contains credentials for the store.

mod oauth;
mod response;
mod route;
mod service;
mod tables;
mod token;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_authentication::Authenticator;
use ottla_http::{ListenerParts, listen};
use ottla_platform::sockets::BoundListener;
use ottla_registry_server::AuditSink;
use ottla_security::acl::Authorizer;

use self::service::CatalogService;
use self::tables::Tables;
use self::token::Tokens;
use crate::Iceberg;

/// The broker's users, ACLs and audit log.
#[derive(Debug)]
pub struct Access {
    /// By listener name.
    pub authenticators: BTreeMap<String, Arc<Authenticator>>,
    /// `None` allows every request.
    pub authorizer: Option<Arc<Authorizer>>,
    pub audit: Arc<dyn AuditSink>,
}

/// Serves until the broker stops.
pub fn serve(
    listener: BoundListener,
    iceberg: Arc<Iceberg>,
    access: Access,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let parts = &iceberg.context.parts;
        let config = parts.config.get();
        let config = &config.broker.iceberg;
        let Some(settings) = config.listener.clone() else { return };
        let Some(tokens) = Tokens::new(config.token_secret.as_ref()) else {
            tracing::error!(
                "the Iceberg catalog is off: the system's random number generator failed"
            );
            return;
        };
        let service = CatalogService {
            namespace: config.namespace.clone(),
            tables: Tables::new(&iceberg, access.authorizer, Arc::clone(&access.audit)),
            tokens,
            clock: Arc::clone(&parts.clock),
        };
        let parts = ListenerParts {
            settings,
            authenticators: access.authenticators,
            audit: access.audit,
            memory: parts.replicas.memory().clone(),
            config: Arc::clone(&parts.config),
            metadata: Arc::clone(&parts.metadata),
            clock: Arc::clone(&parts.clock),
            failures: parts.failures.clone(),
            stopping: parts.stopping.clone(),
        };
        listen(listener, parts, Arc::new(service)).await;
    })
}
