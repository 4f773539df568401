//! Tracks broker heartbeats and sessions on the active controller (Kafka's `BrokerHeartbeatManager`).
//!
//! [`BrokerSessions`] stores the time of each broker's last [`Heartbeat`]. This module uses no clock and no
//! log: it returns state changes as ordinary commands.
//! Invariant: a controller that is new, or was paused, gives every broker a full session timeout before
//! fencing it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId, Offset};

use super::brokers::{BrokerState, ChangeBrokerState, registered};
use super::error::ControllerError;
use super::image::MetadataImage;

/// Sessions are checked several times a second, so a longer gap is a pause of the controller.
const CHECK_GAP_MAX: Duration = Duration::from_secs(3);

/// Last heartbeats by broker.
#[derive(Debug)]
pub struct BrokerSessions {
    /// `broker.session.timeout.ms`
    timeout: Duration,
    last_heartbeats: BTreeMap<NodeId, (i64, MonoTime)>,
    last_check: MonoTime,
    /// When the controller's last pause ended.
    resumed: MonoTime,
}

impl BrokerSessions {
    /// Starts all sessions, for a controller that takes over at `now`.
    #[must_use]
    pub fn new(timeout: Duration, image: &MetadataImage, now: MonoTime) -> Self {
        let last_heartbeats = image
            .brokers()
            .map(|broker| (broker.registration.id, (broker.registration.epoch, now)))
            .collect();
        Self { timeout, last_heartbeats, last_check: now, resumed: MonoTime::default() }
    }

    /// To be called before each [`Self::expired`]. A controller that did not run has not read the heartbeats
    /// that were sent meanwhile.
    pub fn on_check(&mut self, now: MonoTime) {
        if now.since(std::mem::replace(&mut self.last_check, now)) > CHECK_GAP_MAX {
            self.resumed = now;
        }
    }

    /// Records a heartbeat from a broker in this epoch.
    pub fn record_heartbeat(&mut self, broker: NodeId, epoch: i64, now: MonoTime) {
        self.last_heartbeats.insert(broker, (epoch, now));
    }

    /// The time since the broker's last heartbeat; `None` if there was none.
    #[must_use]
    pub fn since_heartbeat(&self, broker: NodeId, now: MonoTime) -> Option<Duration> {
        self.last_heartbeats.get(&broker).map(|(_, at)| now.since(*at))
    }

    /// The commands that fence the unfenced brokers whose session has expired at `now`.
    #[must_use]
    pub fn expired(&self, image: &MetadataImage, now: MonoTime) -> Vec<ChangeBrokerState> {
        image
            .brokers()
            .filter(|broker| !broker.fenced)
            .filter(|broker| {
                let id = broker.registration.id;
                self.since_heartbeat(id, now)
                    .is_none_or(|silence| silence.min(now.since(self.resumed)) > self.timeout)
            })
            .map(|broker| ChangeBrokerState {
                id: broker.registration.id,
                epoch: broker.registration.epoch,
                state: BrokerState::Fenced,
            })
            .collect()
    }
}

/// A broker's periodic status report (BrokerHeartbeat).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub id: NodeId,
    pub epoch: i64,
    /// The offset up to which the broker has applied the metadata log.
    pub applied: Offset,
    pub intent: Intent,
}

/// Whether a broker keeps running or shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Stay,
    /// Controlled shutdown: the broker transfers its leaderships and then stops.
    Leave,
    /// The broker no longer leads any partition.
    Stop,
}

