//! Compiles the crate as each kind of build does, to test in which of them a bug can be active.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

use std::process::Command;

const PROGRAM: &str = r#"
fn main() {
    let active = || PlantedBug::ALL.iter().filter(|bug| bug.is_active()).count();
    let activation = PlantedBug::NoDedup.activate();
    print!("{}", active());
    drop(activation);
    print!(" {}", active());
    knobs::Knob::OpenFiles.set(2);
    print!(" {}", knobs::Knob::OpenFiles.limit(9_u32));
}"#;

/// How many bugs are active while one is activated and afterwards, and a knob's value once it is set. `None`
/// if the program does not compile.
fn active_bugs(flags: &[&str]) -> Option<String> {
    let dir = tempfile::tempdir().unwrap();
    let (source, program) = (dir.path().join("main.rs"), dir.path().join("main"));
    std::fs::write(&source, [include_str!("../src/lib.rs"), PROGRAM].concat()).unwrap();
    std::fs::write(dir.path().join("knobs.rs"), include_str!("../src/knobs.rs")).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.arg("--edition=2024").args(flags).arg(&source).arg("-o").arg(&program);
    rustc.output().unwrap().status.success().then_some(())?;
    Some(String::from_utf8(Command::new(program).output().unwrap().stdout).unwrap())
}

#[test]
fn a_bug_needs_both_the_feature_and_debug_assertions() {
    let feature = "--cfg=feature=\"switch\"";
    assert_eq!(active_bugs(&[feature]).as_deref(), Some("1 0 2"));
    assert_eq!(active_bugs(&[feature, "-O"]).as_deref(), Some("0 0 9"));
    assert_eq!(active_bugs(&[]), None);
}
