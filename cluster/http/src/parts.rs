//! The settings and the broker's services that an HTTP listener needs.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ottla_authentication::Authenticator;
use ottla_broker_metadata::service::MetadataService;
use ottla_config::service_listener::ServiceListener;
use ottla_platform::clock::Clock;
use ottla_platform::failures::TaskFailures;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::MemoryBudget;
use ottla_platform::stop::StopSignal;
use ottla_security::Principal;

/// Receives the logins for the audit log.
pub trait LoginAudit: Send + Sync + fmt::Debug {
    fn record_login(&self, address: IpAddr, listener: &str, result: Result<&Principal, String>);
}

#[derive(Debug)]
pub struct ListenerParts {
    pub settings: ServiceListener,
    /// The broker's, by listener name.
    pub authenticators: BTreeMap<String, Arc<Authenticator>>,
    pub audit: Arc<dyn LoginAudit>,
    pub config: Arc<LiveConfig>,
    pub metadata: Arc<MetadataService>,
    pub clock: Clock,
    pub memory: MemoryBudget,
    pub failures: TaskFailures,
    pub stopping: StopSignal,
}
