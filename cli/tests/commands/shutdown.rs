//! Tests of server shutdown on signals and on the exit of the parent process.
//!
//! A client that does not read its responses makes a drain last as long as a test needs. The tests never
//! sleep; they wait for log lines and process exits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::{ChildStderr, ChildStdin, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::process::{Broker, Process, read_ready};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");
/// Enough requests that their responses overflow both socket buffers.
const REQUESTS: usize = 400;

/// A running `ottla serve`; killed when the test fails.
struct Server {
    process: Process,
    stdin: Option<ChildStdin>,
    stderr: BufReader<ChildStderr>,
    bootstrap: String,
    _data: tempfile::TempDir,
}

impl Server {
    fn start(flags: &[&str]) -> Self {
        Self::start_with(Command::new(OTTLA), flags)
    }

    /// Starts the server with `command`, which may be a wrapper that execs it.
    fn start_with(mut command: Command, flags: &[&str]) -> Self {
        let data = tempfile::tempdir().unwrap();
        command
            .args(["serve", "--print", "json", "--log", "info"])
            .args(["--set", "listeners=PLAINTEXT://127.0.0.1:0"])
            .args(["--set", "ottla.http.listener="])
            .args(["--set", &format!("log.dirs={}", data.path().display())])
            .args(flags)
            .env_clear()
            .stdin(Stdio::piped())
            .stderr(Stdio::piped());
        let Broker { mut process, bootstrap, .. } = Broker::start(&mut command);
        let stdin = process.0.stdin.take();
        let stderr = BufReader::new(process.0.stderr.take().unwrap());
        Self { process, stdin, stderr, bootstrap, _data: data }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }

    fn wait_for_log(&mut self, text: &str) {
        let mut line = String::new();
        while !line.contains(text) {
            line.clear();
            assert!(self.stderr.read_line(&mut line).unwrap() > 0, "no log line says {text:?}");
        }
    }

    /// The exit code; the rest of the log is read, so that it never blocks the process.
    fn wait_for_exit(mut self) -> Option<i32> {
        self.stderr.read_to_end(&mut Vec::new()).unwrap();
        self.process.0.wait().unwrap().code()
    }
}

/// A DescribeConfigs v1 request for the broker, with synonyms. The response has tens of kilobytes.
fn describe_configs(correlation: i32) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(32_i16.to_be_bytes());
    body.extend(1_i16.to_be_bytes());
    body.extend(correlation.to_be_bytes());
    body.extend((-1_i16).to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.push(4);
    body.extend(1_i16.to_be_bytes());
    body.extend(b"1");
    body.extend((-1_i32).to_be_bytes());
    body.push(1);
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

/// A client that has sent many requests and read only the first bytes of the responses.
fn stalled_client(bootstrap: &str) -> (TcpStream, u32) {
    let mut stream = TcpStream::connect(bootstrap).unwrap();
    let requests: Vec<u8> = (0..REQUESTS as i32).flat_map(describe_configs).collect();
    stream.write_all(&requests).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    (stream, u32::from_be_bytes(length))
}

#[test]
fn a_signal_drains_and_exits_with_zero() {
    let mut server = Server::start(&[]);
    let (mut client, mut length) = stalled_client(&server.bootstrap);
    server.signal(Signal::TERM);
    server.wait_for_log("draining");
    // Every accepted request gets a response: complete frames, in order, until EOF.
    let mut responses = 0_i32;
    loop {
        let mut response = vec![0; length as usize];
        client.read_exact(&mut response).unwrap();
        assert_eq!(response[..4], responses.to_be_bytes());
        responses += 1;
        let mut next = [0; 4];
        match client.read(&mut next).unwrap() {
            0 => break,
            read => client.read_exact(&mut next[read..]).unwrap(),
        }
        length = u32::from_be_bytes(next);
    }
    assert!(responses >= 1);
    assert_eq!(server.wait_for_exit(), Some(0));
}

#[test]
fn a_second_signal_ends_the_drain_at_once() {
    let mut server = Server::start(&[]);
    let (_client, _) = stalled_client(&server.bootstrap);
    server.signal(Signal::TERM);
    server.wait_for_log("draining");
    assert_eq!(server.process.0.try_wait().unwrap(), None, "it waits for the client");
    server.signal(Signal::TERM);
    assert_eq!(server.wait_for_exit(), Some(130));
}

#[test]
#[cfg(target_os = "linux")]
fn a_hang_up_drains_unless_it_is_ignored() {
    let mut command = Command::new("/usr/bin/env");
    command.args(["--default-signal=HUP", OTTLA]);
    let mut server = Server::start_with(command, &[]);
    server.signal(Signal::HUP);
    server.wait_for_log("SIGHUP");
    assert_eq!(server.wait_for_exit(), Some(0));
    // Ignore SIGHUP, as `nohup` does.
    let mut command = Command::new("/usr/bin/env");
    command.args(["--ignore-signal=HUP", OTTLA]);
    let mut server = Server::start_with(command, &[]);
    server.signal(Signal::HUP);
    server.signal(Signal::TERM);
    server.wait_for_log("SIGTERM");
    assert_eq!(server.wait_for_exit(), Some(0));
}

#[test]
fn the_service_manager_is_notified_when_ready() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut command = Command::new("/usr/bin/env");
    command.arg(format!("NOTIFY_SOCKET={}", path.display())).arg(OTTLA);
    let _server = Server::start_with(command, &[]);
    let mut printed = [0; 64];
    let length = manager.recv(&mut printed).unwrap();
    assert_eq!(&printed[..length], b"READY=1");
}

