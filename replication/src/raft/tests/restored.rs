//! Tests a partition that is restored from tiered storage and then grows into a group.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::leader_epoch::EpochEntry;

use super::cluster::{Cluster, replica, simulate};
use crate::partition::RemoteState;

#[test]
fn new_replicas_start_after_the_uploaded_records_with_the_remote_state() {
    simulate(async {
        let mut cluster = Cluster::new(71, 3);
        cluster.start_unreplicated(0).await;
        let upload_state = Bytes::from_static(b"a list");
        let remote =
            RemoteState { generation: 7, start: Offset(10), uploaded: Offset(1_000), upload_state };
        let epochs = [EpochEntry { epoch: LeaderEpoch(0), start: Offset(10) }];
        cluster
            .unreplicated(0)
            .restore_from_remote(remote.clone(), &epochs, cluster.now())
            .unwrap();
        cluster.adopt(0).await;
        for node in 1..3 {
            cluster.start(node).await.unwrap();
        }
        assert_eq!(cluster.leader().await, 0);
        assert_eq!(cluster.produce(0, "one").await, Offset(1_000));
        let group = cluster.group(0).clone();
        for node in [2, 3] {
            group.add_learner(replica(node)).await.unwrap();
        }
        group.change_voters(BTreeSet::from([1, 2, 3].map(replica))).await.unwrap();
        cluster.produce(0, "two").await;
        cluster.converge().await;
        for node in 0..3 {
            let partition = cluster.partition(node);
            assert_eq!(partition.remote_state().as_ref(), Some(&remote), "node {node}");
            let marks = partition.watermarks();
            assert_eq!((marks.log_start, marks.local_start), (Offset(10), Offset(1_000)));
            let first = partition.inspect(|log, _| log.epochs().entries()[0]).unwrap();
            assert_eq!(first, epochs[0], "node {node} has the epochs of remote-only records");
            assert!(partition.leader_epoch() > LeaderEpoch(0), "node {node}");
        }
        cluster.crash(0);
        let next = cluster.leader().await;
        cluster.produce(next, "three").await;
    });
}
