//! The trait through which the cluster layer notifies the coordinators.
//!
//! Coordinators are a higher layer, and keep their state in partitions that this layer opens and removes.
//! Each coordinator decides itself how to react.

use std::fmt;

use ottla_coordinator::group::DeletedTopic;
use ottla_coordinator::metadata::MetadataImage;
use ottla_protocol::model::Now;

/// A coordinator over the partitions of an internal topic.
pub trait Coordinator: Send + Sync + fmt::Debug {
    /// Called for a new metadata image, before the local topics are updated to match it.
    fn image_changed(&self, image: &MetadataImage, now: Now);
    /// Called once a topic's partitions are served. Other brokers may have led them until then.
    fn topic_changed(&self, topic: &str);
    /// Called when a topic was deleted.
    fn topic_deleted(&self, topic: &DeletedTopic, now: Now);
    /// Log directories failed, and the partitions in them are offline.
    fn directories_failed(&self);
}
