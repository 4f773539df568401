//! The links between brokers, and what they prove to each other.
//!
//! Owns: what the listener of brokers asks for, and how this one gets in elsewhere: by the listener's own
//! settings, by the cluster's secret, or by accounts that brokers have in common. Never: who comes in
//! (`guard`). Invariant: with an authorizer only `super.users` are brokers, since a client may have a
//! certificate of the same authority; nobody but brokers knows the secret of a cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_config::listener::ListenerRole;
use ottla_config::security::{ListenerSecurity, SecretConfig};
use ottla_config::{BrokerConfig, Secret};
use ottla_gate::PeerWay;
use ottla_replication::peer::{Dial, PeerStream};
use ottla_security::{Principal, cluster_secret};

use self::guard::{Guard, Seldom, Stance};
use super::StartError;
use crate::access::{Access, AccessError};
use crate::cluster::port::Door;
use crate::platform::clock::Clock;
use crate::platform::host::Host;

mod accounts;
mod guard;

/// How the brokers of a cluster reach each other.
pub(super) struct Links {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) door: Option<Arc<dyn Door>>,
    /// Why this node must not form a new cluster. It may still restart in, or join, one that exists.
    pub(super) refusal_to_form: Option<String>,
}

/// What both ends of a link go by.
struct Proof {
    asked: ListenerSecurity,
    /// One for each account by which this broker may get in elsewhere.
    ways: Vec<PeerWay>,
    stance: Stance,
    is_unasked: bool,
}

impl Links {
    /// What the listener of peers asks for, of others and of this one.
    pub(super) fn new(
        config: &BrokerConfig,
        port: Option<&(Arc<str>, SocketAddr)>,
        host: &Host,
        access: &Access,
        clock: &Clock,
    ) -> Result<Self, StartError> {
        let Some((name, address)) = port else { return Ok(Self::open(host)) };
        let name = name.to_string();
        let Some(asked) = config.security.listener(&name) else { return Ok(Self::open(host)) };
        let mut listeners = config.listeners.listeners.iter();
        let is_shared = !listeners.any(|of| of.role == ListenerRole::Controller);
        if is_shared && !asked.is_open() {
            return Err(StartError::SharedByPeers(name));
        }
        let Some(entrance) = access.entrance(&name) else { return Ok(Self::open(host)) };
        let accounts = accounts::lines(config, access.authorizer().map(|of| &**of));
        let proof = match &config.security.peers.secret {
            Some(secret) => Proof::of_secret(config, &name, asked, (secret, accounts))?,
            None if asked.asks_who() => Proof::asked(config, &name, asked)?,
            None if !is_shared && !accounts.is_empty() => {
                Proof::of_accounts(config, &name, asked, &accounts)?
            }
            None if !asked.is_open() => return Err(StartError::UnprovenPeers(name)),
            None => {
                let refusal_to_form = refusal_to_form(config, &name, access);
                if refusal_to_form.is_some()
                    || (accounts::are_asked(config) && !address.ip().is_loopback())
                {
                    tracing::warn!(%address, "{}", open_listener(&name));
                }
                return Ok(Self { refusal_to_form, ..Self::open(host) });
            }
        };
        let Proof { asked, ways, stance, is_unasked } = proof;
        let is_optional = matches!(stance, Stance::Set { is_required: false });
        if is_optional && !is_unasked {
            tracing::warn!(%address, "{}", optional_authentication(&name));
        }
        let refusal_to_form = (is_optional && must_be_closed(config, access))
            .then(|| format!("{REFUSAL}: {}", optional_authentication(&name)));
        let stance = Arc::new(stance);
        let has_secret = is_unasked || config.security.peers.secret.is_some();
        let guard = Guard {
            entrance,
            asked,
            failure_delay: config.security.failure_delay,
            authorizer: access.authorizer().filter(|_| !has_secret).cloned(),
            trail: access.trail().cloned(),
            stance: Arc::clone(&stance),
            is_unasked,
            clock: Arc::clone(clock),
            said: Seldom::default(),
        };
        let said = Seldom::default();
        Ok(Self {
            dial: Arc::new(ProvingDial {
                host: host.clone(),
                ways,
                stance,
                clock: Arc::clone(clock),
                said,
            }),
            door: Some(Arc::new(guard)),
            refusal_to_form,
        })
    }

    fn open(host: &Host) -> Self {
        Self { dial: Arc::new(host.clone()), door: None, refusal_to_form: None }
    }
}

impl Proof {
    /// What the listener's own settings ask for.
    fn asked(
        config: &BrokerConfig,
        name: &str,
        asked: &ListenerSecurity,
    ) -> Result<Self, StartError> {
        Ok(Self {
            ways: vec![way(config, name, asked)?],
            asked: asked.clone(),
            stance: Stance::Set { is_required: true },
            is_unasked: false,
        })
    }

