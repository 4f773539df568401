//! Login sessions of the console: random session ids, the cookie name, and expiry.
//!
//! No password is stored here. A session from single sign-on has a refresh token, which `sso` redeems.
//!
//! Invariants: sessions live in the memory of one broker. A session ends when it is idle, at its maximum age,
//! and when its credentials become invalid. Repeated logins end only that user's own sessions.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_config::Secret;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::host::Caller;

/// A broker's random digits follow.
const COOKIE_PREFIX: &str = "ottla-";
const COOKIE_DIGITS: usize = 8;
/// The idle timeout of a session.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// An open page uses its session all the time, so idleness alone would never end it.
const AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The session limits in total and per user. A team may share an account.
const SESSIONS_MAX: usize = 1000;
const USER_SESSIONS_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct Sessions {
    /// Unique to this broker, because browsers share cookies between all ports of a host.
    cookie_name: String,
    open: Mutex<BTreeMap<String, Session>>,
    next_number: AtomicU64,
    /// The one-time key of the login link in the broker's log.
    key: Mutex<Option<String>>,
}

#[derive(Debug)]
struct Session {
    /// Identifies the session without revealing its secret id.
    number: u64,
    caller: Arc<dyn Caller>,
    user: String,
    created: MonoTime,
    last_used: MonoTime,
    refresh: Option<Refresh>,
}

/// How and when a session gets new credentials.
#[derive(Debug)]
pub(crate) struct Refresh {
    pub(crate) token: SharedRefreshToken,
    pub(crate) due: MonoTime,
}

/// Locked during a refresh.
type SharedRefreshToken = Arc<tokio::sync::Mutex<RefreshToken>>;

#[derive(Debug)]
pub(crate) struct RefreshToken {
    pub(crate) secret: Secret,
    /// The client's address at the sign-in.
    pub(crate) peer: SocketAddr,
    /// The claims of the last ID token, because a refresh need not bring a new one.
    pub(crate) claims: serde_json::Value,
}

impl Session {
    fn is_expired(&self, now: MonoTime) -> bool {
        now.since(self.last_used) >= IDLE_MAX || now.since(self.created) >= AGE_MAX
    }
}

/// The session that has to end before `user` gets another: the longest idle one of that user if the user is
/// at the limit, and of the user with the most sessions if the broker is.
fn to_evict(open: &BTreeMap<String, Session>, user: &str) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for session in open.values() {
        *counts.entry(&session.user).or_default() += 1;
    }
    let loser = if counts.get(user).is_some_and(|count| *count >= USER_SESSIONS_MAX) {
        user
    } else if open.len() >= SESSIONS_MAX {
        counts.into_iter().max_by_key(|(name, count)| (*count, *name == user))?.0
    } else {
        return None;
    };
    let sessions = open.iter().filter(|(_, session)| session.user == loser);
    sessions.min_by_key(|(_, session)| session.last_used).map(|(id, _)| id.clone())
}

/// Generates an unguessable hexadecimal string.
pub(crate) fn random_secret() -> Option<String> {
    let mut bytes = [0; 24];
    SystemRandom::new().fill(&mut bytes).ok()?;
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").ok()?;
    }
    Some(text)
}

impl Sessions {
    pub(crate) fn new() -> Self {
        let id = random_secret().unwrap_or_default();
        let cookie_name = format!("{COOKIE_PREFIX}{}", id.get(..COOKIE_DIGITS).unwrap_or_default());
        let (open, next_number) = Default::default();
        Self { cookie_name, open, next_number, key: Mutex::new(random_secret()) }
    }

    /// The key that the next link carries.
    pub(crate) fn key(&self) -> Option<String> {
        self.key.lock().clone()
    }

    /// Checks a login key. A valid key is replaced, so that it works only once.
    pub(crate) fn redeem(&self, key: &str) -> bool {
        let mut held = self.key.lock();
        let is_valid = held.as_deref().is_some_and(|held| constant_time_eq(held, key));
        if is_valid {
            *held = random_secret();
        }
        is_valid
    }

