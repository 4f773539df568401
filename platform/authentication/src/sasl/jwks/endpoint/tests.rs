//! Tests key rotation at a JWKS endpoint, and tokens signed with new keys.

use std::time::Instant;

use ottla_platform::clock::{ManualClock, SystemClock};
use ottla_platform::host::Host;

use super::super::tls_config;
use super::*;
use crate::testing::MockProvider;

/// Longer than any successful fetch takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

fn start_fetching(provider: &MockProvider, clock: Clock) -> JwksEndpoint {
    let config = provider.config();
    let url = config.jwks_url.clone().unwrap();
    let host_env = HostEnv { clock, host: Host::System };
    JwksEndpoint::new(&url, &config, tls_config(None), TokenRules::default(), &host_env).unwrap()
}

fn has_key(keys: &JwksEndpoint, message: &[u8]) -> bool {
    keys.current().is_some_and(|rules| rules.keys.has_key_for(message))
}

async fn await_key(keys: &JwksEndpoint, message: &[u8]) {
    let began = Instant::now();
    while !has_key(keys, message) {
        assert!(began.elapsed() < TIMEOUT, "the key does not arrive");
        keys.wait_for_key(message).await;
    }
}

#[tokio::test]
async fn an_unknown_key_triggers_a_fetch() {
    let provider = MockProvider::start(&[]).await;
    let keys = start_fetching(&provider, SystemClock::shared());
    // The first fetch fails and is retried automatically.
    while provider.requests() < 2 {
        tokio::task::yield_now().await;
    }
    assert!(keys.current().is_none(), "no keys are loaded");
    provider.rotate_keys(&["old"]);
    let old = provider.first_message("ann");
    await_key(&keys, &old).await;
    let requests = provider.requests();
    keys.wait_for_key(&old).await;
    keys.wait_for_key(b"no token at all").await;
    assert_eq!(provider.requests(), requests, "no key needs fetching");
    provider.rotate_keys(&["new"]);
    await_key(&keys, &provider.first_message("ann")).await;
    assert!(!has_key(&keys, &old));
}

#[tokio::test]
async fn waiting_for_a_missing_key_times_out() {
    let (provider, untrusted) =
        (MockProvider::start(&["known"]).await, MockProvider::start(&["x"]).await);
    let clock = Arc::new(ManualClock::default());
    let keys = start_fetching(&provider, clock.clone());
    let mut first = keys.rules.clone();
    first.wait_for(Option::is_some).await.unwrap();
    let message = untrusted.first_message("ann");
    let mut waiting = std::pin::pin!(keys.wait_for_key(&message));
    tokio::select! {
        biased;
        () = &mut waiting => panic!("no request reached the server"),
        () = std::future::ready(()) => {}
    }
    clock.advance(KEY_WAIT_TIMEOUT);
    waiting.await;
    assert!(has_key(&keys, &provider.first_message("ann")) && !has_key(&keys, &message));
}

#[test]
fn the_backoff_grows_with_unsuccessful_fetches() {
    let [refresh, retry_min, retry_max] = [3_600_000, 100, 1_000].map(Duration::from_millis);
    let intervals = FetchIntervals { refresh, retry_min, retry_max };
    let after = [0, 1, 2, 4, 5, 99].map(|misses| intervals.backoff(misses).as_millis());
    assert_eq!(after, [100, 100, 200, 800, 1_000, 1_000]);
    let none = FetchIntervals { retry_min: Duration::ZERO, ..intervals };
    assert_eq!(none.backoff(9), BACKOFF_MIN);
}