    /// The cluster's secret. While it is not required, brokers come in as they did before as well: by
    /// accounts, and without TLS.
    fn of_secret(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        (secret, accounts): (&SecretConfig, Vec<String>),
    ) -> Result<Self, StartError> {
        let refused = |reason| StartError::Secret { path: secret.path.clone(), reason };
        let text =
            std::fs::read_to_string(&secret.path).map_err(|error| refused(error.to_string()))?;
        cluster_secret::jaas_line(&text).map_err(|error| refused(error.to_string()))?;
        let mut lines = vec![format!("{text}\n")];
        if !secret.is_required {
            lines.extend(accounts);
        }
        let mut proof = Self::of_lines(config, name, listener, &lines)?;
        if !secret.is_required && listener.tls.is_some() {
            let plain = ListenerSecurity { tls: None, ..listener.clone() };
            for asked in rotations(&plain, &lines).skip(1) {
                proof.ways.push(way(config, name, &asked)?);
            }
        }
        proof.stance = Stance::Set { is_required: secret.is_required };
        Ok(proof)
    }

    /// Where nobody asks for anything: the accounts that all brokers have.
    fn of_accounts(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        accounts: &[String],
    ) -> Result<Self, StartError> {
        let mut proof = Self::of_lines(config, name, listener, accounts)?;
        if let Some(is_required) = config.security.peers.is_proof_required {
            proof.stance = Stance::Set { is_required };
        }
        proof.is_unasked = true;
        Ok(proof)
    }

    fn of_lines(
        config: &BrokerConfig,
        name: &str,
        listener: &ListenerSecurity,
        lines: &[String],
    ) -> Result<Self, StartError> {
        let all: Vec<ListenerSecurity> = rotations(listener, lines).collect();
        let ways = all.iter().map(|asked| way(config, name, asked)).collect::<Result<_, _>>()?;
        let asked = all.into_iter().next().unwrap_or_else(|| listener.clone());
        Ok(Self { asked, ways, stance: Stance::of_cluster(), is_unasked: false })
    }
}

/// The listener as it says each line once, and takes all of them.
fn rotations(
    listener: &ListenerSecurity,
    lines: &[String],
) -> impl Iterator<Item = ListenerSecurity> {
    (0..lines.len()).filter_map(|first| {
        let text = [&lines[first..], &lines[..first]].concat().concat();
        // Each of them was read before.
        let line = cluster_secret::jaas_line(&text).ok()?;
        Some(listener.asking_for(Secret::new(line)))
    })
}

fn way(config: &BrokerConfig, name: &str, asked: &ListenerSecurity) -> Result<PeerWay, StartError> {
    let way = PeerWay::new(name.to_owned(), asked.clone(), config.security.peers.clone());
    Ok(way.map_err(AccessError::from)?)
}

const REFUSAL: &str = "refusing to form a new cluster whose ACLs anyone could bypass";

/// Whether an open controller listener would defeat the authorizer. It does not where anonymous clients are
/// super users anyway.
fn must_be_closed(config: &BrokerConfig, access: &Access) -> bool {
    let restricts =
        access.authorizer().is_some_and(|it| !it.super_users.contains(&Principal::anonymous()));
    restricts && !config.security.peers.allows_unauthenticated
}

fn refusal_to_form(config: &BrokerConfig, listener: &str, access: &Access) -> Option<String> {
    must_be_closed(config, access).then(|| {
        format!(
            "{REFUSAL}: {}. If a firewall protects the listener, set \
             ottla.cluster.allow.unauthenticated=true instead",
            open_listener(listener)
        )
    })
}

fn open_listener(listener: &str) -> String {
    format!(
        "the controller listener {listener} authenticates nobody, so anyone who reaches it can join as a \
         broker with all permissions. Run `ottla cluster secret FILE`, copy the file to every node, and set \
         ottla.cluster.secret.file=FILE"
    )
}

fn optional_authentication(listener: &str) -> String {
    format!(
        "with ottla.cluster.secret.required=false anyone who reaches the controller listener {listener} can \
         join as a broker. The setting is for the rolling restart of an existing cluster; remove it"
    )
}

struct ProvingDial {
    host: Host,
    ways: Vec<PeerWay>,
    stance: Arc<Stance>,
    clock: Clock,
    said: Seldom,
}

impl Dial for ProvingDial {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let mut refused = None;
            for way in &self.ways {
                let stream = self.host.dial(address).await?;
                match way.knock().enter(host, stream).await {
                    Ok(stream) => return Ok(Box::new(stream) as Box<dyn PeerStream>),
                    Err(error) => refused = Some(error),
                }
            }
            let meets_all = self.stance.meets_all();
            if let Some(error) = refused {
                let is_unbelieved = error.kind() == io::ErrorKind::PermissionDenied;
                if (is_unbelieved || !meets_all) && self.said.is_news(address, &self.clock) {
                    tracing::warn!(
                        address, %error,
                        "another broker does not let this one in: they have no secret in common, or no \
                         super user with the same password in their settings"
                    );
                }
                if !meets_all {
                    return Err(error);
                }
            }
            // One that has not been started anew yet speaks plain text.
            Ok(Box::new(self.host.dial(address).await?) as Box<dyn PeerStream>)
        })
    }
}
