//! Runs `config check` on files with the settings that Strimzi, Bitnami's chart, cp-ansible and Koperator
//! generate. Kafka 4.4's `KafkaConfig` accepts them all, once their placeholders are resolved.
//!
//! `generated/answers.txt` has each file's exit code, and the start of every warning and error.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

const WORDS_KEPT: usize = 8;

fn check(dir: &Path, file: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(["config", "check", file]).current_dir(dir).env_clear();
    command.env("CERTS_STORE_PASSWORD", "changeit");
    if file == "role-jaas.properties" {
        command.env("KAFKA_OPTS", "-Djava.security.auth.login.config=role-jaas.conf");
    }
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let text = text.replace(dir.to_str().unwrap(), "DIR").replace(&format!("{file}:"), "line ");
    let mut answer = format!("{file}: exit code {}\n", output.status.code().unwrap());
    for line in text.lines().filter(|line| line.starts_with("warning") || line.starts_with("error"))
    {
        let words: Vec<&str> = line.split(' ').take(WORDS_KEPT).collect();
        writeln!(answer, "  {}", words.join(" ")).unwrap();
    }
    answer
}

#[test]
fn what_cannot_be_honoured_in_a_generated_file_is_named() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/generated");
    let dir = tempfile::tempdir().unwrap();
    let mut files = Vec::new();
    for entry in std::fs::read_dir(&source).unwrap().map(Result::unwrap) {
        let (name, bytes) =
            (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap());
        let filled =
            str::from_utf8(&bytes).map(|text| text.replace("@DIR@", dir.path().to_str().unwrap()));
        std::fs::write(
            dir.path().join(&name),
            filled.map_or_else(|_| bytes.clone(), String::into_bytes),
        )
        .unwrap();
        files.extend(name.ends_with(".properties").then_some(name));
    }
    files.sort();
    let answers: String = files.iter().map(|file| check(dir.path(), file)).collect();
    let expected = std::fs::read_to_string(source.join("answers.txt")).unwrap();
    assert!(answers == expected, "the answers are now:\n{answers}");
}
