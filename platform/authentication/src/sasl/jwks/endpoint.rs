//! Fetches and refreshes the keys of a JWKS endpoint.
//!
//! Keys are fetched at startup, periodically, and when a client presents a token with an unknown key. This
//! module does not validate claims.
//! Invariants: keys stay in use until new ones arrive. Fetches respect the backoff, however many clients
//! present unknown keys.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::security::{OAuthBearerConfig, TlsConfig};
use ottla_platform::clock::Clock;
use ottla_protocol::backoff::Backoff;
use ottla_security::sasl::oauth::{Keys, TokenRules};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::http_get::HttpUrl;
use crate::HostEnv;
use crate::tls::{HostCheck, TlsClient, TlsError};

/// The timeout of one fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum delay between fetches, regardless of the settings.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// How long a client waits for the key of its token.
const KEY_WAIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct JwksEndpoint {
    rules: watch::Receiver<Option<Arc<TokenRules>>>,
    refresh: Arc<Notify>,
    clock: Clock,
    task: AbortHandle,
    /// Why the last fetch failed, if it did.
    error: watch::Receiver<Option<String>>,
}

impl Drop for JwksEndpoint {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl JwksEndpoint {
    /// Starts the fetch task. `base_rules` holds the validation rules without the keys.
    ///
    /// # Errors
    /// A setting is invalid. An unreachable endpoint is not an error; it is retried.
    pub(super) fn new(
        url: &str,
        config: &OAuthBearerConfig,
        trust: TlsConfig,
        base_rules: TokenRules,
        host_env: &HostEnv,
    ) -> Result<Self, String> {
        let address = HttpUrl::parse(url)?;
        if address.server.is_https {
            tls_client(&trust)?;
        }
        let (publish, rules) = watch::channel(None);
        let refresh = Arc::new(Notify::new());
        let (publish_error, error) = watch::channel(None);
        let fetcher = KeyFetcher {
            address,
            trust,
            base_rules,
            host_env: host_env.clone(),
            intervals: FetchIntervals {
                refresh: config.jwks_refresh,
                retry_min: config.jwks_retry,
                retry_max: config.jwks_retry_max,
            },
            publish,
            publish_error,
            refresh: Arc::clone(&refresh),
        };
        let task = tokio::spawn(fetcher.run()).abort_handle();
        Ok(Self { rules, refresh, clock: Arc::clone(&host_env.clock), task, error })
    }

    pub(super) fn fetch_error(&self) -> Option<String> {
        self.error.borrow().clone()
    }

    pub(super) fn current(&self) -> Option<Arc<TokenRules>> {
        self.rules.borrow().clone()
    }

    /// Waits briefly for the signing key of the token in a client's message.
    pub(super) async fn wait_for_key(&self, message: &[u8]) {
        let mut rules = self.rules.clone();
        let has_key = |rules: &Option<Arc<TokenRules>>| {
            rules.as_ref().is_some_and(|rules| rules.keys.has_key_for(message))
        };
        if has_key(&rules.borrow()) {
            return;
        }
        self.refresh.notify_one();
        let deadline = self.clock.now().mono.plus(KEY_WAIT_TIMEOUT);
        tokio::select! {
            biased;
            _found_or_closed = rules.wait_for(has_key) => {}
            () = self.clock.sleep_until(deadline) => {}
        }
    }
}

/// The single task that fetches the keys.
struct KeyFetcher {
    address: HttpUrl,
    trust: TlsConfig,
    base_rules: TokenRules,
    host_env: HostEnv,
    intervals: FetchIntervals,
    publish: watch::Sender<Option<Arc<TokenRules>>>,
    publish_error: watch::Sender<Option<String>>,
    refresh: Arc<Notify>,
}

impl KeyFetcher {
    async fn run(self) {
        let clock = Arc::clone(&self.host_env.clock);
        let (mut misses, mut is_requested) = (0, false);
        loop {
            let deadline = clock.now().mono.plus(FETCH_TIMEOUT);
            let fetched = tokio::select! {
                biased;
                fetched = self.fetch() => fetched,
                () = clock.sleep_until(deadline) => Err("the request timed out".to_owned()),
            };
            let failed = fetched.is_err();
            self.publish_error.send_replace(fetched.as_ref().err().cloned());
            let is_new = match fetched {
                Ok(keys) => self.publish(keys),
                Err(error) => {
                    let has_others = self.publish.borrow().is_some();
                    tracing::error!(
                        error,
                        has_others,
                        "cannot fetch the token signing keys from the JWKS endpoint"
                    );
                    false
                }
            };
            misses = if failed || is_requested && !is_new { misses + 1 } else { 0 };
            let now = clock.now().mono;
            let earliest = now.plus(self.intervals.backoff(misses));
            let due =
                if failed { earliest } else { now.plus(self.intervals.refresh).max(earliest) };
            is_requested = tokio::select! {
                biased;
                () = self.refresh.notified() => true,
                () = clock.sleep_until(due) => false,
            };
            if is_requested {
                clock.sleep_until(earliest).await;
            }
        }
    }

    async fn fetch(&self) -> Result<Keys, String> {
        // Recreated for each fetch, because the trusted CAs may change.
        let tls = self.address.server.is_https.then(|| tls_client(&self.trust)).transpose();
        let body = match tls {
            Ok(tls) => self.address.get(&self.host_env.host, tls.as_ref()).await,
            Err(error) => Err(error),
        };
        body.and_then(|text| Keys::parse(&text))
    }

    /// Makes these keys current. Returns whether they changed.
    fn publish(&self, keys: Keys) -> bool {
        self.publish.send_if_modified(|rules| {
            let is_new = rules.as_ref().is_none_or(|rules| rules.keys != keys);
            if is_new {
                tracing::info!(?keys, "fetched new token signing keys");
                *rules = Some(Arc::new(TokenRules { keys, ..self.base_rules.clone() }));
            }
            is_new
        })
    }
}

/// The delays between fetches.
#[derive(Clone, Copy, Debug)]
struct FetchIntervals {
    refresh: Duration,
    retry_min: Duration,
    retry_max: Duration,
}

impl FetchIntervals {
    /// The backoff after this many consecutive fetches that failed, or found no new key for a client.
    fn backoff(&self, misses: u32) -> Duration {
        let backoff = Backoff::new(self.retry_min, self.retry_max);
        backoff.delay_after(misses.saturating_sub(1)).max(BACKOFF_MIN)
    }
}

pub(super) fn tls_client(trust: &TlsConfig) -> Result<TlsClient, String> {
    TlsClient::new(trust, HostCheck::Strict).map_err(|error| match error {
        TlsError::NoCaCertificates => {
            "this machine has no CA certificates: set ssl.truststore.location in the listener's \
             OAUTHBEARER JAAS config"
                .to_owned()
        }
        error => error.to_string(),
    })
}

#[cfg(test)]
mod tests;
