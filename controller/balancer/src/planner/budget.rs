//! Limits the moves that run at once, by count and by bytes for each broker.
//!
//! A broker receives one large replica or many small ones. Repairs count only other repairs, so they never
//! wait for balancing. People's reassignments and stuck moves are not counted: they might never end.

use super::layout::{Group, Layout};
use crate::reason::ReasonKind;
use crate::settings::Settings;

const MAX_RECEIVING: usize = 64;
const MAX_SENDING: usize = 128;

#[derive(Clone, Copy, Default)]
struct Usage {
    receiving: usize,
    sending: usize,
    bytes: u64,
}

pub(super) struct Budget {
    all: Vec<Usage>,
    repairs: Vec<Usage>,
    /// Enough to keep a broker copying until the next plan.
    max_bytes: u64,
}

/// The data that one move copies.
pub(super) struct Copying {
    sender: Option<usize>,
    receivers: Vec<usize>,
    bytes: u64,
    kind: ReasonKind,
}

impl Copying {
    pub(super) fn new(
        layout: &Layout<'_>,
        group: &Group<'_>,
        receivers: Vec<usize>,
        kind: ReasonKind,
    ) -> Self {
        let sender = group.partition.leader.and_then(|id| layout.position(id));
        Self { sender, receivers, bytes: group.partition.bytes_left(), kind }
    }
}

impl Budget {
    pub(super) fn new(layout: &Layout<'_>, settings: &Settings) -> Self {
        let unused = vec![Usage::default(); layout.nodes.len()];
        let max_bytes = settings.bytes_per_second.saturating_mul(settings.settle_ms()) / 1_000;
        let mut budget = Self { all: unused.clone(), repairs: unused, max_bytes };
        for group in &layout.groups {
            let Some(moving) = &group.partition.reassignment else { continue };
            let stuck = group.blocked.is_some_and(|kind| kind.needs_operator());
            if let Some(reason) = moving.reason.filter(|_| !stuck) {
                let receivers =
                    moving.adding.iter().filter_map(|id| layout.position(*id)).collect();
                budget.spend(&Copying::new(layout, group, receivers, reason.kind));
            }
        }
        budget
    }

    pub(super) fn allows(&self, copy: &Copying) -> bool {
        let usage = if copy.kind.is_repair() { &self.repairs } else { &self.all };
        let can_receive = |node: &usize| {
            usage[*node].receiving < MAX_RECEIVING && usage[*node].bytes <= self.max_bytes
        };
        copy.receivers.iter().all(can_receive)
            && copy.sender.is_none_or(|node| usage[node].sending < MAX_SENDING)
    }

    pub(super) fn spend(&mut self, copy: &Copying) {
        let repairs = copy.kind.is_repair().then_some(&mut self.repairs);
        for usage in repairs.into_iter().chain([&mut self.all]) {
            for &node in &copy.receivers {
                usage[node].receiving += 1;
                usage[node].bytes = usage[node].bytes.saturating_add(copy.bytes);
            }
            if let Some(node) = copy.sender {
                usage[node].sending += 1;
            }
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.all.iter().all(|usage| usage.receiving == 0)
    }

    pub(super) fn is_repairing(&self, node: usize) -> bool {
        self.repairs[node].receiving > 0
    }
}
