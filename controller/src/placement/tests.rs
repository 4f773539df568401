//! Tests the placement goals for many cluster shapes and seeds.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

/// Places a topic in an empty cluster.
fn place(
    brokers: impl IntoIterator<Item = UsableBroker>,
    partitions: usize,
    factor: i16,
    random: &mut Random,
) -> Result<Vec<Vec<NodeId>>, PlacementError> {
    let none = ReplicaCounts::new();
    super::place(brokers, (partitions, factor), (&none, &none), random)
}

fn broker(id: i32, rack: Option<&str>) -> UsableBroker {
    UsableBroker { id: NodeId(id), rack: rack.map(str::to_owned), fenced: false }
}

fn fenced(id: i32, rack: Option<&str>) -> UsableBroker {
    UsableBroker { fenced: true, ..broker(id, rack) }
}

#[test]
fn a_single_broker_gets_everything() {
    let placed = place([broker(7, None)], 3, 1, &mut Random::new(1)).unwrap();
    assert_eq!(placed, vec![vec![NodeId(7)]; 3]);
}

#[test]
fn impossible_placements_say_why() {
    let mut random = Random::new(1);
    let two = || [broker(0, None), fenced(1, None)];
    assert_eq!(place(two(), 1, 0, &mut random), Err(PlacementError::FactorNotPositive(0)));
    assert_eq!(place(two(), 1, -3, &mut random), Err(PlacementError::FactorNotPositive(-3)));
    assert_eq!(
        place(two(), 1, 3, &mut random),
        Err(PlacementError::TooFewBrokers { factor: 3, brokers: 2 })
    );
    assert_eq!(place([fenced(0, None)], 1, 1, &mut random), Err(PlacementError::AllFenced));
    assert_eq!(place([], 1, 1, &mut random), Err(PlacementError::AllFenced));
}

#[test]
fn a_fenced_broker_follows_only_when_it_must() {
    for seed in 0..50 {
        let brokers = [broker(0, None), broker(1, None), fenced(2, None)];
        let placed = place(brokers.clone(), 4, 2, &mut Random::new(seed)).unwrap();
        assert!(placed.iter().flatten().all(|node| node.0 != 2), "seed {seed}: {placed:?}");
        let placed = place(brokers, 4, 3, &mut Random::new(seed)).unwrap();
        assert!(placed.iter().all(|replicas| replicas[2].0 == 2), "seed {seed}: {placed:?}");
    }
}

proptest! {
    #[test]
    fn replicas_are_distinct_balanced_and_spread_over_racks(
        racks in prop::collection::vec(1usize..4, 1..5),
        factor in 1i16..5,
        partitions in 1usize..40,
        seed: u128,
    ) {
        let mut brokers = Vec::new();
        for (rack, size) in racks.iter().enumerate() {
            for _ in 0..*size {
                brokers.push(broker(brokers.len() as i32, Some(&format!("r{rack}"))));
            }
        }
        prop_assume!(factor as usize <= brokers.len());
        let placed = place(brokers.clone(), partitions, factor, &mut Random::new(seed)).unwrap();
        prop_assert_eq!(placed.len(), partitions);
        let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
        for replicas in &placed {
            let nodes: BTreeSet<_> = replicas.iter().collect();
            prop_assert_eq!(nodes.len(), factor as usize, "distinct: {:?}", replicas);
            let used: BTreeSet<_> =
                replicas.iter().map(|node| &brokers[node.0 as usize].rack).collect();
            prop_assert_eq!(used.len(), racks.len().min(factor as usize), "racks: {:?}", replicas);
            *leads.entry(replicas[0]).or_default() += 1;
        }
        // With racks of equal size, no broker leads twice before every broker has led once.
        if racks.iter().all(|size| *size == racks[0]) {
            let rounds = partitions.div_ceil(brokers.len());
            let most = leads.values().copied().max().unwrap_or(0);
            prop_assert!(most <= rounds, "{:?}", leads);
            if partitions >= brokers.len() {
                prop_assert_eq!(leads.len(), brokers.len(), "{:?}", placed);
            }
        }
    }
}

#[test]
fn a_new_partition_has_a_live_majority_and_prefers_live_racks() {
    for (racks, live, factor, live_min) in
        [(5, 3, 3, 3), (5, 4, 2, 2), (5, 2, 3, 2), (5, 3, 4, 3), (3, 2, 3, 2), (5, 1, 3, 1)]
    {
        let broker = |id: i32| UsableBroker {
            id: NodeId(id),
            rack: Some((id % racks).to_string()),
            fenced: id >= live,
        };
        for replicas in place((0..5).map(broker), 30, factor, &mut Random::new(7)).unwrap() {
            let running = replicas.iter().filter(|node| node.0 < live).count();
            assert_eq!(running, live_min, "{replicas:?} with {live} live brokers in {racks} racks");
        }
    }
}

#[test]
fn a_series_of_topics_leaves_the_balancer_nothing_to_move() {
    for (brokers, racks, factor) in
        [(3, 1, 1), (3, 1, 3), (4, 1, 3), (5, 1, 3), (6, 3, 3), (7, 1, 3)]
    {
        let mut cluster = crate::testing::Cluster::new(0);
        (0..brokers).for_each(|id| cluster.add_broker(id, Some(&format!("r{}", id % racks))));
        let mut total = ReplicaCounts::new();
        for (index, partitions) in
            [1, 1, 1, 4, 1, 2, 10, 1, 3, 1, 6].repeat(3).into_iter().enumerate()
        {
            let name = format!("t{index}");
            let topic = crate::NewTopic {
                name: name.clone(),
                partitions,
                replication_factor: factor,
                assignments: Vec::new(),
                configs: Vec::new(),
            };
            cluster.run(crate::CreateTopics { topics: vec![topic], ..Default::default() });
            let mut own = ReplicaCounts::new();
            for state in &cluster.image.topic(&name).unwrap().partitions {
                count_partition(&mut own, &state.replicas);
                count_partition(&mut total, &state.replicas);
            }
            for counts in [&own, &total] {
                let all = Vec::from_iter(
                    (0..brokers).map(|id| counts.get(&NodeId(id)).copied().unwrap_or_default()),
                );
                let is_even = |a: &ReplicaCount| {
                    all.iter().all(|b| a.replicas <= b.replicas + 1 && a.leaders <= b.leaders + 1)
                };
                assert!(
                    all.iter().all(is_even),
                    "{name} on {brokers} brokers, factor {factor}: {all:?}"
                );
            }
        }
    }
}

#[test]
fn topics_with_different_factors_keep_the_totals_even() {
    for seed in 0..50 {
        let (mut random, mut total) = (Random::new(seed), ReplicaCounts::new());
        for factor in [3, 2, 1] {
            let (brokers, earlier) = ([1, 2, 3].map(|id| broker(id, None)), ReplicaCounts::new());
            let placed =
                super::place(brokers, (2, factor), (&earlier, &total), &mut random).unwrap();
            placed.iter().for_each(|replicas| count_partition(&mut total, replicas));
        }
        let even = ReplicaCount { replicas: 4, leaders: 2 };
        assert!(total.values().all(|count| *count == even), "seed {seed}: {total:?}");
    }
}
