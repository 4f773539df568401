//! Plans for 100 brokers and 200,000 partitions: `cargo bench -p ottla-balancer`.
//!
//! Prints the time of a plan, also as a ratio to cloning the snapshot, and fails if one takes a second.
//! Times are CPU time where Linux reports it, so that other processes do not count.

#![allow(clippy::print_stdout, reason = "a bench prints")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use ottla_balancer::*;

const PARTITIONS: i32 = 200_000;
const NOW: Millis = 100_000_000;

/// Stripes the partitions over the first `used` brokers.
fn cluster(used: i32, racks: i32, per_topic: i32) -> Cluster {
    let disk = Some(Disk { total_bytes: 1 << 42, used_bytes: 1 << 40 });
    let broker =
        |id| Broker { id, rack: Some(format!("rack-{}", id % racks)), disk, ..Broker::default() };
    let partition = |number: i32| {
        let replicas: Vec<BrokerId> = (number..number + 3).map(|id| id % used).collect();
        Partition {
            index: number % per_topic,
            leader: Some(replicas[0]),
            isr: Some(replicas.clone()),
            size_bytes: Some(100 << 20),
            replicas,
            ..Partition::default()
        }
    };
    let topic = |number: i32| Topic {
        name: format!("topic-{number}"),
        partitions: (number * per_topic..(number + 1) * per_topic).map(partition).collect(),
        ..Topic::default()
    };
    Cluster {
        brokers: (0..100).map(broker).collect(),
        topics: (0..PARTITIONS / per_topic).map(topic).collect(),
        voters: (0..5).collect(),
        ..Cluster::default()
    }
}

fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(Duration::from_nanos(text.split(' ').next()?.parse().ok()?))
}

fn time<T>(work: impl FnOnce() -> T) -> (Duration, T) {
    let (wall, cpu) = (Instant::now(), cpu_time());
    let result = black_box(work());
    (cpu_time().zip(cpu).map_or_else(|| wall.elapsed(), |(end, start)| end - start), result)
}

fn measure(name: &str, mut cluster: Cluster, change: fn(&mut Cluster)) -> Duration {
    change(&mut cluster);
    let settings = Settings::default();
    let (cloning, _) = time(|| cluster.clone());
    let (planning, plan) = time(|| plan(&cluster, &settings, NOW));
    let (reporting, _) = time(|| report(&cluster, &settings, &plan.blockers, NOW, &|_| true));
    let (ratio, steps) = (planning.div_duration_f64(cloning), plan.steps.len());
    println!(
        "{name:36} plan {planning:>6.0?} ({ratio:4.1} clones, {steps:4} steps), \
         report {reporting:.0?}"
    );
    planning
}

fn change_all(cluster: &mut Cluster, change: fn(&mut Partition)) {
    cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(change);
}

fn main() {
    let times = [
        measure("balanced", cluster(100, 5, 100), |_| ()),
        measure("ten new brokers", cluster(90, 5, 100), |_| ()),
        measure("a dead broker", cluster(100, 5, 100), |one| {
            one.brokers[7].liveness = Liveness::Down
        }),
        measure("one-partition topics", cluster(100, 5, 1), |_| ()),
        measure("one-partition topics, ten new", cluster(90, 5, 1), |_| ()),
        measure("one topic, ten new", cluster(90, 5, PARTITIONS), |_| ()),
        measure("racks of 34, 33 and 33, one new", cluster(99, 3, 100), |_| ()),
        measure("uneven leaders", cluster(100, 5, 1), |one| {
            change_all(one, |one| one.replicas.sort_unstable())
        }),
        measure("uneven bytes", cluster(100, 5, 100), |one| {
            change_all(one, |one| one.size_bytes = Some((one.index as u64) << 23))
        }),
    ];
    let (grown, settings) = (cluster(90, 5, 100), Settings::default());
    let (previewing, all) = time(|| preview(&grown, &settings, NOW));
    let moves = all.steps.iter().filter(|step| matches!(step.action, Action::Move { .. })).count();
    println!(
        "preview of ten new brokers: {previewing:.1?}, {moves} moves, {} blockers",
        all.blockers.len()
    );
    println!("removal check: {:.0?}", time(|| check_removal(&grown, &settings, &[0], &|_| true)));
    assert!(times.iter().all(|time| *time < Duration::from_secs(1)), "a plan took a second");
}