#[test]
fn exit_with_parent_stops_the_server_when_stdin_closes() {
    let mut server = Server::start(&["--exit-with-parent"]);
    drop(server.stdin.take());
    server.wait_for_log("the parent process is gone");
    assert_eq!(server.wait_for_exit(), Some(0));
}

#[test]
fn exit_with_parent_stops_the_server_when_the_parent_dies() {
    let script = "\"$0\" dev --port 0 --print json --exit-with-parent </dev/null & wait";
    let mut shell = Command::new("sh")
        .args(["-c", script, OTTLA])
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = shell.stdout.take().unwrap();
    let ready = read_ready(&mut stdout).unwrap();
    let bootstrap = ready["bootstrap"].as_str().unwrap();
    drop(TcpStream::connect(bootstrap).unwrap());
    shell.kill().unwrap();
    shell.wait().unwrap();
    // The server holds the write end of this pipe, so EOF means that it has exited.
    stdout.read_to_end(&mut Vec::new()).unwrap();
    assert!(TcpStream::connect(bootstrap).is_err(), "the listener is closed");
}

/// Sends a request to the control API of `ottla dev --control`, without reading the response.
fn send_control_request(control: &str, name: &str, parameters: &str) -> TcpStream {
    let (address, key) = control.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    let head = format!("POST /{key}/{name} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n");
    let request = format!("{head}Content-Length: {}\r\n\r\n{parameters}", parameters.len());
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

#[test]
fn pending_control_requests_do_not_prevent_a_clean_exit() {
    let mut command = Command::new(OTTLA);
    command
        .args(["dev", "--port", "0", "--print", "json", "--log", "error"])
        .args(["--exit-with-parent", "--control"])
        .env_clear()
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let Broker { mut process, ready, .. } = Broker::start(&mut command);
    let child = &mut process.0;
    let control = ready["control"].as_str().unwrap();
    let _waits: Vec<_> =
        (0..5).map(|_| send_control_request(control, "settled", r#"{"group":"nobody"}"#)).collect();
    // Responses to later requests show that the waits have started.
    for _ in 0..5 {
        let mut response = String::new();
        send_control_request(control, "seen", "{}").read_to_string(&mut response).unwrap();
        assert!(response.contains("requests"), "{response}");
    }
    drop(child.stdin.take());
    let mut printed = String::new();
    child.stderr.take().unwrap().read_to_string(&mut printed).unwrap();
    assert_eq!((printed.as_str(), child.wait().unwrap().code()), ("", Some(0)));
}

#[test]
fn two_brokers_of_dev_serve_while_either_is_down() {
    let mut command = Command::new(OTTLA);
    command.args(["dev", "--brokers", "2", "--port", "0", "--print", "json", "--control"]);
    let Broker { process: _running, bootstrap, ready } = Broker::start(command.env_clear());
    assert_eq!(bootstrap.split(',').count(), 2, "{bootstrap}");
    let ottla = |line: &str| {
        let mut command = Command::new(OTTLA);
        command.args(line.split(' ')).args(["-b", &bootstrap]).stdin(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let _is_not_read = child.stdin.take().unwrap().write_all(b"alone\n");
        assert!(child.wait().unwrap().success(), "{line}");
    };
    let act = |act: &str, broker: i32| {
        let parameters = format!(r#"{{"act":"{act}","broker":{broker}}}"#);
        let mut stream =
            send_control_request(ready["control"].as_str().unwrap(), "broker", &parameters);
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    };
    ottla("topic create t:2");
    for broker in [1, 2] {
        ottla(&format!("broker may-stop {broker} --wait"));
        act("kill", broker);
        ottla("produce t");
        act("start", broker);
    }
}

#[test]
fn a_taken_http_port_names_its_setting() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let http = format!("ottla.http.listener={}", taken.local_addr().unwrap());
    let done = Command::new(OTTLA)
        .args(["dev", "--port", "0", "--set", &http])
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let words = String::from_utf8(done.stderr).unwrap();
    assert!(words.contains("in use") && words.contains("set ottla.http.listener"), "{words}");
}

#[test]
fn a_taken_http_port_falls_back_to_a_free_one_if_that_is_allowed() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut command = Command::new(OTTLA);
    command.args(["dev", "--port=0", "--set=ottla.http.port.fallback=true"]).env_clear();
    let broker = Broker::start(command.arg(format!("--set=ottla.http.listener={address}")));
    let http = broker.ready["http"].as_str().unwrap().strip_prefix("http://").unwrap();
    assert_ne!(http, address);
    std::net::TcpStream::connect(http).unwrap();
}

#[test]
fn brokers_of_one_process_do_not_wait_for_one_that_cannot_start() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let done = Command::new(OTTLA)
        .args(["dev", "--brokers", "3", "--port", &port, "--set", "ottla.http.listener="])
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let words = String::from_utf8(done.stderr).unwrap();
    assert!(!done.status.success(), "{words}");
    assert!(words.contains(&port) && words.contains("in use"), "{words}");
}
