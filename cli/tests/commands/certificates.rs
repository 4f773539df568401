//! A trusted set-up by one command: what `cert dev` makes, a broker and clients understand.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;

/// Killed when the test ends.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _reaped_already = self.0.wait();
    }
}

fn ottla(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// The broker of the folder's settings, on a free port, and where it is.
fn start(folder: &Path) -> (Server, String) {
    let config = folder.join("broker.properties");
    let mut command = ottla(&["dev", "--print", "json", "--config", config.to_str().unwrap()]);
    command.args(["--set", "listeners=SSL://localhost:0", "--set", "ottla.http.listener="]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let server = Server(child);
    let ready: Value = serde_json::from_str(&line).unwrap();
    (server, ready["bootstrap"].as_str().unwrap().to_owned())
}

#[test]
fn one_command_makes_a_set_up_that_a_broker_and_its_clients_trust() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("certs");
    let of = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let made = ottla(&["cert", "dev", "--dir", folder.to_str().unwrap()]).output().unwrap();
    assert!(made.status.success(), "{}", said(&made));
    for command in ["ottla dev --config", "--command-config"] {
        assert!(said(&made).contains(command), "{}", said(&made));
    }
    let (_server, address) = start(&folder);
    for settings in ["client.properties", "client.conf"] {
        let settings = of(settings);
        let words = ["cluster", "info", "-b", &address, "--command-config", &settings];
        let told = ottla(&words).output().unwrap();
        assert!(told.status.success(), "{}", said(&told));
    }
    // The same files as PEM in the settings themselves.
    let text = |name: &str| std::fs::read_to_string(of(name)).unwrap();
    let client = text("client.pem");
    let pem = [
        "security.protocol=SSL".to_owned(),
        format!("ssl.truststore.certificates={}", text("ca.pem")),
        format!("ssl.keystore.certificate.chain={client}"),
        format!("ssl.key.pem={client}"),
    ];
    let mut words = vec!["cluster", "info", "-b", &address];
    words.extend(pem.iter().flat_map(|setting| ["-X", setting.as_str()]));
    let told = ottla(&words).output().unwrap();
    assert!(told.status.success(), "{}", said(&told));

    let ca = of("ca.pem");
    let trusted = format!("ssl.ca.location={ca}");
    let words = ["cluster", "info", "-b", &address, "-X", "security.protocol=SSL", "-X", &trusted];
    let stranger = ottla(&words).args(["--timeout", "5s"]).output().unwrap();
    assert_eq!(stranger.status.code(), Some(4), "{}", said(&stranger));
}
