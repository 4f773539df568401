//! A test fixture that runs controller commands and checks every invariant after each.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Uuid};

use super::brokers::{BrokerState, ChangeBrokerState, FormCluster, RegisterBroker};
use super::decide::{Command, DecideContext};
use super::delta::MetadataDelta;
use super::error::ControllerError;
use super::features::ottla_features;
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::release::Release;
use super::settings::ControllerSettings;
use super::upgrade::finalizing_record;
use super::witnesses::DEFAULT_FEATURE;

/// A cluster whose log is a vector.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) image: MetadataImage,
    pub(super) settings: ControllerSettings,
    pub(super) log: Vec<MetadataRecord>,
    /// The changes of the last command.
    pub(super) delta: MetadataDelta,
    seed: u128,
}

impl Cluster {
    /// A formed cluster of active brokers 0.. with these static settings, and otherwise Kafka's defaults.
    pub(super) fn with_settings(brokers: i32, settings: &[(&str, &str)]) -> Self {
        let settings = [("ottla.balance", "off")].iter().chain(settings);
        let values =
            settings.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut cluster = Self {
            image: MetadataImage::default(),
            settings: ControllerSettings::from_static(values).unwrap(),
            log: Vec::new(),
            delta: MetadataDelta::default(),
            seed: 1,
        };
        cluster.run(FormCluster::default());
        for id in 0..brokers {
            cluster.add_broker(id, None);
        }
        cluster
    }

    pub(super) fn new(brokers: i32) -> Self {
        Self::with_settings(brokers, &[])
    }

    /// The cluster as if 0.1.0 had formed it.
    pub(super) fn unfinalized(self) -> Self {
        self.formed_by(Release::V0_1)
    }

    /// The cluster as if `release` had formed it.
    pub(super) fn formed_by(mut self, release: Release) -> Self {
        let current = finalizing_record(Release::CURRENT);
        let at = self.log.iter().position(|record| *record == current).unwrap();
        if release == Release::V0_1 {
            self.log.remove(at);
        } else {
            self.log[at] = finalizing_record(release);
        }
        // The record stays, because the brokers' epochs are offsets in this log.
        for record in &mut self.log {
            if let MetadataRecord::Feature { name, level } = record
                && name == DEFAULT_FEATURE
            {
                *level = 0;
            }
        }
        self.image = MetadataImage::default();
        self.image.apply_all(&self.log).unwrap();
        self
    }

    pub(super) fn add_broker(&mut self, id: i32, rack: Option<&str>) {
        let epoch = self
            .run(RegisterBroker {
                id: NodeId(id),
                incarnation: Uuid::from_u128(1_000 + id as u128),
                rack: rack.map(str::to_owned),
                endpoints: Vec::new(),
                features: ottla_features(),
                directories: vec![Uuid::from_u128(1 << 100 | id as u128)],
            })
            .unwrap();
        self.run(ChangeBrokerState { id: NodeId(id), epoch, state: BrokerState::Active }).unwrap();
    }

    pub(super) fn set_state(&mut self, id: i32, state: BrokerState) {
        let epoch = self.image.broker(NodeId(id)).unwrap().registration.epoch;
        self.run(ChangeBrokerState { id: NodeId(id), epoch, state }).unwrap();
    }

    /// Decides a command, applies its records and checks the invariants.
    pub(super) fn run<C: Command>(&mut self, command: C) -> C::Reply {
        self.seed += 1;
        let mut context = DecideContext::new(&self.settings, self.seed << 64 | self.seed);
        let decision = self.image.decide(command, &mut context);
        for record in &decision.records {
            let bytes = record.encode().unwrap();
            assert_eq!(MetadataRecord::decode(&bytes).as_ref(), Ok(record));
        }
        self.delta = self.image.apply_all(&decision.records).unwrap();
        self.log.extend(decision.records);
        if let Err(broken) = self.image.validate() {
            panic!("{broken}");
        }
        assert_eq!(self.image.unreadable_state(), [""; 0]);
        decision.reply
    }

    /// Checks that replaying the log, or a snapshot, gives the current image.
    pub(super) fn check_replay(&self) {
        let mut replayed = MetadataImage::default();
        replayed.apply_all(&self.log).unwrap();
        assert_eq!(replayed, self.image, "replaying the log gives the image");
        let mut restored = MetadataImage::default();
        restored.apply_all(&self.image.to_records()).unwrap();
        restored.end = self.image.end;
        assert_eq!(restored, self.image, "a snapshot gives the image");
        let mut forgotten = self.image.clone();
        forgotten.apply_all(&self.image.snapshot()).unwrap();
        forgotten.end = self.image.end;
        assert_eq!(forgotten, self.image, "a snapshot on top of the log gives the image");
    }
}

/// The code and message that a client sees.
pub(super) fn code_and_message<T: std::fmt::Debug>(
    result: Result<T, ControllerError>,
) -> (ErrorCode, String) {
    match result {
        Ok(_) => (ErrorCode::None, String::new()),
        Err(error) => (error.code(), error.message().unwrap_or_default()),
    }
}

pub(super) fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}
