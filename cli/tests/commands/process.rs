//! Starts brokers as processes, and ends every process that a test leaves running.

use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

/// A process that is killed when the test ends or fails.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _reaped_already = self.0.wait();
    }
}

/// A running `ottla dev` or `ottla serve`.
pub(crate) struct Broker {
    pub(crate) process: Process,
    pub(crate) bootstrap: String,
    /// The JSON that it printed when it was ready.
    pub(crate) ready: Value,
}

impl Broker {
    /// Runs `command` and waits until the broker is ready. The caller chooses stdin and stderr.
    #[track_caller]
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::try_start(command).expect("the broker did not start")
    }

    /// As [`Self::start`]; `None` if the process ends instead.
    pub(crate) fn try_start(command: &mut Command) -> Option<Self> {
        let mut process = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        let ready = read_ready(process.0.stdout.as_mut().unwrap())?;
        let bootstrap = ready["bootstrap"].as_str().unwrap().to_owned();
        Some(Self { process, bootstrap, ready })
    }
}

/// The line of JSON that a broker prints when it is ready.
pub(crate) fn read_ready(stdout: impl Read) -> Option<Value> {
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).unwrap();
    serde_json::from_str(&line).ok()
}
