//! Connects to whichever broker responds first.
//!
//! A frozen broker accepts connections and never responds, so attempts overlap, as in RFC 8305.
//! Invariant: every attempt gets the full connect timeout, so a slow broker is still reached.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::Client;
use crate::connection::Connection;
use crate::error::{ClientError, ConnectFailure};

/// How long an attempt runs before the next address is tried too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

impl Client {
    /// Opens a new connection. Brokers that recently failed or were overtaken are tried last.
    pub(crate) async fn connect_any(&self) -> Result<Connection, ClientError> {
        let candidates = self.directory.candidates(&self.options.bootstrap);
        let mut running = FuturesUnordered::new();
        let mut failures = BTreeMap::new();
        let mut started = 0;
        loop {
            if let Some(address) = candidates.get(started) {
                running.push(self.open_candidate(started, address));
                started += 1;
            }
            let finished = tokio::select! {
                biased;
                finished = running.next() => finished,
                () = tokio::time::sleep(ATTEMPT_DELAY), if started < candidates.len() => continue,
            };
            match finished {
                Some((index, Ok(connection))) => {
                    for address in &candidates[..index] {
                        self.directory.record_failure(address);
                    }
                    return Ok(connection);
                }
                Some((_, Err(error))) if candidates.len() == 1 => return Err(error),
                Some((index, Err(error))) => {
                    self.directory.record_failure(&candidates[index]);
                    failures.insert(index, connect_failures(&candidates[index], error));
                }
                None => break,
            }
        }
        Err(ClientError::Unreachable(failures.into_values().flatten().collect()))
    }

    async fn open_candidate(
        &self,
        index: usize,
        address: &str,
    ) -> (usize, Result<Connection, ClientError>) {
        (index, self.open(address).await)
    }
}

fn connect_failures(address: &str, error: ClientError) -> Vec<ConnectFailure> {
    match error {
        ClientError::Unreachable(failures) => failures,
        other => vec![ConnectFailure {
            address: address.to_owned(),
            cause: other.to_string(),
            hint: other.hint().map(str::to_owned),
            is_login_rejected: false,
            broker: None,
        }],
    }
}