    /// Starts a session. Returns the cookie's name and value.
    pub(crate) fn begin(
        &self,
        caller: Arc<dyn Caller>,
        refresh: Option<Refresh>,
        now: MonoTime,
    ) -> Option<(String, String)> {
        let id = random_secret()?;
        let mut open = self.open.lock();
        open.retain(|_, session| !session.is_expired(now));
        let user = caller.principal().to_string();
        if let Some(evicted) = to_evict(&open, &user) {
            open.remove(&evicted);
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let session = Session { number, caller, user, created: now, last_used: now, refresh };
        open.insert(id.clone(), session);
        Some((self.cookie_name.clone(), id))
    }

    /// Returns the caller and the session number for a `Cookie` header.
    pub(crate) fn lookup(&self, cookies: &str, now: MonoTime) -> Option<(Arc<dyn Caller>, u64)> {
        let id = self.session_id(cookies)?;
        let mut open = self.open.lock();
        let session = open.get_mut(id)?;
        if session.is_expired(now) || !session.caller.is_authenticated() {
            // Otherwise the next request refreshes the credentials, or ends the session.
            if session.is_expired(now) || session.refresh.is_none() {
                open.remove(id);
            }
            return None;
        }
        session.last_used = now;
        Some((Arc::clone(&session.caller), session.number))
    }

    /// The session's caller and refresh token, if it needs new credentials now.
    pub(crate) fn due_refresh(
        &self,
        cookies: &str,
        now: MonoTime,
    ) -> Option<(Arc<dyn Caller>, SharedRefreshToken)> {
        let open = self.open.lock();
        let session = open.get(self.session_id(cookies)?)?;
        let refresh = session.refresh.as_ref().filter(|_| !session.is_expired(now))?;
        let is_due = now >= refresh.due || !session.caller.is_authenticated();
        is_due.then(|| (Arc::clone(&session.caller), Arc::clone(&refresh.token)))
    }

    /// Replaces the session's credentials, unless it has ended meanwhile.
    pub(crate) fn refreshed(&self, cookies: &str, caller: Arc<dyn Caller>, due: MonoTime) {
        let mut open = self.open.lock();
        if let Some(session) = self.session_id(cookies).and_then(|id| open.get_mut(id))
            && let Some(refresh) = &mut session.refresh
        {
            (session.caller, refresh.due) = (caller, due);
        }
    }

    pub(crate) fn end(&self, cookies: &str) {
        if let Some(id) = self.session_id(cookies) {
            self.open.lock().remove(id);
        }
    }

    /// Whether the browser has a session's cookie, but none that this process has set.
    pub(crate) fn is_elsewhere(&self, cookies: &str) -> bool {
        let mut names = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
        let is_session = |name: &str| {
            name.strip_prefix(COOKIE_PREFIX).is_some_and(|digits| digits.len() == COOKIE_DIGITS)
        };
        self.session_id(cookies).is_none() && names.any(|(name, _)| is_session(name))
    }

    fn session_id<'a>(&self, cookies: &'a str) -> Option<&'a str> {
        let mut pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.cookie_name).map(|(_, id)| id)
    }
}

