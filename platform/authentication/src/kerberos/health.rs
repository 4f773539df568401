//! Decides from the outcomes of logins whether Kerberos is reported as failing.
//!
//! The broker never contacts the KDC, so only a client's ticket can show that a key is wrong. Anyone can
//! send a ticket that no key decrypts.
//! Invariants: an accepted ticket ends the report, and so does [`REPORTED_FOR`] without another failure.

use std::time::Duration;

use ottla_protocol::model::MonoTime;

/// After an accepted ticket, a ticket that no key decrypts counts as its client's fault for this long.
const KEYS_PROVEN_FOR: Duration = Duration::from_secs(60);
const REPORTED_FOR: Duration = Duration::from_secs(300);

/// What the logins since the keytab's last change have shown.
#[derive(Debug, Default)]
pub(super) struct LoginHealth {
    accepted_at: Option<MonoTime>,
    failure: Option<(MonoTime, String)>,
}

impl LoginHealth {
    pub(super) fn record_accepted(&mut self, now: MonoTime) {
        *self = Self { accepted_at: Some(now), failure: None };
    }

    pub(super) fn record_wrong_key(&mut self, cause: String, now: MonoTime) {
        if self.accepted_at.is_none_or(|at| now.since(at) >= KEYS_PROVEN_FOR) {
            self.record_own_fault(cause, now);
        }
    }

    /// For a failure that no client can cause.
    pub(super) fn record_own_fault(&mut self, cause: String, now: MonoTime) {
        self.failure = Some((now, cause));
    }

    pub(super) fn failure(&self, now: MonoTime) -> Option<&str> {
        let (at, cause) = self.failure.as_ref()?;
        (now.since(*at) < REPORTED_FOR).then_some(cause.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_wrong_key_is_reported_until_a_login_succeeds_or_five_minutes_pass() {
        let mut health = LoginHealth::default();
        health.record_wrong_key("key".to_owned(), at(0));
        assert_eq!([299, 300].map(|now| health.failure(at(now))), [Some("key"), None]);
        health.record_wrong_key("key".to_owned(), at(400));
        assert_eq!(health.failure(at(400)), Some("key"));
        health.record_accepted(at(401));
        assert_eq!(health.failure(at(401)), None);
    }

    #[test]
    fn bad_tickets_are_ignored_while_other_clients_log_in() {
        let mut health = LoginHealth::default();
        health.record_accepted(at(0));
        health.record_wrong_key("key".to_owned(), at(59));
        assert_eq!([59, 61].map(|now| health.failure(at(now))), [None, None]);
        health.record_wrong_key("key".to_owned(), at(62));
        assert_eq!(health.failure(at(62)), Some("key"));
    }

    #[test]
    fn the_brokers_own_fault_is_reported_right_after_a_login() {
        let mut health = LoginHealth::default();
        health.record_accepted(at(0));
        health.record_own_fault("cache".to_owned(), at(1));
        assert_eq!(health.failure(at(1)), Some("cache"));
    }
}
