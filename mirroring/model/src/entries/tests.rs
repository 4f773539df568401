//! Ownership, validation and fences of copied entries.

use ottla_controller::{ControllerSettings, Mirror, MirrorPhase, MirrorTopic};
use ottla_protocol::model::{LeaderEpoch, Timestamp, Uuid};
use ottla_security::quota::EntityName;

use super::*;

fn image(state: MirrorState, records: &[MetadataRecord]) -> MetadataImage {
    let definition = Some(Mirror {
        source_cluster: "source".to_owned(),
        state,
        topics: Vec::new(),
        exclude_topics: Vec::new(),
        groups: Vec::new(),
        exclude_groups: Vec::new(),
        bytes_per_second: None,
        replication_factor: None,
        copies_acls: true,
        copies_quotas: true,
    });
    let mut image = MetadataImage::default();
    let record = MirrorRecord::Definition { name: "m".to_owned(), definition };
    image.apply_all(&[MetadataRecord::Mirror(record)]).unwrap();
    image.apply_all(records).unwrap();
    image
}

/// Also checks that a finished copy writes nothing when it is repeated.
fn copy(image: &mut MetadataImage, source: SourceEntries) -> Option<Findings> {
    let settings = ControllerSettings::from_static(BTreeMap::new()).unwrap();
    let context = &mut DecideContext::new(&settings, 1);
    let command = CopyEntries { mirror: "m".to_owned(), source: Arc::new(source) };
    let decision = command.clone().decide(image, context);
    image.apply_all(&decision.records).unwrap();
    assert_eq!(command.decide(image, context).records.is_empty(), decision.reply.is_some());
    decision.reply
}

fn acls(topics: &[&str]) -> SourceEntries {
    SourceEntries::Acls(topics.iter().copied().map(fence).collect())
}

fn acl_names(image: &MetadataImage) -> String {
    name_some(image.security().acls().iter().map(|acl| &acl.name))
}

#[test]
fn only_copied_acls_are_deleted() {
    let mut image = image(MirrorState::Active, &[MetadataRecord::Acl(fence("a"))]);
    assert_eq!(copy(&mut image, acls(&["a", "b", ""])).unwrap().problems.len(), 1);
    assert_eq!(acl_names(&image), "a, b");
    copy(&mut image, acls(&[]));
    assert_eq!(acl_names(&image), "a");
    assert!(image.mirrors().entries_of("m").is_empty());
}

#[test]
fn nothing_is_copied_after_a_cutover_or_a_deletion() {
    for mut image in [image(MirrorState::CutOver, &[]), MetadataImage::default()] {
        copy(&mut image, acls(&["a"]));
        assert_eq!(acl_names(&image), "");
    }
}

#[test]
fn the_fence_of_a_detached_topic_is_not_copied() {
    let id = Uuid::from_u128(42);
    let state = MirrorTopic {
        mirror: "earlier".to_owned(),
        source_id: id,
        phase: MirrorPhase::Detached,
        generation: 1,
        first_epoch: LeaderEpoch(100),
        complete_at: Timestamp(0),
        is_fenced: true,
        was_reversed: false,
        cutover_id: None,
        partitions: Vec::new(),
    };
    let records = [
        MetadataRecord::Topic { name: "a".into(), id },
        MetadataRecord::Mirror(MirrorRecord::Topic { id, state }),
    ];
    let mut image = image(MirrorState::Active, &records);
    copy(&mut image, acls(&["a", "b"]));
    assert_eq!(acl_names(&image), "b");
}

#[test]
fn a_copy_in_several_commands_denies_before_it_allows() {
    let mut image = image(MirrorState::Active, &[]);
    let allow = |index: usize| Acl { permission: Permission::Allow, ..fence(&index.to_string()) };
    let source = (0..RECORDS_MAX).map(allow).chain([fence("z")]).collect();
    assert_eq!(copy(&mut image, SourceEntries::Acls(source)), None);
    assert!(image.security().acls().contains(&fence("z")));
}

#[test]
fn a_local_quota_stays_and_a_copied_one_follows() {
    let (local, copied) = ("consumer_byte_rate", "producer_byte_rate");
    let entity = QuotaEntity { user: Some(EntityName::from_wire(None)), ..QuotaEntity::default() };
    let quotas = |values: &[(&str, f64)]| {
        let values = values.iter().map(|(key, value)| ((*key).to_owned(), QuotaValue(*value)));
        Quotas::from([(entity.clone(), values.collect())])
    };
    let value = Some(QuotaValue(1.0));
    let record = MetadataRecord::ClientQuota { entity: entity.clone(), key: local.into(), value };
    let mut image = image(MirrorState::Active, &[record]);
    for value in [2.0, 3.0] {
        let source = quotas(&[(local, value), (copied, value), ("vendor_rate", value)]);
        assert_eq!(copy(&mut image, SourceEntries::Quotas(source)).unwrap().notes.len(), 2);
        assert_eq!(**image.security().quotas(), quotas(&[(local, 1.0), (copied, value)]));
    }
    copy(&mut image, SourceEntries::Quotas(Quotas::new()));
    assert_eq!(**image.security().quotas(), quotas(&[(local, 1.0)]));
}

#[test]
fn an_unknown_group_config_does_not_hold_up_the_others() {
    let (key, resource) =
        ("share.auto.offset.reset", ConfigResource::new(ResourceType::Group, "g"));
    let configs = |group: &str, keys: &[&str]| {
        let values = keys.iter().map(|key| ((*key).to_owned(), "earliest".to_owned()));
        SourceEntries::GroupConfigs([(group.to_owned(), values.collect())].into())
    };
    let mut image = image(MirrorState::Active, &[]);
    assert_eq!(copy(&mut image, configs("g", &["a.vendor.key", key])).unwrap().notes.len(), 1);
    copy(&mut image, configs("other", &[]));
    assert_eq!(image.config(&resource, key), Some("earliest"));
    copy(&mut image, configs("g", &[]));
    assert_eq!(image.config(&resource, key), None);
}
