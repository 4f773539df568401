//! An operator's mistakes with the coordinators' topics and the brokers' configs. Each must be refused or
//! harmless, also after a restart, so the other checks excuse nothing.

use std::io::{self, ErrorKind};

use super::world::World;
use super::{admin, topics};

const PARTITIONS_MAX: usize = 6;
const CONFIGS: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact,delete"),
    ("retention.ms", "1"),
    ("retention.bytes", "1"),
    ("max.message.bytes", "10"),
];
const BROKER_CONFIGS: [(&str, &str); 6] = [
    ("max.connections", "0"),
    ("max.connection.creation.rate", "0"),
    ("log.cleaner.io.max.bytes.per.second", "-1"),
    ("ssl.client.auth", "required"),
    ("ssl.enabled.protocols", "TLSv9"),
    ("sasl.enabled.mechanisms", "PLAINN"),
];

pub(super) async fn make(world: &World) -> io::Result<()> {
    if world.one_in(4) {
        let config = world.pick(&BROKER_CONFIGS).ok_or(ErrorKind::NotFound)?;
        return admin::set_configs(world, None, &[config]).await;
    }
    let mut all = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?.partitions;
    all.retain(|view| view.topic.starts_with("__"));
    let Some(view) = world.pick_partition(&all) else { return Ok(()) };
    let count = all.iter().filter(|other| other.topic == view.topic).count();
    if count < PARTITIONS_MAX && world.one_in(2) {
        return topics::add_partition(world, &view, count).await.map(drop);
    }
    let config = world.pick(&CONFIGS).ok_or(ErrorKind::NotFound)?;
    admin::set_configs(world, Some(&view.topic), &[config]).await
}
