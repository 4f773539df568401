//! A sign-in that waits for the provider: its cookie, its one-time values and its return address. This module
//! is pure.
//!
//! The cookie holds all of it. So any broker behind a load balancer can finish the sign-in, and an
//! unauthenticated client occupies no memory.
//!
//! Invariant: `state`, `nonce` and the PKCE verifier derive from a secret that is only in that cookie.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};

use crate::sessions::constant_time_eq;

/// A part of `state` follows, so that several tabs can sign in at once.
const COOKIE_PREFIX: &str = "ottla-sign-in-";
/// The time for signing in at the provider.
const COOKIE_SECONDS: u32 = 15 * 60;
/// These two limits keep a browser's cookies below the 8 KiB that proxies allow for a header.
const COOKIES_MAX: usize = 3;
const ADDRESS_BYTES_MAX: usize = 1500;

pub(crate) struct PendingLogin {
    secret: String,
    /// The console's URL, with the fragment that names the page to show afterwards.
    address: String,
}

impl PendingLogin {
    /// `address` must be a page of the console below `root`: its configured URL, or else the origin of the
    /// request, below which a proxy may add any path.
    pub(crate) fn new(secret: String, address: &str, root: &str) -> Result<Self, String> {
        let (page, fragment) = address.split_once('#').unwrap_or((address, ""));
        let root = root.trim_end_matches('/');
        let path = page.split_at_checked(root.len());
        let path = path.filter(|(start, _)| start.eq_ignore_ascii_case(root));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte);
        let is_console = path.is_some_and(|(_, path)| {
            path.starts_with('/')
                && page.ends_with("/console/")
                && path.bytes().all(is_plain)
                && !path.contains("/..")
        });
        if !is_console || page.len() > ADDRESS_BYTES_MAX {
            return Err(format!("the return address is not this console: open {root}/console/"));
        }
        // An address that is too long loses its search, and then its page.
        let without_search = fragment.split('?').next().unwrap_or_default();
        let fits = |fragment: &&str| page.len() + fragment.len() <= ADDRESS_BYTES_MAX;
        let fragment = [fragment, without_search].into_iter().find(fits).unwrap_or_default();
        Ok(Self { secret, address: format!("{page}#{fragment}") })
    }

    /// The sign-in that this browser has started with this `state`.
    pub(crate) fn find(cookies: &str, state: &str, root: &str) -> Option<Self> {
        pending_cookies(cookies).find_map(|(_, value)| {
            let (secret, address) = value.split_once('.')?;
            let address = String::from_utf8(BASE64.decode(address).ok()?).ok()?;
            let login = Self::new(secret.to_owned(), &address, root).ok()?;
            constant_time_eq(&login.state(), state).then_some(login)
        })
    }

    /// The `Set-Cookie` values that store this sign-in, and drop the browser's oldest ones.
    pub(crate) fn store(&self, cookies: &str) -> Vec<String> {
        let old = pending_cookies(cookies).rev().skip(COOKIES_MAX - 1);
        let mut headers: Vec<_> = old.map(|(name, _)| cookie(name, "", 0)).collect();
        let value = format!("{}.{}", self.secret, BASE64.encode(&self.address));
        headers.push(cookie(&self.cookie_name(), &value, COOKIE_SECONDS));
        headers
    }

    /// The `Set-Cookie` value that ends this sign-in.
    pub(crate) fn remove(&self) -> String {
        cookie(&self.cookie_name(), "", 0)
    }

    fn cookie_name(&self) -> String {
        format!("{COOKIE_PREFIX}{:.8}", self.state())
    }

    pub(super) fn redirect_uri(&self) -> &str {
        self.address.split_once('#').map_or("", |(page, _)| page)
    }

    /// The page to show afterwards, without its `#`.
    pub(crate) fn fragment(&self) -> &str {
        self.address.split_once('#').map_or("", |(_, fragment)| fragment)
    }

    pub(super) fn state(&self) -> String {
        hash(&format!("state {}", self.secret))
    }

    pub(super) fn nonce(&self) -> String {
        hash(&format!("nonce {}", self.secret))
    }

    pub(super) fn code_verifier(&self) -> String {
        hash(&format!("verifier {}", self.secret))
    }

    pub(super) fn code_challenge(&self) -> String {
        hash(&self.code_verifier())
    }
}

/// Oldest first, as browsers send them.
fn pending_cookies(cookies: &str) -> impl DoubleEndedIterator<Item = (&str, &str)> {
    let pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(|(name, _)| name.starts_with(COOKIE_PREFIX))
}

/// `Lax`, because the browser returns from another site.
fn cookie(name: &str, value: &str, seconds: u32) -> String {
    format!("{name}={value}; HttpOnly; SameSite=Lax; Max-Age={seconds}")
}

fn hash(text: &str) -> String {
    BASE64.encode(digest(&SHA256, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "https://kafka.example";

    fn start(secret: &str, fragment: &str) -> PendingLogin {
        PendingLogin::new(secret.to_owned(), &format!("{ROOT}/a/console/#{fragment}"), ROOT)
            .unwrap()
    }

    #[test]
    fn the_return_address_must_be_this_console() {
        for wrong in [
            "https://other.example/console/",
            "https://kafka.example.other.example/console/",
            "https://kafka.example@other.example/console/",
            "https://kafka.example:8443/console/",
            "http://kafka.example/console/",
            "//other.example/console/",
            "https://kafka.example/go?to=/console/",
            "https://kafka.example/a/../console/",
            "https://kafka.example/#/console/",
            "",
        ] {
            assert!(PendingLogin::new(String::new(), wrong, ROOT).is_err(), "{wrong}");
        }
        assert_eq!(start("s", "/topics/a?find=b").fragment(), "/topics/a?find=b");
        let long = "x".repeat(ADDRESS_BYTES_MAX);
        assert_eq!(start("s", &format!("/topics/a?find={long}")).fragment(), "/topics/a");
        assert_eq!(start("s", &long).fragment(), "");
    }

    #[test]
    fn a_browser_finishes_only_its_own_latest_sign_ins() {
        let logins = ["a", "b", "c"].map(|name| start(name, name));
        let pair = |login: &PendingLogin| login.store("")[0].split(';').next().unwrap().to_owned();
        let cookies = logins.each_ref().map(pair).join("; ");
        let find = |state: &str, root| PendingLogin::find(&cookies, state, root);
        assert_eq!(find(&logins[1].state(), ROOT).unwrap().fragment(), "b");
        assert!(find(&logins[1].state(), "https://other.example").is_none());
        for wrong in [String::new(), start("d", "").state(), logins[1].nonce()] {
            assert!(find(&wrong, ROOT).is_none());
        }
        let headers = start("d", "").store(&cookies);
        assert_eq!((headers.len(), &headers[0]), (2, &logins[0].remove()));
    }
}
