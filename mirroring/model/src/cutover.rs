//! Makes the topics of one promotion or failback cut over together.
//!
//! Invariant: no topic takes a step before all topics of its command have taken it, or take it too.

use std::collections::BTreeMap;

use ottla_controller::MirrorTopic;

use crate::admin::Phase;
use crate::entries::name_some;

/// What one topic would do by itself.
#[derive(Debug)]
pub struct Step<'a> {
    pub name: &'a str,
    pub old: &'a MirrorTopic,
    pub new: MirrorTopic,
    pub waiting_for: Option<String>,
}

const fn steps_left(phase: Phase) -> u8 {
    match phase {
        Phase::Promoting => 2,
        Phase::Stopping | Phase::FailingBack => 1,
        _ => 0,
    }
}

/// Takes back the steps of a mirror's topics that must wait for others.
pub fn keep_together(steps: &mut [Step<'_>]) {
    let mut by_command = BTreeMap::<_, Vec<_>>::new();
    for step in steps {
        if let Some(key) = step.old.cutover_key() {
            by_command.entry(key).or_default().push(step);
        }
    }
    for steps in by_command.into_values() {
        let most = steps.iter().map(|step| steps_left(step.new.phase)).max();
        let (slowest, others): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| Some(steps_left(step.new.phase)) == most);
        let names = name_some(slowest.iter().map(|step| step.name));
        for step in others.into_iter().filter(|step| step.new.phase != step.old.phase) {
            step.new.clone_from(step.old);
            step.waiting_for = Some(format!("the other topics of its command: {names}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use Phase::{FailingBack, Mirroring, Promoted, Promoting, Stopping};

    use super::*;
    use crate::progress::tests::state;

    #[test]
    fn a_topic_waits_only_for_those_of_its_own_command() {
        for (own, other, id, expected) in [
            ((Promoting, Stopping), (Promoting, Promoting), 0, Promoting),
            ((Promoting, Stopping), (Stopping, Stopping), 0, Stopping),
            ((Stopping, Promoted), (Stopping, Promoting), 0, Stopping),
            ((Stopping, Promoted), (Promoting, Stopping), 0, Stopping),
            ((Stopping, Promoted), (Stopping, Promoted), 0, Promoted),
            ((Stopping, Promoted), (Promoting, Promoting), 1, Promoted),
            ((FailingBack, Mirroring), (FailingBack, FailingBack), 0, FailingBack),
        ] {
            let old = [(own.0, 0), (other.0, id)]
                .map(|(phase, id)| MirrorTopic { cutover_id: Some(id), ..state(phase) });
            let mut steps = [(&old[0], own.1), (&old[1], other.1)].map(|(old, new)| Step {
                name: "t",
                old,
                new: state(new),
                waiting_for: None,
            });
            keep_together(&mut steps);
            assert_eq!(steps.map(|step| step.new.phase), [expected, other.1], "{own:?} {other:?}");
        }
    }
}
