//! Tests that a broker and its clients accept the files that `cert dev` creates.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::process::{Broker, Process};

fn ottla(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Starts a broker with the directory's config on a free port. Returns it with its address.
fn start(dir: &Path) -> (Process, String) {
    let config = dir.join("broker.properties");
    let mut command = ottla(&["dev", "--print", "json", "--config", config.to_str().unwrap()]);
    command.args(["--set", "listeners=SSL://localhost:0", "--set", "ottla.http.listener="]);
    let broker = Broker::start(&mut command);
    (broker.process, broker.bootstrap)
}

#[test]
fn cert_dev_creates_a_working_mutual_tls_setup() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("certs");
    let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let created = ottla(&["cert", "dev", "--dir", dir.to_str().unwrap()]).output().unwrap();
    assert!(created.status.success(), "{}", output_text(&created));
    for command in ["ottla dev --config", "--command-config"] {
        assert!(output_text(&created).contains(command), "{}", output_text(&created));
    }
    let (_server, address) = start(&dir);
    for settings in ["client.properties", "client.conf"] {
        let settings = path(settings);
        let args = ["cluster", "info", "-b", &address, "--command-config", &settings];
        let output = ottla(&args).output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }
    // The same certificates as inline PEM settings.
    let text = |name: &str| std::fs::read_to_string(path(name)).unwrap();
    let client = text("client.pem");
    let pem = [
        "security.protocol=SSL".to_owned(),
        format!("ssl.truststore.certificates={}", text("ca.pem")),
        format!("ssl.keystore.certificate.chain={client}"),
        format!("ssl.key.pem={client}"),
    ];
    let mut args = vec!["cluster", "info", "-b", &address];
    args.extend(pem.iter().flat_map(|setting| ["-X", setting.as_str()]));
    let output = ottla(&args).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));

    let ca = path("ca.pem");
    let trusted = format!("ssl.ca.location={ca}");
    let args = ["cluster", "info", "-b", &address, "-X", "security.protocol=SSL", "-X", &trusted];
    let anonymous = ottla(&args).args(["--timeout", "5s"]).output().unwrap();
    assert_eq!(anonymous.status.code(), Some(4), "{}", output_text(&anonymous));
}

#[test]
fn an_unreadable_file_in_a_ca_directory_is_named() {
    let dir = tempfile::TempDir::new().unwrap();
    std::os::unix::fs::symlink("missing", dir.path().join("ca.pem")).unwrap();
    std::fs::create_dir(dir.path().join("java")).unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let trusted = format!("ssl.ca.location={}", dir.path().display());
    let args = ["cluster", "info", "-b", &address, "-X", "security.protocol=SSL", "-X", &trusted];
    let text = output_text(&ottla(&args).output().unwrap());
    assert!(text.contains("ca.pem is skipped: No such file"), "{text}");
    assert!(text.contains("no readable PEM file") && !text.contains("java is skipped"), "{text}");
}
