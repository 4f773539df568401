//! Runs the planner's rules in order of urgency.
//!
//! Each rule sees the cluster as it will be after the running moves and the earlier rules' steps.
//!
//! Plans converge because no rule makes worse what an earlier one measures, and each step improves its own
//! rule's measure: missing replicas, rack excess, bytes over the disk limit, and then the sums of squares of
//! replicas per topic, replicas, bytes, leaders per topic, leaders and write rates. The last six are taken
//! for the coordinators' topics alone, and then for users' topics.

mod budget;
mod cancellations;
mod conditions;
mod disks;
mod draft;
mod layout;
mod leader_counts;
mod load;
mod repairs;
mod replica_counts;
mod targets;
mod transfers;
mod voters;

pub(crate) use conditions::Pace;
use draft::Draft;
use layout::{Pool, Role};

use crate::cluster::{Cluster, Millis};
use crate::plan::Plan;
use crate::settings::{Mode, Settings};

/// The steps to start now.
#[must_use]
pub fn plan(cluster: &Cluster, settings: &Settings, now: Millis) -> Plan {
    plan_at(Pace::Gradual, cluster, settings, now)
}

pub(crate) fn plan_at(pace: Pace, cluster: &Cluster, settings: &Settings, now: Millis) -> Plan {
    let mut draft = Draft::new(conditions::Conditions::new(pace, cluster, settings, now));
    if draft.conditions.controller_settled {
        voters::adjust(&mut draft);
    }
    if draft.conditions.controller_settled && draft.conditions.require_controller_disks() {
        cancellations::cancel(&mut draft);
        if draft.conditions.may_repair {
            repairs::replace_lost(&mut draft);
            repairs::replace_unregistered(&mut draft);
            repairs::add_missing(&mut draft);
            repairs::spread_over_racks(&mut draft);
            disks::offload_full_disks(&mut draft);
        }
        repairs::drain_leaving_brokers(&mut draft);
        if settings.mode == Mode::On && draft.conditions.stable {
            balance(&mut draft);
        }
    }
    transfers::transfer(&mut draft);
    draft.finish()
}

fn balance(draft: &mut Draft<'_>) {
    draft.explain_leaderless();
    draft.conditions.explain_partial_drains();
    if draft.has_queued_moves() || !draft.require_complete_data() {
        return;
    }
    replica_counts::balance(draft);
    disks::explain_uneven_counts(draft);
    balance_load(draft, Role::Replica);
    if draft.is_idle() {
        leader_counts::balance(draft);
    }
    balance_load(draft, Role::Leader);
}

fn balance_load(draft: &mut Draft<'_>, role: Role) {
    for pool in Pool::ALL {
        if draft.is_idle() {
            load::balance(draft, role, pool);
        }
    }
}
