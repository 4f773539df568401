//! The startup checks that bind no port and write nothing, and `config check`, which reuses them.
//!
//! Finds every error that follows from the configuration and the files that it names. [`check`] calls the
//! same code as startup, and also rejects an HTTPS object store without CA certificates. A new startup step
//! that can reject a configuration belongs in [`Preflight::run`], so that `config check` has it too.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_authentication::HostEnv;
use ottla_config::BrokerConfig;
use ottla_object_store::ObjectStore;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::Dial;
use ottla_replication::replicas::OpenError;
use ottla_storage::checkpoint::MetaProperties;
use ottla_storage::fs::FileSystem;
use ottla_storage::log_dir::{LogDirError, is_blank};

use super::listeners::check_addresses;
use super::peer_auth::PeerAuthSetup;
use super::{BrokerOptions, StartError, remote_store, storage, tables};
use crate::access_control::{AccessControl, AccessError};
use crate::audit;
use crate::cluster::identity::IdentityFile;
use crate::cluster::mode::ClusterMode;
use crate::platform::clock::SystemClock;
use crate::platform::host::Host;
use crate::platform::live_config::Configuration;
use crate::platform::memory;

/// The components that startup builds from the configuration alone.
pub(super) struct Preflight {
    pub(super) access: AccessControl,
    pub(super) tier: Option<remote_store::StoreSetup>,
    pub(super) table_store: Option<tables::StoreWithUri>,
}

impl Preflight {
    pub(super) fn for_tests(mut self, has_controls: bool) -> Self {
        if has_controls {
            self.access.trust_test_controls();
        }
        self
    }

    pub(super) fn run(
        config: &BrokerConfig,
        host_env: &HostEnv,
        disk: (&Arc<dyn FileSystem>, &[PathBuf]),
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, StartError> {
        let access = AccessControl::new(config, host_env)?;
        for listener in config.service_listeners().into_iter().flatten() {
            if let Some(warning) = listener.warning(&config.security) {
                tracing::warn!("{}: {warning}", listener.service.key("listener"));
            }
        }
        for warning in memory::config_warnings(config, host_env.host.usable_memory()) {
            tracing::warn!("{warning}");
        }
        let tier = remote_store::StoreSetup::from_config(config, host_env, disk, store.clone())?;
        let table_store = tables::open_store(config, host_env, tier.as_ref(), store)?;
        Ok(Self { access, tier, table_store })
    }
}

/// Finds errors that would stop a broker from starting, without starting it. Logs the same warnings as
/// startup.
///
/// # Errors
/// The error that startup would return. Ports in use and other nodes are not checked.
pub fn check(options: BrokerOptions) -> Result<(), StartError> {
    without_tasks(|| check_in_runtime(options))
}

/// Connects to other nodes with this node's credentials, for a command that runs while the node is stopped.
///
/// # Errors
/// The error that startup would return.
pub fn peer_dial(config: &BrokerConfig) -> Result<Arc<dyn Dial>, StartError> {
    let mut config = config.clone();
    // Opening the audit log would create it.
    config.security.audit = None;
    let env = HostEnv { clock: SystemClock::shared(), host: Host::System };
    without_tasks(|| {
        let (access, ports) = (AccessControl::new(&config, &env)?, check_addresses(&config)?);
        Ok(PeerAuthSetup::new(&config, ports.first(), &env.host, &access, &env.clock)?.dial)
    })
}

fn without_tasks<T>(work: impl FnOnce() -> Result<T, StartError>) -> Result<T, StartError> {
    // A runtime that is never driven: tasks such as the download of OAuth keys are spawned but never run.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(StartError::Runtime)?;
    let entered = runtime.enter();
    let result = work();
    drop(entered);
    runtime.shutdown_background();
    result
}

fn check_in_runtime(options: BrokerOptions) -> Result<(), StartError> {
    let mut config = Configuration::from_layers(options.config)?.broker;
    // Opening the audit log would create it.
    if let Some(audit) = config.security.audit.take() {
        audit::check(&audit.destination).map_err(AccessError::from)?;
    }
    let (fs, dirs) = storage(&options.storage, &config);
    let host_env = HostEnv { clock: SystemClock::shared(), host: options.host };
    let Preflight { access, .. } = Preflight::run(&config, &host_env, (&fs, &dirs), None)?;
    if let Some(store) = &config.remote.store {
        // Startup only warns of this, because a broker must serve without its store.
        ottla_object_store::check_trust(&store.address)?;
    }
    if let Some(store) = &config.iceberg.store {
        ottla_object_store::check_trust(&store.address).map_err(StartError::TableStore)?;
    }
    let ports = check_addresses(&config)?;
    check_directories(&*fs, &dirs, NodeId(config.node.node_id)).map_err(OpenError::Directory)?;
    let file = IdentityFile::new(fs, dirs);
    let addresses: Vec<_> = ports.iter().map(|(_, address)| *address).collect();
    if ClusterMode::detect(&config, &file, &addresses) == ClusterMode::Standalone {
        return Ok(());
    }
    let links =
        PeerAuthSetup::new(&config, ports.first(), &host_env.host, &access, &host_env.clock)?;
    // Only a start can tell whether such a node forms a cluster or joins one that exists.
    match links.formation_error.filter(|_| config.node.quorum.is_controller && file.is_new()) {
        Some(reason) => Err(StartError::OpenCluster(reason)),
        None => Ok(()),
    }
}

/// Rejects log directories of another node, and a list in which no directory can be created.
fn check_directories(
    fs: &dyn FileSystem,
    dirs: &[PathBuf],
    wanted: NodeId,
) -> Result<(), LogDirError> {
    let mut seen = Vec::new();
    for path in dirs {
        let resolved = path
            .canonicalize()
            .or_else(|_| std::path::absolute(path))
            .unwrap_or_else(|_| path.clone());
        if seen.contains(&resolved) {
            let source = io::Error::other("log.dirs names this directory twice");
            return Err(LogDirError::Io { path: path.clone(), source });
        }
        seen.push(resolved);
        if let Ok(Some(meta)) = MetaProperties::read(fs, path)
            && meta.node_id != wanted
            && !is_blank(fs, path, &meta)
        {
            return Err(LogDirError::OtherNode { path: path.clone(), found: meta.node_id, wanted });
        }
    }
    let is_blocked = |path: &PathBuf| path.ancestors().any(std::path::Path::is_file);
    match dirs.first().filter(|_| dirs.iter().all(is_blocked)) {
        Some(path) => {
            Err(LogDirError::Io { path: path.clone(), source: io::ErrorKind::NotADirectory.into() })
        }
        None => Ok(()),
    }
}
