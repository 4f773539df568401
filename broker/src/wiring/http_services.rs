//! Starts the listeners of the schema registry and the REST API, and tells their URLs.

use std::sync::Arc;

use ottla_replication::movable::movable;

use super::{Broker, reachable};
use crate::platform::failures::{Supervisor, Task};
use crate::platform::sockets::BoundListener;

impl Broker {
    /// Starts the schema registry. A broker without its listener takes part too, if another broker has one.
    pub(super) fn with_registry(mut self, listener: Option<BoundListener>) -> Self {
        let registry = Arc::clone(&self.services.registry);
        Supervisor::new(&mut self.tasks, &self.services.task_failures)
            .spawn(Task::SchemaLoad, |failures| movable(Arc::clone(&registry).run(failures)));
        if let Some(listener) = listener {
            self.registry = Some(listener.address);
            let authenticators = self.services.access.authenticators();
            self.tasks.spawn(movable(ottla_registry_server::http::serve(
                listener,
                registry,
                authenticators,
                self.services.task_failures.clone(),
            )));
        }
        self
    }

    pub(super) fn with_rest_api(mut self, listener: Option<BoundListener>) -> Self {
        if let Some(listener) = listener {
            self.rest = Some(listener.address);
            self.tasks.spawn(movable(crate::rest::serve(listener, Arc::clone(&self.services))));
        }
        self
    }

    /// The URL of this broker's schema registry listener, for clients on this machine.
    #[must_use]
    pub fn schema_registry_url(&self) -> Option<String> {
        let is_tls = self.services.configuration().broker.schema_registry.as_ref()?.is_tls;
        let scheme = if is_tls { "https" } else { "http" };
        Some(format!("{scheme}://{}", reachable(self.registry?)))
    }

    /// The URL at which this broker produces and fetches over HTTP, for clients on this machine.
    #[must_use]
    pub fn rest_url(&self) -> Option<String> {
        let is_tls = self.services.configuration().broker.rest.as_ref()?.is_tls;
        let scheme = if is_tls { "https" } else { "http" };
        Some(format!("{scheme}://{}", reachable(self.rest?)))
    }
}
