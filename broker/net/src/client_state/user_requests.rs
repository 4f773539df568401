//! The limits on requests that the console and the REST API send for their users.
//!
//! A Kafka connection is throttled by not reading it. An HTTP client opens another one, so here the throttle
//! belongs to the user.

use std::collections::BTreeMap;

use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::model::{MonoTime, NodeId};
use parking_lot::Mutex;

const THROTTLED_USERS_MAX: usize = 4_096;
/// A quarter of a peer link's send queue. Raft's heartbeats and small appends share that link.
const FORWARDED_BYTES_MAX: usize = 8 << 20;
/// Smaller requests do not wait behind large ones. The limits on connections bound their number.
const FORWARDED_BYTES_EXEMPT: usize = 2 << 10;

#[derive(Debug, Default)]
pub struct UserRequestLimits {
    /// When each throttle ends, by client id and user.
    throttles: Mutex<BTreeMap<(&'static str, String), MonoTime>>,
    forwarded: Mutex<BTreeMap<NodeId, Pool>>,
}

impl UserRequestLimits {
    /// `None` if the user is not throttled now.
    pub fn throttled_until(
        &self,
        client_id: &'static str,
        user: &str,
        now: MonoTime,
    ) -> Option<MonoTime> {
        let throttles = self.throttles.lock();
        if throttles.is_empty() {
            return None;
        }
        throttles.get(&(client_id, user.to_owned())).copied().filter(|end| *end > now)
    }

    /// With too many users, the shortest throttle ends early. Its user's next request is throttled again.
    pub fn throttle_until(&self, client_id: &'static str, user: &str, end: MonoTime) {
        let mut throttles = self.throttles.lock();
        let known = throttles.entry((client_id, user.to_owned())).or_insert(end);
        *known = end.max(*known);
        if throttles.len() > THROTTLED_USERS_MAX
            && let Some((first, _)) = throttles.iter().min_by_key(|(_, end)| **end)
        {
            let first = first.clone();
            throttles.remove(&first);
        }
    }

    /// Waits until a request and its response, of `bytes` together, may use the link to this broker.
    pub async fn admit_forwarded(&self, node: NodeId, bytes: usize) -> Option<Reservation> {
        if bytes <= FORWARDED_BYTES_EXEMPT {
            return None;
        }
        let new_pool = || Pool::new(FORWARDED_BYTES_MAX);
        let admitted =
            self.forwarded.lock().entry(node).or_insert_with(new_pool).reserve_strictly(bytes);
        Some(admitted.await)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;

    fn at(seconds: usize) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds as u64))
    }

    #[test]
    fn the_longest_throttles_are_kept() {
        let limits = UserRequestLimits::default();
        for user in 0..=THROTTLED_USERS_MAX {
            limits.throttle_until("c", &user.to_string(), at(10 + user));
        }
        limits.throttle_until("c", "1", at(5));
        let ends = ["0", "1", "other"].map(|user| limits.throttled_until("c", user, at(1)));
        assert_eq!(ends, [None, Some(at(11)), None]);
        assert_eq!(limits.throttled_until("c", "1", at(11)), None);
    }

    #[test]
    fn a_full_link_holds_back_only_large_requests_to_its_broker() {
        let limits = UserRequestLimits::default();
        let admit = |node, bytes| limits.admit_forwarded(NodeId(node), bytes).now_or_never();
        let oversized = admit(1, 2 * FORWARDED_BYTES_MAX).expect("it is alone");
        assert!(admit(1, 1 << 20).is_none());
        assert!(admit(1, 100).is_some() && admit(2, 1 << 20).is_some());
        drop(oversized);
        assert!(admit(1, 1 << 20).is_some());
    }
}