impl Heartbeat {
    /// The resulting state change, if any (Kafka's `calculateNextBrokerState`). A broker is unfenced once it
    /// has applied its own registration, gets no new leaderships in controlled shutdown, and is fenced when
    /// it stops. Only a new registration undoes a controlled shutdown.
    ///
    /// # Errors
    /// The broker is not registered, or has restarted since.
    pub fn decide(
        &self,
        image: &MetadataImage,
    ) -> Result<Option<ChangeBrokerState>, ControllerError> {
        let broker = registered(image, self.id)?;
        let expected = broker.registration.epoch;
        if expected != self.epoch {
            return Err(ControllerError::StaleBrokerEpoch { expected, found: self.epoch });
        }
        // The epoch is the offset of the registration.
        let caught_up = self.applied > Offset(expected);
        let state = match (self.intent, broker.fenced) {
            (Intent::Stop, false) => BrokerState::Fenced,
            (Intent::Leave, false) if broker.is_active() => BrokerState::ControlledShutdown,
            // A regular heartbeat can arrive after the last one.
            (Intent::Stay, true) if caught_up && !broker.in_controlled_shutdown => {
                BrokerState::Active
            }
            _ => return Ok(None),
        };
        Ok(Some(ChangeBrokerState { id: self.id, epoch: self.epoch, state }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn a_broker_is_unfenced_from_applying_its_registration_until_it_stops() {
        let mut cluster = Cluster::new(1);
        let id = NodeId(0);
        let epoch = cluster.image.broker(id).unwrap().registration.epoch;
        let beat =
            |behind: i64, intent| Heartbeat { id, epoch, applied: Offset(epoch + behind), intent };
        let change = |state| Ok(Some(ChangeBrokerState { id, epoch, state }));
        assert_eq!(beat(9, Intent::Stay).decide(&cluster.image), Ok(None), "it is active");
        let leave = beat(9, Intent::Leave).decide(&cluster.image);
        assert_eq!(leave, change(BrokerState::ControlledShutdown));
        cluster.run(leave.unwrap().unwrap()).unwrap();
        for intent in [Intent::Leave, Intent::Stay] {
            assert_eq!(beat(9, intent).decide(&cluster.image), Ok(None), "it leaves");
        }
        let stop = beat(9, Intent::Stop).decide(&cluster.image);
        assert_eq!(stop, change(BrokerState::Fenced));
        cluster.run(stop.unwrap().unwrap()).unwrap();
        for intent in [Intent::Leave, Intent::Stop, Intent::Stay] {
            assert_eq!(beat(9, intent).decide(&cluster.image), Ok(None), "it has stopped");
        }
        cluster.add_broker(0, None);
        cluster.set_state(0, BrokerState::Fenced);
        let epoch = cluster.image.broker(id).unwrap().registration.epoch;
        let beat =
            |behind: i64, intent| Heartbeat { id, epoch, applied: Offset(epoch + behind), intent };
        let change = |state| Ok(Some(ChangeBrokerState { id, epoch, state }));
        assert_eq!(
            beat(0, Intent::Stay).decide(&cluster.image),
            Ok(None),
            "the broker has not replayed its own registration"
        );
        assert_eq!(beat(1, Intent::Stay).decide(&cluster.image), change(BrokerState::Active));
    }

    #[test]
    fn a_heartbeat_with_a_stale_epoch_is_rejected() {
        let cluster = Cluster::new(1);
        let expected = cluster.image.broker(NodeId(0)).unwrap().registration.epoch;
        let beat = |id, epoch| Heartbeat { id, epoch, applied: Offset(99), intent: Intent::Stay };
        assert_eq!(
            beat(NodeId(0), expected - 1).decide(&cluster.image),
            Err(ControllerError::StaleBrokerEpoch { expected, found: expected - 1 })
        );
        assert_eq!(
            beat(NodeId(5), 0).decide(&cluster.image),
            Err(ControllerError::BrokerIdNotRegistered(NodeId(5)))
        );
    }

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_pause_of_the_controller_is_not_its_brokers_silence() {
        let cluster = Cluster::new(2);
        let mut sessions = BrokerSessions::new(Duration::from_secs(9), &cluster.image, at(100));
        let first_fencing = (112..130).find(|second| {
            sessions.on_check(at(*second));
            !sessions.expired(&cluster.image, at(*second)).is_empty()
        });
        assert_eq!(first_fencing, Some(122));
    }

    #[test]
    fn a_silent_broker_is_fenced_once_its_session_is_over() {
        let mut cluster = Cluster::new(2);
        let mut sessions = BrokerSessions::new(Duration::from_secs(9), &cluster.image, at(100));
        assert_eq!(sessions.expired(&cluster.image, at(109)), []);
        let epoch = cluster.image.broker(NodeId(1)).unwrap().registration.epoch;
        sessions.record_heartbeat(NodeId(1), epoch, at(105));
        let expired = sessions.expired(&cluster.image, at(110));
        assert_eq!(expired.iter().map(|broker| broker.id).collect::<Vec<_>>(), [NodeId(0)]);
        for change in expired {
            cluster.run(change).unwrap();
        }
        assert_eq!(sessions.expired(&cluster.image, at(111)), [], "once");
        assert_eq!(sessions.expired(&cluster.image, at(115)).len(), 1);
        assert_eq!(sessions.since_heartbeat(NodeId(7), at(0)), None);
    }
}
