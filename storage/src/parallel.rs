//! Runs blocking work on several short-lived threads, so that an idle broker keeps none.

use std::thread;

use parking_lot::Mutex;
use tracing::{Span, dispatcher};

/// Applies `work` to each item on up to `threads` threads, of which the caller's is one. The results are in
/// the order of the items.
pub fn map<T: Sync, R: Send>(items: &[T], threads: usize, work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let threads = threads.min(items.len());
    if threads <= 1 {
        return items.iter().map(work).collect();
    }
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    let left = Mutex::new(items.iter().zip(&mut results));
    let run = || {
        for (item, result) in std::iter::from_fn(|| left.lock().next()) {
            *result = Some(work(item));
        }
    };
    let (logger, span) = (dispatcher::get_default(Clone::clone), Span::current());
    thread::scope(|scope| {
        for _ in 1..threads {
            // The others do the work of a thread that cannot start.
            let _started = thread::Builder::new()
                .spawn_scoped(scope, || dispatcher::with_default(&logger, || span.in_scope(run)));
        }
        run();
    });
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn items_run_at_the_same_time_and_keep_their_order() {
        let all_running = std::sync::Barrier::new(3);
        let doubled = super::map(&[1, 2, 3, 4, 5, 6], 3, |item| {
            all_running.wait();
            item * 2
        });
        assert_eq!(doubled, [2, 4, 6, 8, 10, 12]);
    }
}
