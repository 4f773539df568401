//! Properties of plans, previews and removals on random clusters.

use ottla_balancer::*;

use crate::builder::*;
use crate::invariants::{check_converged, check_plan};
use crate::random::{Random, for_seeds};

fn any_cluster(random: &mut Random) -> Cluster {
    let racks = random.pick(&["-", "-", "ab", "abc", "abcde"]);
    random.cluster(&Vec::from_iter(racks.chars()))
}

fn converge(cluster: &mut Cluster, settings: &Settings) {
    for _ in 0..200 {
        let plan = plan(cluster, settings, NOW);
        check_plan(cluster, &plan, NOW);
        if plan.steps.is_empty() {
            return;
        }
        complete(cluster, &plan);
    }
    panic!("no convergence: {:?}", plan(cluster, settings, NOW));
}

#[test]
fn plans_converge_to_an_even_cluster() {
    for_seeds(200, |random| {
        let mut cluster = any_cluster(random);
        converge(&mut cluster, &Settings::default());
        check_converged(&cluster);
    });
}

#[test]
fn users_topics_never_move_a_coordinator() {
    fn coordinators(cluster: &Cluster) -> Vec<Topic> {
        cluster.topics.iter().filter(|topic| topic.hosts_coordinators).cloned().collect()
    }
    for_seeds(100, |random| {
        let mut cluster = any_cluster(random);
        converge(&mut cluster, &Settings::default());
        let before = coordinators(&cluster);
        let brokers = cluster.brokers.len();
        cluster.topics.retain(|topic| topic.hosts_coordinators || random.below(2) == 0);
        let created = (10..14).map(|number| random.topic(number, brokers));
        cluster.topics.extend(created.map(|topic| Topic { hosts_coordinators: false, ..topic }));
        converge(&mut cluster, &Settings::default());
        assert_eq!(coordinators(&cluster), before);
    });
}

#[test]
fn a_preview_leaves_nothing_to_plan() {
    for_seeds(100, |random| {
        let mut cluster = any_cluster(random);
        let steps = preview(&cluster, &mode(Mode::Off), NOW);
        complete(&mut cluster, &steps);
        check_converged(&cluster);
        assert_eq!(plan(&cluster, &Settings::default(), NOW).steps, []);
    });
}

#[test]
fn a_removal_finishes_if_and_only_if_it_is_accepted() {
    for_seeds(200, |random| {
        let (mut cluster, settings) = (any_cluster(random), mode(Mode::Off));
        let count = 1 + random.below(3);
        let ids = random.sample(cluster.brokers.iter().map(|one| one.id).collect(), count);
        let verdict = check_removal(&cluster, &settings, &ids, &|_| true);
        for id in &ids {
            cluster.brokers[*id as usize].state = BrokerState::Leaving;
        }
        converge(&mut cluster, &settings);
        let mut used = partitions(&cluster).flat_map(|one| &one.replicas).chain(&cluster.voters);
        assert_eq!(verdict.is_ok(), !used.any(|id| ids.contains(id)), "{verdict:?}");
    });
}

#[test]
fn inconsistent_snapshots_cause_no_panic() {
    for_seeds(100, |random| {
        let (mut cluster, extremes) = (any_cluster(random), [0, 1, GIB, u64::MAX]);
        for one in partitions_mut(&mut cluster) {
            match random.below(20) {
                0 => one.replicas.clear(),
                1 => one.replicas.push(random.pick(&[-1, 0, 99])),
                2 => one.size_bytes = Some(u64::MAX),
                3 => one.written_bytes_per_second = u64::MAX,
                4 => begin_move(one, &[99, 0], Some(Reason::default()), u64::MAX),
                _ => {}
            }
        }
        cluster.brokers[0].id = random.pick(&[0, 0, 1]);
        let mut any = || random.pick(&extremes);
        cluster.brokers[0].disk = Some(Disk { total_bytes: any(), used_bytes: any() });
        let settings = Settings {
            mode: Mode::On,
            absent_ms: any(),
            disk_percent: any() as u8,
            bytes_per_second: any(),
            interval_ms: any(),
        };
        let blockers = plan(&cluster, &settings, any()).blockers;
        let _ = report(&cluster, &settings, &blockers, any(), &|_| true);
        let _ = preview(&cluster, &settings, any());
        let _ = may_stop(&cluster, 0, &|_| true);
        let _ = check_removal(&cluster, &settings, &[0], &|_| true);
    });
}
