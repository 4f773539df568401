//! Spawns a broker's background tasks, so that each one gets a reporter and none panics unnoticed.
//!
//! It does not restart a task.

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use super::{Subject, Task, TaskFailures, TaskReporter};
use crate::preemption::preemptible;

/// Adds background tasks to the set that the broker awaits at shutdown.
#[derive(Debug)]
pub struct Supervisor<'a> {
    tasks: &'a mut JoinSet<()>,
    failures: &'a TaskFailures,
}

impl<'a> Supervisor<'a> {
    pub const fn new(tasks: &'a mut JoinSet<()>, failures: &'a TaskFailures) -> Self {
        Self { tasks, failures }
    }

    /// Spawns a task, which records the outcome of each attempt with the reporter that it is given.
    pub fn spawn<F>(&mut self, task: Task, run: impl FnOnce(TaskReporter) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let running = run(self.failures.of(task).clone());
        self.spawn_boxed(task.name(), Box::pin(preemptible(running)));
    }

    /// Spawns a task that logs no error of its own: it cannot fail, it holds its reporters already, or health
    /// shows the state that it maintains.
    pub fn spawn_self_reporting(
        &mut self,
        name: &'static str,
        run: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, Box::pin(preemptible(run)));
    }

    fn spawn_boxed(&mut self, name: &'static str, run: BoxFuture<'static, ()>) {
        let reporter = self.failures.of(Task::Background).clone();
        self.tasks.spawn(async move {
            let _guard = PanicGuard { name, reporter };
            run.await;
        });
    }
}

struct PanicGuard {
    name: &'static str,
    reporter: TaskReporter,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.reporter.fail(&Subject::Other(self.name.to_owned()), &"it has panicked");
        }
    }
}
