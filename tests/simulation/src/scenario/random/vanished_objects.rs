//! Deletes uploaded segments, as a bucket's lifecycle rule would, and puts them back.
//!
//! The probe that `truth` compares with health reads at those segments too.

use std::io;

use bytes::Bytes;
use ottla_object_store::ObjectStore as _;
use ottla_tiering_model::names::{ObjectKind, SegmentName};

use super::topics::Partition;
use super::world::World;

pub(super) struct VanishedObject {
    name: String,
    segment: SegmentName,
    bytes: Bytes,
}

fn is_of(segment: &SegmentName, partition: &Partition) -> bool {
    segment.topic_id == partition.topic_id && segment.partition.0 == partition.index
}

pub(super) async fn inject(world: &World) -> Option<()> {
    let (store, partitions) = (world.bucket.contents(), world.partitions());
    let mut names = store.names();
    names.retain(|name| {
        let segment = SegmentName::parse(name).filter(|one| one.kind == ObjectKind::Log);
        segment.is_some_and(|segment| partitions.iter().any(|one| is_of(&segment, one)))
    });
    let name = world.pick(&names)?;
    let (segment, bytes) = (SegmentName::parse(&name)?, store.peek(&name)?);
    world.note(format!("fault: {name} vanishes"));
    store.delete(&name).await.ok()?;
    world.vanished_objects.borrow_mut().push(VanishedObject { name, segment, bytes });
    Some(())
}

/// The first offset of each vanished segment of the partition.
pub(super) fn offsets(world: &World, partition: &Partition) -> Vec<i64> {
    let all = world.vanished_objects.borrow();
    all.iter()
        .filter(|one| is_of(&one.segment, partition))
        .map(|one| one.segment.base.get())
        .collect()
}

/// Puts back the objects of one topic, or of all.
pub(super) async fn put_back(world: &World, topic: Option<&str>) -> io::Result<()> {
    let is_wanted = |one: &mut VanishedObject| topic.is_none_or(|name| one.segment.topic == name);
    let wanted: Vec<_> = world.vanished_objects.borrow_mut().extract_if(.., is_wanted).collect();
    for VanishedObject { name, bytes, .. } in wanted {
        world.note(format!("put {name} back"));
        world.bucket.contents().put_small(&name, bytes).await.map_err(io::Error::other)?;
    }
    Ok(())
}
