//! Who comes in at a listener of brokers.
//!
//! Owns: the proof that is asked for, and whether somebody comes in without one, which a setting or the
//! cluster says. Never: a rule of TLS or SASL (`ottla_gate`). Invariant: in a closed cluster nobody is a
//! broker who has proven nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_config::security::ListenerSecurity;
use ottla_gate::{Entrance, Guest};
use ottla_protocol::model::MonoTime;
use ottla_replication::peer::MAGIC;
use ottla_security::Principal;
use ottla_security::acl::Authorizer;
use parking_lot::Mutex;

use crate::audit::Trail;
use crate::cluster::port::{Admitted, Door};
use crate::platform::clock::Clock;
use crate::platform::sockets::Incoming;
use crate::platform::stream::Stream;

/// For the first bytes of a link, where they tell what it speaks.
const FIRST_BYTES_WITHIN: Duration = Duration::from_secs(10);
/// Between two lines of the log about the same address.
const SAY_EVERY: Duration = Duration::from_secs(10);
/// The first byte of a handshake of TLS.
const TLS: u8 = 0x16;
/// SaslHandshake, behind a frame's length.
const SASL_HANDSHAKE: [u8; 2] = [0, 17];

/// Whether links have to be proven.
#[derive(Debug)]
pub(super) enum Stance {
    /// By the settings.
    Set { is_required: bool },
    /// By what the cluster says, once there is one.
    OfCluster(Mutex<Option<bool>>),
}

impl Stance {
    pub(super) fn of_cluster() -> Self {
        Self::OfCluster(Mutex::new(None))
    }

    /// Whether somebody comes in here without a proof: never before it is known whose cluster this is.
    fn lets_in_all(&self) -> bool {
        match self {
            Self::Set { is_required } => !is_required,
            Self::OfCluster(is_closed) => *is_closed.lock() == Some(false),
        }
    }

    /// Whether others are met that ask for none: one that looks for its cluster does not know it yet.
    pub(super) fn meets_all(&self) -> bool {
        match self {
            Self::Set { is_required } => !is_required,
            Self::OfCluster(is_closed) => *is_closed.lock() != Some(true),
        }
    }
}

/// Whoever is refused comes again at once, and again; the log hears of it now and then.
#[derive(Debug, Default)]
pub(super) struct Seldom(Mutex<Option<(String, MonoTime)>>);

impl Seldom {
    pub(super) fn is_news(&self, of: &str, clock: &Clock) -> bool {
        let (mut last, now) = (self.0.lock(), clock.now().mono);
        let is_known = |(who, at): &(String, MonoTime)| who == of && now.since(*at) < SAY_EVERY;
        let is_news = !last.as_ref().is_some_and(is_known);
        if is_news {
            *last = Some((of.to_owned(), now));
        }
        is_news
    }
}

pub(super) struct Guard {
    pub(super) entrance: Arc<Entrance>,
    pub(super) asked: ListenerSecurity,
    pub(super) failure_delay: Duration,
    /// Set where only its super users are brokers.
    pub(super) authorizer: Option<Arc<Authorizer>>,
    pub(super) trail: Option<Arc<Trail>>,
    pub(super) stance: Arc<Stance>,
    /// Whether the proof is one that no setting asks for: then clients are served as before while the cluster
    /// is open.
    pub(super) is_unasked: bool,
    pub(super) clock: Clock,
    pub(super) said: Seldom,
}

/// What a connection begins with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Beginning {
    Link,
    /// What the listener asks for, or nothing: that is for the entrance, which gives it a time.
    Proof,
    /// SASL without TLS.
    PlainProof,
    Client,
}

impl Guard {
    fn is_broker(&self, who: &Principal) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| authorizer.super_users.contains(who))
    }

    async fn beginning_of(&self, stream: &Stream) -> Beginning {
        // A broker sends its handshake in one piece.
        let mut first = [0; 6];
        let Some(socket) = stream.socket() else { return Beginning::Proof };
        let deadline = self.clock.now().mono.plus(FIRST_BYTES_WITHIN);
        let peeked = tokio::select! {
            biased;
            peeked = socket.peek(&mut first) => peeked.unwrap_or_default(),
            () = self.clock.sleep_until(deadline) => 0,
        };
        match &first[..peeked] {
            [] | [TLS, ..] => Beginning::Proof,
            [byte, ..] if *byte == MAGIC[0] => Beginning::Link,
            [_, _, _, _, key @ ..] if *key == SASL_HANDSHAKE => Beginning::PlainProof,
            _ => Beginning::Client,
        }
    }

    async fn prove(&self, asked: &ListenerSecurity, incoming: Incoming) -> Option<Admitted> {
        let Incoming { stream, local, peer } = incoming;
        let versions = |_: Bytes| Err("only brokers are served here".to_owned());
        let means = (&self.clock, &versions as ottla_gate::Versions<'_>);
        let admitted = self.entrance.admit(asked, self.failure_delay, stream, means).await;
        let reason = match admitted {
            // A broker says nothing before it is let in.
            Ok(Guest { session, .. }) if session.is_delegated() => {
                "it came by a delegation token, which makes nobody a broker".to_owned()
            }
            Ok(Guest { stream, begun, session }) if begun.is_empty() => {
                let who = session.principal();
                if self.is_broker(who) {
                    let incoming = Incoming { stream, local, peer };
                    return Some(Admitted { incoming, may_be_client: false });
                }
                format!("{who} is not in super.users, as a broker has to be")
            }
            Ok(_) => "it spoke out of turn".to_owned(),
            Err(refused) => refused.to_string(),
        };
        if self.said.is_news(&peer.ip().to_string(), &self.clock) {
            tracing::warn!(%peer, reason, "connection closed: it is no broker of this cluster");
        }
        if let Some(trail) = &self.trail {
            trail.login(peer.ip(), self.entrance.listener(), Err(reason));
        }
        None
    }
}

impl Door for Guard {
    fn admit(&self, incoming: Incoming) -> BoxFuture<'_, Option<Admitted>> {
        Box::pin(async move {
            if !self.stance.lets_in_all() {
                return self.prove(&self.asked, incoming).await;
            }
            let may_be_client = self.is_unasked;
            match self.beginning_of(&incoming.stream).await {
                Beginning::Link => Some(Admitted { incoming, may_be_client }),
                Beginning::Client if may_be_client => Some(Admitted { incoming, may_be_client }),
                Beginning::PlainProof => {
                    let plain = ListenerSecurity { tls: None, ..self.asked.clone() };
                    self.prove(&plain, incoming).await
                }
                Beginning::Proof | Beginning::Client => self.prove(&self.asked, incoming).await,
            }
        })
    }

    fn closes(&self) -> bool {
        match &*self.stance {
            Stance::Set { is_required } => self.is_unasked && *is_required,
            Stance::OfCluster(_) => true,
        }
    }

    fn formed(&self, is_closed: bool) -> bool {
        let holds = match &*self.stance {
            Stance::Set { is_required } => self.is_unasked && *is_required,
            Stance::OfCluster(known) => {
                *known.lock() = Some(is_closed);
                is_closed
            }
        };
        if self.is_unasked && !holds {
            tracing::warn!(
                listener = self.entrance.listener(),
                "anyone who reaches this listener can join as a broker with all permissions, because this \
                 cluster does not require brokers to authenticate. If every node has a super user's password \
                 in its settings, set ottla.cluster.secret.required=true on each and restart them one by \
                 one. Otherwise run `ottla cluster secret FILE` and set ottla.cluster.secret.file on every node"
            );
        }
        holds
    }
}
