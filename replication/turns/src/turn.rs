//! A thread that brings work carries it to its end.
//!
//! Owns: what a thread has set going and does itself before it goes on. Never: what that is.
//!
//! To wake another thread costs more than most steps of a record's way between brokers. So whoever comes with
//! something, a client's request or a peer's frame, takes a turn: the tasks that it calls ([`crate::crew`])
//! run on its own thread, one after the other, once it has said all that it had to say. What they write to
//! peers goes out before this thread syncs a disk. It does that as another task: a disk may keep it, and
//! whoever took the turn, a connection or a group, is served by other threads meanwhile.
//!
//! Invariant: nothing runs within a call that calls it: only at the end of the outermost turn, where no lock
//! is held.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use ottla_storage::flush::Left;
use tokio::runtime::Handle;

/// After so many steps the rest is left to other threads: whoever took the turn has something to do, too.
const STEPS_MAX: usize = 256;

/// Something that any thread can do.
pub trait Work: Send + Sync {
    /// Does what can be done now.
    fn go_on(self: Arc<Self>);
    /// Has it done elsewhere.
    fn go_home(self: Arc<Self>);
}

#[derive(Default)]
struct Turn {
    works: VecDeque<Arc<dyn Work>>,
    flushes: Vec<Left>,
}

thread_local! {
    static TURN: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// Runs `first`, and then what it has set going. To be called where nothing is locked, within a tokio
/// runtime.
pub fn taken<T>(first: impl FnOnce() -> T) -> T {
    let begun = TURN.with_borrow_mut(|turn| {
        let is_first = turn.is_none();
        if is_first {
            *turn = Some(Turn::default());
        }
        is_first
    });
    if !begun {
        return first();
    }
    let end = End;
    let done = first();
    for _ in 0..STEPS_MAX {
        let next = TURN.with_borrow_mut(|turn| turn.as_mut()?.works.pop_front());
        let Some(work) = next else { break };
        work.go_on();
    }
    drop(end);
    done
}

/// Gives `work` to the turn that this thread has, if it has one.
pub fn join<W: Work + 'static>(work: &Arc<W>) -> bool {
    TURN.with_borrow_mut(|turn| {
        let Some(turn) = turn else { return false };
        let is_last =
            |last: &Arc<dyn Work>| std::ptr::addr_eq(Arc::as_ptr(last), Arc::as_ptr(work));
        if !turn.works.back().is_some_and(is_last) {
            turn.works.push_back(Arc::clone(work) as Arc<dyn Work>);
        }
        true
    })
}

/// Flushes once this turn is over.
pub fn flush_last(left: Left) {
    let alone = TURN.with_borrow_mut(|turn| match turn {
        Some(turn) => {
            turn.flushes.push(left);
            None
        }
        None => Some(left),
    });
    if let Some(left) = alone {
        left.flush();
    }
}

/// Gives other threads the work that this turn has gathered, because this thread is about to block.
pub(crate) fn hand_off() {
    let gathered = TURN.with_borrow_mut(|turn| turn.as_mut().map(std::mem::take));
    let Some(Turn { works, flushes }) = gathered else { return };
    works.into_iter().for_each(Work::go_home);
    flushes.into_iter().for_each(Left::hand_off);
}

/// The end of a turn, also of one that panicked.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        let Some(Turn { works, flushes }) = TURN.with_borrow_mut(Option::take) else { return };
        works.into_iter().for_each(Work::go_home);
        // Without a runtime they are flushed here, as they are dropped.
        if !flushes.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            // This thread runs it next. What was to run next before can be taken by others from now on.
            drop(runtime.spawn(async { taken(|| flushes.into_iter().for_each(Left::flush)) }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use ottla_protocol::model::MonoTime;
    use ottla_storage::flush::{FlushJob, FlushOptions, FlushTarget, FlushThread, FlushTicket};
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
    use ottla_storage::fs::{File, FileSystem, OpenMode};
    use parking_lot::Mutex;
    use tokio::sync::{Notify, mpsc};

    use super::*;
    use crate::crew;

    /// Its syncs are quick, until one of them keeps the thread that wanted to do it.
    #[derive(Debug)]
    struct Stalling {
        ticket: FlushTicket,
        file: Arc<dyn File>,
        stall: Mutex<Option<Stall>>,
    }

    #[derive(Debug)]
    struct Stall {
        begun: mpsc::UnboundedSender<()>,
        over: std::sync::mpsc::Receiver<()>,
    }

    impl FlushTarget for Stalling {
        fn ticket(&self) -> &FlushTicket {
            &self.ticket
        }

        fn begin(&self) -> FlushJob {
            let is_ours = std::thread::current().name() != Some("flush");
            if is_ours && let Some(stall) = self.stall.lock().take() {
                stall.begun.send(()).expect("somebody waits");
                // Also when the test has failed.
                let _over = stall.over.recv();
            }
            FlushJob { files: vec![Arc::clone(&self.file)], ..FlushJob::default() }
        }

        fn complete(&self, _: FlushJob, _: std::io::Result<()>) {}
    }

    /// Between two looks ever more time passes, so that the disk rests longer than it worked.
    fn quiet() -> FlushOptions {
        let looks = AtomicU64::new(0);
        let clock = move || {
            let look = looks.fetch_add(1, Ordering::SeqCst);
            MonoTime::from_start(Duration::from_nanos(look * look))
        };
        FlushOptions {
            clock: Some(Arc::new(clock)),
            relief: Some(Arc::new(|| {})),
            ..FlushOptions::default()
        }
    }

    /// A peer's connection is such a crew: its heartbeats must not wait for a disk.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn who_has_a_disk_synced_is_served_meanwhile() {
        let fs: Arc<dyn FileSystem> = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        let root = PathBuf::from("/data");
        fs.create_dir_all(&root).expect("a folder");
        let thread = FlushThread::spawn(Arc::clone(&fs), root.clone(), quiet()).expect("a thread");
        let flush = thread.coordinator();
        let (begun, mut has_begun) = mpsc::unbounded_channel();
        let (end, over) = std::sync::mpsc::channel();
        let file = fs.open(&root.join("log"), OpenMode::Create).expect("a file");
        let stall = Mutex::new(None);
        let log = Arc::new(Stalling { ticket: FlushTicket::new(), file, stall });
        let target: Arc<dyn FlushTarget> = Arc::<Stalling>::clone(&log);
        flush.flush_all([Arc::clone(&target)]);
        *log.stall.lock() = Some(Stall { begun, over });

        let (asked, (answer, mut answered)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());
        let asks = Arc::clone(&asked);
        let serving = tokio::spawn(crew::alone(async move {
            // While the flush thread is awake it sees to it.
            let left = loop {
                match flush.leave(&target, 1) {
                    Some(left) => break left,
                    None => tokio::task::yield_now().await,
                }
            };
            flush_last(left);
            asks.notified().await;
            answer.send(()).expect("somebody waits");
        }));
        has_begun.recv().await.expect("a thread is kept");
        asked.notify_one();
        let served = tokio::time::timeout(Duration::from_secs(5), answered.recv()).await;
        end.send(()).expect("a thread is kept");
        serving.await.expect("it ends");
        assert_eq!(served, Ok(Some(())), "it waited for the disk");
    }
}
