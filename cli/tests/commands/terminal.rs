//! What somebody at a terminal sees, who gets text where scripts get JSON, and questions.
//!
//! Owns: pseudo-terminals with the binary in them, and what a person would type. Never: compares with
//! files (the snapshots do that for scripts).

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use ottla_harness::blocking::TestCluster;
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Longer than progress stays quiet.
const TYPING: Duration = Duration::from_millis(1_500);

/// `ottla` in a terminal of its own; killed when the test fails.
struct Session {
    child: Child,
    screen: File,
    seen: String,
}

impl Session {
    fn start(words: &str, bootstrap: &str) -> Self {
        let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&screen).unwrap();
        unlockpt(&screen).unwrap();
        let name = ptsname(&screen, Vec::new()).unwrap();
        let terminal =
            OpenOptions::new().read(true).write(true).open(name.to_str().unwrap()).unwrap();
        let size = Winsize { ws_row: 25, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&terminal, size).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(words.split(' '))
            .env_clear()
            .env("OTTLA_BOOTSTRAP_SERVERS", bootstrap)
            .stdin(terminal.try_clone().unwrap())
            .stdout(terminal.try_clone().unwrap())
            .stderr(terminal)
            .spawn()
            .unwrap();
        Self { child, screen: File::from(screen), seen: String::new() }
    }

    fn types(&mut self, text: &str) {
        self.screen.write_all(text.as_bytes()).unwrap();
    }

    /// Reads until the screen shows `text`, or, without one, until the program is gone.
    fn shows(&mut self, text: Option<&str>) {
        let mut more = [0; 4096];
        while text.is_none_or(|text| !self.seen.contains(text)) {
            // Linux ends a terminal that nobody has open any more with an error.
            let read = self.screen.read(&mut more).unwrap_or(0);
            if read == 0 {
                assert_eq!(text, None, "it ended: {}", self.seen);
                return;
            }
            self.seen.push_str(&String::from_utf8_lossy(&more[..read]));
        }
    }

    /// Everything that the screen showed, and the exit code.
    fn end(mut self) -> (String, Option<i32>) {
        self.shows(None);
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
fn a_broker_says_where_it_listens_and_a_line_to_copy_and_nothing_else() {
    let mut session = Session::start("dev --port 0", "");
    session.shows(Some("ottla consume hello -e -b 127.0.0.1:"));
    kill_process(Pid::from_child(&session.child), Signal::TERM).unwrap();
    let (seen, code) = session.end();
    assert!(seen.starts_with("ready in "), "{seen}");
    assert_eq!(code, Some(0));
}

#[test]
fn typed_records_are_not_written_over() {
    let cluster = TestCluster::start().unwrap();
    let mut session = Session::start("produce t", cluster.bootstrap());
    let begun = Instant::now();
    let mut typed = String::new();
    while begun.elapsed() < TYPING {
        let line = format!("line {}", typed.len());
        session.types(&format!("{line}\n"));
        typed.push_str(&format!("{line}\r\n"));
        session.shows(Some(&typed));
        // Paces a poll of the clock.
        std::thread::sleep(Duration::from_millis(50));
    }
    session.types("\x04");
    let (seen, code) = session.end();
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
            Session::start(&format!("consume t -e{options}"), cluster.bootstrap()).end();
        assert!(seen.contains("title") && !seen.contains(['\x1b', '\x07', '\u{9b}']), "{seen:?}");
        assert_eq!(code, Some(0));
    }
    let mut piped = Command::new(env!("CARGO_BIN_EXE_ottla"));
    piped.args(["consume", "t", "-e", "-b", cluster.bootstrap()]).env_clear();
    assert_eq!(piped.output().unwrap().stdout, format!("{VALUE}\n").as_bytes());
}

#[test]
fn a_question_can_be_left_alone() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let mut session = Session::start("topic delete t", cluster.bootstrap());
    session.shows(Some("This cannot be undone. [y/N] "));
    kill_process(Pid::from_child(&session.child), Signal::INT).unwrap();
    assert_eq!(session.end().1, Some(130));
    assert!(cluster.records("t").is_ok(), "it is there");
}

#[test]
fn what_destroys_is_asked_about() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    for (answer, wanted, code) in [("n\n", "nothing was changed", 2), ("y\n", "deleted", 0)] {
        let mut session = Session::start("topic delete t", cluster.bootstrap());
        session.shows(Some("This cannot be undone. [y/N] "));
        session.types(answer);
        let (seen, ended) = session.end();
        assert!(seen.contains(wanted), "{seen}");
        assert_eq!(ended, Some(code), "{seen}");
    }
}
