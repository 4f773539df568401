//! What every command gets: settings, output choices and consent.
//!
//! Owns: the connection to the cluster, the rule when a change needs a yes, and warnings to stderr.
//! Never: renders reports. Invariant: nothing is destroyed without `--yes` or an answer on a
//! terminal.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use ottla_client::Client;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Format, Report, TableStyle};
use crate::position::Clock;
use crate::settings::Settings;

/// Between two looks at what is waited for.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The options of commands that change something.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DryRun {
    /// Show what would be done, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The options of commands that destroy something.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Danger {
    /// Show what would be destroyed, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) format: Format,
    pub(crate) style: TableStyle,
}

/// Whether a command waits for the end of what it has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    Not,
    /// Until then, which `--timeout` says; else as long as it takes.
    Until(Option<Instant>),
}

impl Wait {
    /// Looks until it is `done`; false where there is no time left for it.
    pub(crate) async fn until(
        self,
        done: impl AsyncFn() -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        let Self::Until(end) = self else { return Ok(true) };
        while !done().await? {
            if end.is_some_and(|end| Instant::now() >= end) {
                return Ok(false);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(true)
    }
}

/// What the user says to a plan.
#[derive(Debug)]
pub(crate) enum Consent {
    Given,
    /// This report instead of the deed.
    Withheld(Box<Report>),
}

impl Context {
    pub(crate) async fn client(&self) -> Result<Arc<Client>, Failure> {
        let options = self.settings.client_options()?;
        Ok(Client::connect(options).await?)
    }

    pub(crate) fn wait(&self, wanted: bool) -> Wait {
        let end = || self.settings.timeout.map(|timeout| Instant::now() + timeout);
        if wanted { Wait::Until(end()) } else { Wait::Not }
    }

    pub(crate) fn clock() -> Clock {
        Clock::system()
    }

    /// Asks before `plan` is carried out. `question` names the deed, such as "Delete 2 topics".
    pub(crate) fn consent(&self, plan: Report, danger: Danger, question: &str) -> Consent {
        if danger.dry_run {
            return Consent::Withheld(Box::new(Report { dry_run: true, ..plan }));
        }
        if danger.yes {
            return Consent::Given;
        }
        let interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if !interactive {
            let failure = Failure::new(
                "CONSENT_NEEDED",
                format!(
                    "{question}: this cannot be undone, and there is no terminal to confirm it"
                ),
                Exit::Usage,
            );
            let failure = failure.fix("confirm with --yes, or preview with --dry-run");
            return Consent::Withheld(Box::new(plan.with_errors(vec![failure])));
        }
        let mut err = std::io::stderr().lock();
        let table = plan.render(Format::Table, self.style);
        let notes: String = plan.notes.iter().map(|note| output::lines(note) + "\n").collect();
        let question = output::visible(question);
        write!(err, "{table}{notes}{question}? This cannot be undone. [y/N] ").ok();
        err.flush().ok();
        // Whoever interrupts has the last word there.
        drop(err);
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).ok();
        if matches!(answer.trim(), "y" | "Y" | "yes") {
            return Consent::Given;
        }
        let failure = Failure::new("DECLINED", "nothing was changed", Exit::Usage);
        Consent::Withheld(Box::new(Report::failed(plan.command, failure)))
    }
}

/// A line on stderr that does not end the command.
pub(crate) fn warn(text: &str) {
    // Without a stderr there is nobody to warn.
    writeln!(std::io::stderr(), "warning: {}", output::lines(text)).ok();
}
