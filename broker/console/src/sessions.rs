//! Who is signed in.
//!
//! Owns: random ids of sessions, the name of their cookie, and their end. Never: a password. Invariants: they
//! live in the memory of one broker; one ends when nobody uses it, at its maximum age, and when its proof
//! does; signing in again and again ends only that user's own sessions.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::host::Caller;

/// How long nobody may use a session.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// An open page uses its session all the time, so idleness alone would never end it.
const AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// Of all users, and of one; a team may share an account.
const SESSIONS_MAX: usize = 1000;
const USER_SESSIONS_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct Sessions {
    /// Brokers on one machine share the browser's cookies, whatever their ports: each has its own.
    cookie: String,
    open: Mutex<BTreeMap<String, Session>>,
    begun: AtomicU64,
    /// What a link in the log lets somebody in by, once.
    key: Mutex<Option<String>>,
}

#[derive(Debug)]
struct Session {
    /// Tells it from others without its id, which opens it.
    number: u64,
    caller: Arc<dyn Caller>,
    user: String,
    begun: MonoTime,
    used: MonoTime,
}

impl Session {
    fn is_expired(&self, now: MonoTime) -> bool {
        now.since(self.used) >= IDLE_MAX || now.since(self.begun) >= AGE_MAX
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
    sessions.min_by_key(|(_, session)| session.used).map(|(id, _)| id.clone())
}

/// Printable, and nobody's guess.
fn secret() -> Option<String> {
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
        let id = secret().unwrap_or_default();
        let cookie = format!("ottla-{}", id.get(..8).unwrap_or_default());
        let (open, begun) = Default::default();
        Self { cookie, open, begun, key: Mutex::new(secret()) }
    }

    /// The key that the next link carries.
    pub(crate) fn key(&self) -> Option<String> {
        self.key.lock().clone()
    }

    /// Takes a key; it opens nothing a second time.
    pub(crate) fn redeem(&self, key: &str) -> bool {
        let mut held = self.key.lock();
        let fits = held.as_deref().is_some_and(|held| is_same(held, key));
        if fits {
            *held = secret();
        }
        fits
    }

    /// Begins one; gives the cookie's name and value.
    pub(crate) fn begin(&self, caller: Arc<dyn Caller>, now: MonoTime) -> Option<(String, String)> {
        let id = secret()?;
        let mut open = self.open.lock();
        open.retain(|_, session| !session.is_expired(now));
        let user = caller.principal().to_string();
        if let Some(evicted) = to_evict(&open, &user) {
            open.remove(&evicted);
        }
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        open.insert(id.clone(), Session { number, caller, user, begun: now, used: now });
        Some((self.cookie.clone(), id))
    }

    /// Who has this `Cookie` header, and the number of the session.
    pub(crate) fn of(&self, cookies: &str, now: MonoTime) -> Option<(Arc<dyn Caller>, u64)> {
        let id = self.id_in(cookies)?;
        let mut open = self.open.lock();
        let session = open.get_mut(id)?;
        if session.is_expired(now) || !session.caller.is_known() {
            open.remove(id);
            return None;
        }
        session.used = now;
        Some((Arc::clone(&session.caller), session.number))
    }

    pub(crate) fn end(&self, cookies: &str) {
        if let Some(id) = self.id_in(cookies) {
            self.open.lock().remove(id);
        }
    }

    fn id_in<'a>(&self, cookies: &'a str) -> Option<&'a str> {
        let mut pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.cookie).map(|(_, id)| id)
    }
}

/// Compares all of it, however early it differs.
fn is_same(one: &str, other: &str) -> bool {
    let differing = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && differing == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Question;
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use ottla_security::Principal;
    use std::sync::atomic::AtomicBool;

    #[derive(Debug)]
    struct Ann(AtomicBool, String);

    impl Caller for Ann {
        fn principal(&self) -> Principal {
            Principal::user(&self.1)
        }

        fn address(&self) -> std::net::IpAddr {
            [127, 0, 0, 1].into()
        }

        fn is_known(&self) -> bool {
            self.0.load(Ordering::Relaxed)
        }

        fn sight(&self) -> Option<crate::host::Sight> {
            None
        }

        fn call(&self, _: Question) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(std::future::ready(Err("nobody is there".to_owned())))
        }
    }

    fn at(minutes: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(60 * minutes))
    }

    #[test]
    fn a_session_ends_when_idle_when_told_and_with_its_proof() {
        let sessions = Sessions::new();
        let ann = Arc::new(Ann(AtomicBool::new(true), "ann".to_owned()));
        let begin = || {
            let (name, id) = sessions.begin(ann.clone(), at(0)).unwrap();
            format!("other=1; {name}={id}")
        };
        let (cookies, other) = (begin(), begin());
        let number = |cookies: &str| sessions.of(cookies, at(0)).unwrap().1;
        assert_ne!(number(&cookies), number(&other), "browsers are told apart");
        assert!(sessions.of(&cookies, at(29)).is_some() && sessions.of(&cookies, at(58)).is_some());
        assert!(sessions.of(&cookies, at(88)).is_none() && sessions.of(&cookies, at(88)).is_none());
        let cookies = begin();
        sessions.end(&cookies);
        assert!(sessions.of(&cookies, at(0)).is_none());
        let cookies = begin();
        ann.0.store(false, Ordering::Relaxed);
        assert!(sessions.of(&cookies, at(0)).is_none());
        assert!(sessions.of("ottla=", at(0)).is_none() && sessions.of("", at(0)).is_none());
    }

    fn sign_in(sessions: &Sessions, user: &str, now: MonoTime) -> String {
        let caller = Arc::new(Ann(AtomicBool::new(true), user.to_owned()));
        let (name, id) = sessions.begin(caller, now).unwrap();
        format!("{name}={id}")
    }

    #[test]
    fn a_session_in_constant_use_ends_at_its_maximum_age() {
        let sessions = Sessions::new();
        let cookies = sign_in(&sessions, "ann", at(0));
        let ended = (0..24 * 60).find(|minute| sessions.of(&cookies, at(*minute)).is_none());
        assert_eq!(ended, Some(12 * 60));
    }

    #[test]
    fn signing_in_many_times_does_not_end_the_sessions_of_others() {
        for accounts in [1, 11] {
            let sessions = Sessions::new();
            let cookies = sign_in(&sessions, "ann", at(0));
            for index in 0..=SESSIONS_MAX {
                sign_in(&sessions, &format!("eve-{}", index % accounts), at(1));
            }
            assert!(sessions.of(&cookies, at(1)).is_some(), "{accounts} accounts");
            let most = SESSIONS_MAX.min(1 + accounts * USER_SESSIONS_MAX);
            assert_eq!(sessions.open.lock().len(), most);
        }
    }

    #[test]
    fn a_key_opens_once() {
        let sessions = Sessions::new();
        let key = sessions.key().unwrap();
        assert!(!sessions.redeem("") && !sessions.redeem(&key[1..]));
        assert!(sessions.redeem(&key) && !sessions.redeem(&key));
        assert_ne!(sessions.key().unwrap(), key);
    }
}
