//! Random faults and operations, after which a cluster must converge and then stay still.

use ottla_balancer::*;

use crate::builder::{GIB, begin_move, broker, partitions};
use crate::invariants::{active, check_converged, has_majority};
use crate::random::{Random, for_seeds};
use crate::world::{HOUR, World};

#[test]
fn any_cluster_converges_and_then_stays_still() {
    for_seeds(12, |random| {
        let racks = Vec::from_iter(random.pick(&["-", "-", "ab", "abc", "abcd"]).chars());
        let mut world = World::new(random.cluster(&racks));
        let has_small_disk = random.below(3) == 0;
        if has_small_disk {
            world.cluster.brokers[0].disk =
                Some(Disk { total_bytes: random.pick(&[10, 30]) * GIB, used_bytes: 0 });
        }
        for _ in 0..random.below(16) {
            disturb(&mut world, random, &racks);
            world.run(random.pick(&[1, 2, 5, 10, 30, 120]));
        }
        restore(&mut world);
        run_until_still_for_an_hour(&mut world);
        let blocked = world.blockers.iter().any(|blocker| blocker.kind.needs_operator());
        if !blocked {
            let used = partitions(&world.cluster).flat_map(|one| &one.replicas);
            assert!(
                used.chain(&world.cluster.voters).all(|id| active(&world.cluster).contains(id))
            );
        }
        if !blocked && !has_small_disk {
            check_converged(&world.cluster);
        }
        world.steps.clear();
        restart_all(&mut world, random);
        lose_rack(&mut world);
        assert_eq!(world.steps, [], "a restart or a lost rack started moves");
    });
}

fn disturb(world: &mut World, random: &mut Random, racks: &[char]) {
    let (size, now) = (world.cluster.brokers.len(), world.now);
    let at = random.below(size);
    let id = at as BrokerId;
    match random.below(12) {
        0 | 1 => world
            .cluster
            .brokers
            .push(Broker { changed_at: now, ..broker(size as i32, random.pick(racks)) }),
        2 | 3 => world.set_liveness(id, Liveness::Down),
        4 => world.set_liveness(id, Liveness::Unreachable),
        5 => restore(world),
        6 => world.fail_over(),
        7 => world.cluster.brokers[at].state = BrokerState::Maintenance,
        8 => world.cluster.brokers[at].cordoned = true,
        9 if check_removal(&world.cluster, &Settings::default(), &[id], &|_| true).is_ok() => {
            world.cluster.brokers[at].state = BrokerState::Leaving;
        }
        10 => rack_of(world, at).into_iter().for_each(|id| world.set_liveness(id, Liveness::Down)),
        _ => {
            let to = random.sample(active(&world.cluster), 3);
            let topic = random.below(world.cluster.topics.len());
            let partition = &mut world.cluster.topics[topic].partitions[0];
            if partition.reassignment.is_none() && !to.is_empty() {
                begin_move(partition, &to, None, now);
                partition.pinned = true;
            }
        }
    }
}

fn rack_of(world: &World, at: usize) -> Vec<BrokerId> {
    let brokers = &world.cluster.brokers;
    brokers.iter().filter(|one| one.rack == brokers[at].rack).map(|one| one.id).collect()
}

fn restore(world: &mut World) {
    for broker in &mut world.cluster.brokers {
        broker.cordoned = false;
        if broker.state == BrokerState::Maintenance {
            broker.state = BrokerState::Active;
        }
        if broker.liveness != Liveness::Up {
            (broker.liveness, broker.changed_at) = (Liveness::Up, world.now);
        }
    }
}

fn run_until_still_for_an_hour(world: &mut World) {
    let mut still = 0;
    for _ in 0..6 * HOUR {
        let before = world.steps.len();
        world.run(1);
        let moving = partitions(&world.cluster).any(|one| one.reassignment.is_some());
        still = if moving || world.steps.len() > before { 0 } else { still + 1 };
        if still == HOUR {
            return;
        }
    }
    panic!("no convergence: {:?}", Vec::from_iter(world.steps.iter().rev().take(6)));
}

/// A rolling restart that only `may_stop` paces.
fn restart_all(world: &mut World, random: &mut Random) {
    for id in active(&world.cluster) {
        world.cluster.brokers[id as usize].state =
            random.pick(&[BrokerState::Active, BrokerState::Maintenance]);
        let allowed = (0..10).any(|_| {
            world.run(1);
            may_stop(&world.cluster, id, &|_| true).may_stop
        });
        assert!(allowed, "{:?}", may_stop(&world.cluster, id, &|_| true));
        world.set_liveness(id, Liveness::Down);
        world.run(1);
        assert!(
            partitions(&world.cluster).all(|one| one.replicas.len() < 3 || one.leader.is_some())
        );
        assert!(
            world.cluster.voters.len() < 3 || has_majority(&world.cluster, &world.cluster.voters)
        );
        world.run(random.below(8));
        restore(world);
    }
    world.run(10);
}

fn lose_rack(world: &mut World) {
    let mut lost = rack_of(world, 0);
    lost.retain(|id| active(&world.cluster).contains(id));
    if lost.len() > 1 {
        lost.iter().for_each(|id| world.set_liveness(*id, Liveness::Down));
        world.run(HOUR / 3);
        for id in lost {
            world.set_liveness(id, Liveness::Up);
            world.run(8);
        }
    }
}
