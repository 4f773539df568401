//! Example and property tests of the assignors.

use proptest::prelude::*;

use super::*;

fn topic(id: u128) -> Uuid {
    Uuid::from_u128(id)
}

fn member(id: &str, topics: &[u128], previous: &[(u128, i32)]) -> Subscriber {
    let to_partition = |(id, partition): &(u128, i32)| TopicIdPartition {
        topic: topic(*id),
        partition: *partition,
    };
    Subscriber {
        id: id.into(),
        instance_id: None,
        topics: Arc::new(topics.iter().copied().map(topic).collect()),
        previous: previous.iter().map(to_partition).collect(),
    }
}

fn counts(topics: &[(u128, i32)]) -> PartitionCounts {
    topics.iter().map(|(id, count)| (topic(*id), *count)).collect()
}

fn as_pairs(assigned: &[Partitions]) -> Vec<Vec<(u128, i32)>> {
    let one = |id: &TopicIdPartition| (id.topic.as_u128(), id.partition);
    assigned.iter().map(|partitions| partitions.iter().map(one).collect()).collect()
}

#[test]
fn range_splits_each_topic_alike() {
    let members = [member("b", &[1, 2], &[]), member("a", &[1, 2], &[])];
    let assigned = Assignor::Range.assign(&members, &counts(&[(1, 3), (2, 3)]));
    assert_eq!(as_pairs(&assigned), [vec![(1, 2), (2, 2)], vec![(1, 0), (1, 1), (2, 0), (2, 1)]]);
    // Static members sort by instance id, before all other members.
    let static_member = Subscriber { instance_id: Some("z".into()), ..member("z", &[1], &[]) };
    let assigned =
        Assignor::Range.assign(&[member("a", &[1, 2], &[]), static_member], &counts(&[(1, 1)]));
    assert_eq!(as_pairs(&assigned), [vec![], vec![(1, 0)]]);
}

#[test]
fn uniform_moves_no_more_than_it_must() {
    let all: Vec<(u128, i32)> = (0..6).map(|partition| (1, partition)).collect();
    let members = [member("a", &[1], &all), member("b", &[1], &[])];
    let assigned = Assignor::Uniform.assign(&members, &counts(&[(1, 6)]));
    // As Kafka does.
    assert_eq!(as_pairs(&assigned), [vec![(1, 0), (1, 1), (1, 2)], vec![(1, 3), (1, 4), (1, 5)]]);
    let both = [member("a", &[1, 2], &all[..3]), member("b", &[1], &all[3..])];
    let assigned = Assignor::Uniform.assign(&both, &counts(&[(1, 6), (2, 2)]));
    let expected = [vec![(1, 0), (1, 1), (2, 0), (2, 1)], vec![(1, 2), (1, 3), (1, 4), (1, 5)]];
    assert_eq!(as_pairs(&assigned), expected);
    let none = Assignor::Uniform.assign(&[member("a", &[], &all)], &PartitionCounts::new());
    assert_eq!(as_pairs(&none), [vec![]]);
}

/// Generates members with subsets of four topics, and their previous assignments.
fn groups() -> impl Strategy<Value = (Vec<Subscriber>, PartitionCounts)> {
    let subscriptions = proptest::collection::vec(0..16_u8, 1..12);
    (subscriptions, proptest::collection::vec(0..12_i32, 4), any::<u64>()).prop_map(
        |(subscriptions, sizes, mut random)| {
            let mut members: Vec<Subscriber> = subscriptions
                .iter()
                .enumerate()
                .map(|(at, bits)| {
                    let topics =
                        (0..4).filter(|topic| bits & (1 << topic) != 0).collect::<Vec<u128>>();
                    member(&format!("{at:02}"), &topics, &[])
                })
                .collect();
            // Some partitions had owners, some of whom have other subscriptions now.
            for topic in 0..4_u128 {
                for partition in 0..14 {
                    random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
                    let at = (random >> 33) as usize % (members.len() + 1);
                    if let Some(member) = members.get_mut(at) {
                        let topic = Uuid::from_u128(topic);
                        member.previous.insert(TopicIdPartition { topic, partition });
                    }
                }
            }
            let counts = (0..).zip(&sizes).map(|(id, count)| (topic(id), *count)).collect();
            (members, counts)
        },
    )
}

proptest! {
    #[test]
    fn every_partition_goes_to_one_subscriber((members, counts) in groups()) {
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let assigned = assignor.assign(&members, &counts);
            let mut all = Partitions::new();
            for (member, partitions) in members.iter().zip(&assigned) {
                for id in partitions {
                    prop_assert!(member.topics.contains(&id.topic), "{assignor:?}");
                    prop_assert!(all.insert(*id), "{assignor:?} assigns {id:?} twice");
                }
            }
            let wanted: i32 = counts
                .iter()
                .filter(|(topic, _)| members.iter().any(|member| member.topics.contains(*topic)))
                .map(|(_, count)| count)
                .sum();
            prop_assert_eq!(all.len(), wanted as usize, "{:?}", assignor);
        }
    }

    #[test]
    fn uniform_is_balanced_and_stable((members, counts) in groups()) {
        let assigned = Assignor::Uniform.assign(&members, &counts);
        for (one, of_one) in members.iter().zip(&assigned) {
            for (other, of_other) in members.iter().zip(&assigned) {
                if one.topics == other.topics {
                    prop_assert!(of_one.len().abs_diff(of_other.len()) <= 1);
                }
            }
        }
        let settled: Vec<Subscriber> = members
            .into_iter()
            .zip(assigned.clone())
            .map(|(member, previous)| Subscriber { previous, ..member })
            .collect();
        prop_assert_eq!(Assignor::Uniform.assign(&settled, &counts), assigned);
    }
}
