//! Aborts the running transactions that may have records in a lost range.
//!
//! A producer need not write to that partition again, so only its coordinator can keep it from committing the
//! rest. A coordinator may be down because of the same damage, so a failure here does not stop the command.

use ottla_balancer::DamagedRange;
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::transactions::{self, TransactionView};
use ottla_protocol::error_code::ErrorCode;

const ONGOING: &str = "Ongoing";
const STATE_TOPIC: &str = "__transaction_state";

/// The transactions to abort, and what the operator must check by hand.
pub(super) async fn find(
    client: &Client,
    lost: &[&DamagedRange],
) -> (Vec<TransactionView>, Vec<String>) {
    let (mut found, mut notes) = (Vec::new(), Vec::new());
    if lost.iter().any(|range| range.topic == STATE_TOPIC) {
        // Nothing aborts them, because the lost record may be a commit that other partitions have applied.
        let note =
            "a coordinator may forget open transactions; afterwards, run `ottla txn hanging`";
        notes.push(note.to_owned());
    }
    if lost.iter().any(|range| range.topic != STATE_TOPIC)
        && !matches!(collect(client, lost, &mut found).await, Ok(true))
    {
        let note = "cannot list all running transactions; abort those that wrote to these partitions \
                    with `ottla txn abort`";
        notes.push(note.to_owned());
    }
    (found, notes)
}

/// Returns whether every coordinator has a leader.
async fn collect(
    client: &Client,
    lost: &[&DamagedRange],
    found: &mut Vec<TransactionView>,
) -> Result<bool, ClientError> {
    let mut running = Vec::new();
    for listed in transactions::list(client, &[ONGOING.to_owned()]).await? {
        running.push(transactions::describe(client, &listed.id).await?);
    }
    for range in lost {
        let partition = (range.topic.clone(), range.partition);
        let includes =
            |view: &TransactionView| view.state == ONGOING && view.partitions.contains(&partition);
        if !running.iter().any(includes) {
            continue;
        }
        // Without a leader, any of them may have written to the range.
        let described =
            transactions::describe_producers(client, std::slice::from_ref(&partition)).await;
        let mut later =
            described.ok().and_then(|mut all| all.remove(&partition)?.ok()).unwrap_or_default();
        later.retain(|one| range.to.is_some_and(|to| one.txn_start_offset >= to));
        found.extend(running.extract_if(.., |view| {
            includes(view) && later.iter().all(|one| one.producer != view.producer)
        }));
    }
    Ok(matches!(crate::coordinators::TRANSACTIONS.incomplete_list_failure(client).await, Ok(None)))
}

/// Aborts the transaction unless it has ended, and says what happened. It does not wait for the markers,
/// because the damaged partition may take none before the loss is accepted.
pub(super) async fn abort(client: &Client, shown: &TransactionView) -> String {
    let id = &shown.id;
    let fenced = match transactions::describe(client, id).await {
        Ok(now)
            if now.state != ONGOING || (now.epoch, now.started) != (shown.epoch, shown.started) =>
        {
            return format!("the transaction of {id} had already ended");
        }
        Ok(now) => transactions::fence_at(client, now.coordinator, id, 1).await,
        Err(error) => Err(error),
    };
    let error = match fenced {
        Ok(ErrorCode::None | ErrorCode::ConcurrentTransactions) => {
            return format!("ended the running transaction of {id}; restart its producer");
        }
        Ok(code) => ClientError::rejected(format!("transactional id {id}"), code),
        Err(error) => error,
    };
    format!("cannot abort a running transaction ({error}); run `ottla txn abort {id}`")
}
