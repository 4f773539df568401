//! Whoever asks, with what an answer is made of.
//!
//! Owns: [`Asking`], which the file of every subject gets, and what all questions share. Never: an answer.

use std::ops::Deref;
use std::sync::Arc;

use crate::ask::User;
use crate::crowd::Crowd;
use crate::history::Pasts;
use crate::host::Host;
use crate::problem::Problem;
use crate::room::Room;
use crate::sample::Sample;
use crate::sampler::Sampler;
use crate::turns::Turns;

/// What all questions share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) sampler: Arc<Sampler>,
    /// Who is searching: one at a time for each user.
    pub(crate) searches: Turns<String>,
    pub(crate) pasts: Pasts,
    pub(crate) room: Room,
    pub(crate) crowd: Crowd,
}

/// One question of the page.
#[derive(Clone, Debug)]
pub(crate) struct Asking {
    pub(crate) user: User,
    /// The broker itself.
    pub(crate) itself: User,
    /// Whose connections these are: people behind one proxy have an address in common, and browsers of their
    /// own.
    pub(crate) browser: String,
    shared: Arc<Shared>,
}

impl Shared {
    pub(crate) fn new(host: Arc<dyn Host>) -> Arc<Self> {
        let sampler = Sampler::new(host.clock(), host.metrics());
        let (searches, pasts, room, crowd) = Default::default();
        Arc::new(Self { host, sampler, searches, pasts, room, crowd })
    }
}

impl Asking {
    /// `session` is the number of the user's; `None` for whoever needs none.
    pub(crate) fn new(user: User, session: Option<u64>, shared: &Arc<Shared>) -> Self {
        let itself = User::new(shared.host.itself(), shared.host.clock());
        let browser = session.map_or_else(|| user.view(), |number| format!("session {number}"));
        Self { user, itself, browser, shared: Arc::clone(shared) }
    }

    /// What the user may see of the cluster, as it is now or was a moment ago.
    pub(crate) async fn sample(&self) -> Result<Arc<Sample>, Problem> {
        self.sampler.current(&self.itself, &self.user).await
    }
}

impl Deref for Asking {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}