/// Compares all bytes, so that timing does not reveal the first difference.
pub(crate) fn constant_time_eq(one: &str, other: &str) -> bool {
    let differing = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && differing == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::ConsoleRequest;
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use ottla_security::Principal;
    use std::sync::atomic::AtomicBool;

    #[derive(Debug)]
    struct MockCaller(AtomicBool, String);

    impl Caller for MockCaller {
        fn principal(&self) -> Principal {
            Principal::user(&self.1)
        }

        fn address(&self) -> std::net::IpAddr {
            [127, 0, 0, 1].into()
        }

        fn is_authenticated(&self) -> bool {
            self.0.load(Ordering::Relaxed)
        }

        fn visibility(&self) -> Option<crate::host::Visibility> {
            None
        }

        fn call(&self, _: ConsoleRequest) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(std::future::ready(Err("no broker responds".to_owned())))
        }
    }

    fn at(minutes: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(60 * minutes))
    }

    #[test]
    fn a_session_ends_on_idle_timeout_logout_or_invalid_credentials() {
        let sessions = Sessions::new();
        let ann = Arc::new(MockCaller(AtomicBool::new(true), "ann".to_owned()));
        let begin = || {
            let (name, id) = sessions.begin(ann.clone(), None, at(0)).unwrap();
            format!("other=1; {name}={id}")
        };
        let (cookies, other) = (begin(), begin());
        let number = |cookies: &str| sessions.lookup(cookies, at(0)).unwrap().1;
        assert_ne!(number(&cookies), number(&other), "each browser has its own id");
        assert!(
            sessions.lookup(&cookies, at(29)).is_some()
                && sessions.lookup(&cookies, at(58)).is_some()
        );
        assert!(
            sessions.lookup(&cookies, at(88)).is_none()
                && sessions.lookup(&cookies, at(88)).is_none()
        );
        let cookies = begin();
        sessions.end(&cookies);
        assert!(sessions.lookup(&cookies, at(0)).is_none());
        let cookies = begin();
        ann.0.store(false, Ordering::Relaxed);
        assert!(sessions.lookup(&cookies, at(0)).is_none());
        assert!(sessions.lookup("ottla=", at(0)).is_none() && sessions.lookup("", at(0)).is_none());
    }

    fn log_in(sessions: &Sessions, user: &str, now: MonoTime) -> String {
        let caller = Arc::new(MockCaller(AtomicBool::new(true), user.to_owned()));
        let (name, id) = sessions.begin(caller, None, now).unwrap();
        format!("{name}={id}")
    }

    #[test]
    fn a_session_in_constant_use_ends_at_its_maximum_age() {
        let sessions = Sessions::new();
        let cookies = log_in(&sessions, "ann", at(0));
        let ended = (0..24 * 60).find(|minute| sessions.lookup(&cookies, at(*minute)).is_none());
        assert_eq!(ended, Some(12 * 60));
    }

    #[test]
    fn signing_in_many_times_does_not_end_the_sessions_of_others() {
        for accounts in [1, 11] {
            let sessions = Sessions::new();
            let cookies = log_in(&sessions, "ann", at(0));
            for index in 0..=SESSIONS_MAX {
                log_in(&sessions, &format!("eve-{}", index % accounts), at(1));
            }
            assert!(sessions.lookup(&cookies, at(1)).is_some(), "{accounts} accounts");
            let most = SESSIONS_MAX.min(1 + accounts * USER_SESSIONS_MAX);
            assert_eq!(sessions.open.lock().len(), most);
        }
    }

    #[test]
    fn a_refresh_renews_expired_credentials_but_no_ended_session() {
        let sessions = Sessions::new();
        let ann = |is_valid| Arc::new(MockCaller(AtomicBool::new(is_valid), "ann".to_owned()));
        let token = RefreshToken {
            secret: Secret::new("r"),
            peer: ([127, 0, 0, 1], 1).into(),
            claims: serde_json::Value::Null,
        };
        let refresh = Refresh { token: Arc::new(token.into()), due: at(5) };
        let (name, id) = sessions.begin(ann(false), Some(refresh), at(0)).unwrap();
        let cookies = format!("{name}={id}");
        let is_due = |minute| sessions.due_refresh(&cookies, at(minute)).is_some();
        assert!(sessions.lookup(&cookies, at(1)).is_none() && is_due(1));
        sessions.refreshed(&cookies, ann(true), at(6));
        assert!(sessions.lookup(&cookies, at(1)).is_some());
        assert_eq!([5, 6, 31].map(is_due), [false, true, false], "idle after 30 minutes");
        sessions.end(&cookies);
        sessions.refreshed(&cookies, ann(true), at(6));
        assert!(sessions.lookup(&cookies, at(1)).is_none());
    }

    #[test]
    fn a_login_key_works_once() {
        let sessions = Sessions::new();
        let key = sessions.key().unwrap();
        assert!(!sessions.redeem("") && !sessions.redeem(&key[1..]));
        assert!(sessions.redeem(&key) && !sessions.redeem(&key));
        assert_ne!(sessions.key().unwrap(), key);
    }
}
