//! Mutates the recorded requests and records. Nothing may panic, and the state must survive a reload.

use fastrand::Rng;
use ottla_registry::HttpRequest;

use crate::replay;
use crate::server::{Server, for_each_seed};

const TOKENS: &str = r#"0 -1 2147483647 -2147483648 1e99 null true [] {} "" s addr latest é %00 %ff
    / : :. :.: :.eu: :.::.eu:s :*: __GLOBAL __ottla_highest_id IMPORT CLEAR_SUBJECT
    alias version id"#;

/// Sometimes replaces a word, which often keeps the text well-formed, and sometimes a byte.
fn mutate(rng: &mut Rng, text: &[u8]) -> Vec<u8> {
    let mut text = text.to_vec();
    while !text.is_empty() && rng.u8(..4) == 0 {
        if rng.u8(..8) == 0 {
            *rng.choice(&mut text).unwrap() = rng.u8(..);
            continue;
        }
        let mut words = Vec::from_iter(
            text.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric()),
        );
        let token = rng.choice(Vec::from_iter(TOKENS.split_whitespace())).unwrap();
        if let Some(word) = rng
            .choice(Vec::from_iter(words.iter_mut().filter(|word| word[0].is_ascii_alphanumeric())))
        {
            *word = token.as_bytes();
        }
        text = words.concat();
    }
    text
}

fn send_mutated(server: &mut Server, rng: &mut Rng, conversation: &[serde_json::Value]) {
    for line in conversation {
        let path = mutate(rng, line["path"].as_str().unwrap().as_bytes());
        let accept = mutate(rng, b"application/json;q=0.5, */*");
        let response = server.http(HttpRequest {
            method: line["method"].as_str().unwrap(),
            path: &String::from_utf8_lossy(&path),
            accept: str::from_utf8(&accept).ok(),
            body: &mutate(rng, line["body"].to_string().as_bytes()),
            ..HttpRequest::default()
        });
        assert!(response.status < 500);
    }
}

#[test]
fn mutated_requests_leave_a_log_that_survives_compaction() {
    let requests = replay::requests();
    for_each_seed(|rng| {
        let mut server = Server::default();
        for _ in 0..10 {
            let conversation = rng.choice(&requests).unwrap();
            send_mutated(&mut server, rng, conversation);
            let before = server.export();
            server.compact();
            assert_eq!(server.export(), before);
            server.delete("/mode");
        }
    });
}

#[test]
fn mutated_records_leave_a_state_that_serves_and_exports() {
    let (requests, logs) = (replay::requests(), replay::logs());
    for_each_seed(|rng| {
        let mut server = Server::default();
        for _ in 0..10 {
            for record in rng.choice(&logs).unwrap().iter().map(replay::record) {
                let value = record.value.map(|value| mutate(rng, &value));
                let _ = server.state.apply(&mutate(rng, &record.key), value.as_deref());
            }
            let conversation = rng.choice(&requests).unwrap();
            send_mutated(&mut server, rng, conversation);
        }
        assert_eq!(Server::load(server.export()).export(), server.export());
    });
}
