//! Tests of purging deleted topics.

use std::sync::Arc;

use bytes::Bytes;
use ottla_object_store::ObjectStore;
use ottla_object_store::memory::MemoryStore;
use ottla_platform::clock::{Clock, ManualClock};
use ottla_protocol::model::{PartitionId, Uuid};
use ottla_tiering_model::segment_list::IndexSizes;
use ottla_tiering_model::{ListId, ObjectKind, Segment, SegmentList, names};

use crate::purge::{TopicToPurge, purge};

#[tokio::test]
async fn a_purge_deletes_only_the_topics_objects() {
    let clock = Arc::new(ManualClock::default());
    let store = MemoryStore::new(clock as Clock, 1);
    let (id, partition) = (Uuid::from_u128(5), PartitionId(0));
    let store = &store;
    let put = async |name: String| store.put_small(&name, Bytes::from_static(b"x")).await;
    let dir = names::segments_dir("orders", id, partition);
    for kind in ObjectKind::ALL {
        put(names::segment(&dir, 0.into(), Uuid::nil(), kind)).await.unwrap();
    }
    // A segment taken over from a cluster in which the topic had another id.
    let old_dir = names::segments_dir("orders", Uuid::from_u128(4), partition);
    let foreign = Segment {
        id: Uuid::from_u128(9),
        dir: old_dir.clone().into(),
        base: 0.into(),
        from: 0.into(),
        to: 10.into(),
        bytes: 1,
        max_timestamp: 0.into(),
        first_epoch: 0.into(),
        last_epoch: 0.into(),
        indexes: IndexSizes::default(),
        transformed: false,
    };
    put(foreign.name(ObjectKind::Log)).await.unwrap();
    let mut list = SegmentList::default();
    list.push(foreign, Uuid::nil()).unwrap();
    let name = names::list(id, partition, ListId { generation: 3, id: Uuid::nil() });
    store.put_small(&name, list.encode()).await.unwrap();

    let others = [
        names::segment(&old_dir, 10.into(), Uuid::nil(), ObjectKind::Log),
        "orders-new-AAAAAAAAAAAAAAAAAAAABQ/0/x".to_owned(),
        "ottla/cluster/x".to_owned(),
    ];
    for name in &others {
        put(name.clone()).await.unwrap();
    }
    let deleted = TopicToPurge { id, name: "orders".into() };
    assert!(purge(store, &deleted).await.unwrap() >= 5);
    let mut expected = others.to_vec();
    expected.sort();
    assert_eq!(store.names(), expected);
    assert_eq!(purge(store, &deleted).await.unwrap(), 0);
}
