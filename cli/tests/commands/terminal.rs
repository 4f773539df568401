//! Tests of interactive behaviour in a pseudo-terminal: text instead of JSON, typed input and confirmation
//! prompts.
//!
//! Output for scripts is compared with files in the `snapshots` tests, not here.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use ottla_harness::blocking::TestCluster;
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Longer than the delay before the progress line appears.
const TYPING_TIME: Duration = Duration::from_millis(1_500);

/// `ottla` in a terminal of its own; killed when the test fails.
struct Session {
    child: Child,
    screen: File,
    seen: String,
}

impl Session {
    fn start(args: &str, bootstrap: &str) -> Self {
        let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&screen).unwrap();
        unlockpt(&screen).unwrap();
        let name = ptsname(&screen, Vec::new()).unwrap();
        let terminal =
            OpenOptions::new().read(true).write(true).open(name.to_str().unwrap()).unwrap();
        let size = Winsize { ws_row: 25, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&terminal, size).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(args.split(' '))
            .env_clear()
            .env("OTTLA_BOOTSTRAP_SERVERS", bootstrap)
            .stdin(terminal.try_clone().unwrap())
            .stdout(terminal.try_clone().unwrap())
            .stderr(terminal)
            .spawn()
            .unwrap();
        Self { child, screen: File::from(screen), seen: String::new() }
    }

    fn type_text(&mut self, text: &str) {
        self.screen.write_all(text.as_bytes()).unwrap();
    }

    /// Reads until the screen shows `text`, or with `None` until the program exits.
    fn read_until(&mut self, text: Option<&str>) {
        let mut buffer = [0; 4096];
        while text.is_none_or(|text| !self.seen.contains(text)) {
            // Linux returns an error instead of EOF once no process has the terminal open.
            let read = self.screen.read(&mut buffer).unwrap_or(0);
            if read == 0 {
                assert_eq!(text, None, "it ended: {}", self.seen);
                return;
            }
            self.seen.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
    }

    /// Everything that the screen showed, and the exit code.
    fn finish(mut self) -> (String, Option<i32>) {
        self.read_until(None);
        let code = self.child.wait().unwrap().code();
        (std::mem::take(&mut self.seen), code)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _gone_already = self.child.kill();
        let _reaped_already = self.child.wait();
    }
}

#[test]
fn dev_prints_only_its_addresses_and_example_commands() {
    let mut session = Session::start("dev --port 0", "");
    session.read_until(Some("ottla consume hello -e -b 127.0.0.1:"));
    kill_process(Pid::from_child(&session.child), Signal::TERM).unwrap();
    let (seen, code) = session.finish();
    assert!(seen.starts_with("ready in "), "{seen}");
    assert_eq!(code, Some(0));
}

#[test]
fn progress_does_not_overwrite_typed_records() {
    let cluster = TestCluster::start().unwrap();
    let mut session = Session::start("produce t", cluster.bootstrap());
    let started = Instant::now();
    let mut typed = String::new();
    while started.elapsed() < TYPING_TIME {
        let line = format!("line {}", typed.len());
        session.type_text(&format!("{line}\n"));
        typed.push_str(&format!("{line}\r\n"));
        session.read_until(Some(&typed));
        // Paces a poll of the clock.
        std::thread::sleep(Duration::from_millis(50));
    }
    session.type_text("\x04");
    let (seen, code) = session.finish();
    assert!(seen.starts_with(&typed) && !seen.contains("produced"), "{seen:?}");
    assert_eq!(code, Some(0));
}

#[test]
fn records_cannot_control_the_terminal_and_stay_exact_in_a_pipe() {
    const VALUE: &str = "\x1b]0;title\x07\u{9b}2J";
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    cluster.produce("t", 0, &[(b"k", VALUE.as_bytes())]).unwrap();
    for options in ["", " --format json", " --format tsv", " -f %v{json}"] {
        let (seen, code) =
            Session::start(&format!("consume t -e{options}"), cluster.bootstrap()).finish();
        assert!(seen.contains("title") && !seen.contains(['\x1b', '\x07', '\u{9b}']), "{seen:?}");
        assert_eq!(code, Some(0));
    }
    let mut piped = Command::new(env!("CARGO_BIN_EXE_ottla"));
    piped.args(["consume", "t", "-e", "-b", cluster.bootstrap()]).env_clear();
    assert_eq!(piped.output().unwrap().stdout, format!("{VALUE}\n").as_bytes());
}

#[test]
fn ctrl_c_cancels_a_confirmation_prompt() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let mut session = Session::start("topic delete t", cluster.bootstrap());
    session.read_until(Some("This cannot be undone. [y/N] "));
    kill_process(Pid::from_child(&session.child), Signal::INT).unwrap();
    assert_eq!(session.finish().1, Some(130));
    assert!(cluster.records("t").is_ok(), "the topic still exists");
}

#[test]
fn destructive_commands_ask_for_confirmation() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    for (answer, wanted, code) in [("n\n", "nothing was changed", 2), ("y\n", "deleted", 0)] {
        let mut session = Session::start("topic delete t", cluster.bootstrap());
        session.read_until(Some("This cannot be undone. [y/N] "));
        session.type_text(answer);
        let (seen, ended) = session.finish();
        assert!(seen.contains(wanted), "{seen}");
        assert_eq!(ended, Some(code), "{seen}");
    }
}
