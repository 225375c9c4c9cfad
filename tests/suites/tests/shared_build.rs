//! Tests of `tests/setup/build` with real cargo, on a small workspace with several checkouts.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

const SETUP: &str = r#"
mkdir -p a/src a/data a/tests/setup && cd a
cp "$REPOSITORY"/tests/setup/{build,compiler,source_times.py} tests/setup
cp "$REPOSITORY"/{clippy.toml,rust-toolchain.toml} .
printf '[package]\nname = "all-features"\nedition = "2024"\n[features]\nplanted = []\n[workspace]\n' >Cargo.toml
echo 'fn main() { println!("one {}", env!("FILES")); }' >src/main.rs
echo 'fn main() { let count = std::fs::read_dir("data").into_iter().flatten().count();
  println!("cargo::rerun-if-changed=data\ncargo::rustc-env=FILES={count}"); }' >build.rs
cargo generate-lockfile --offline
"#;

/// A folder with checkouts and their one build.
struct Checkouts(TempDir);

impl Checkouts {
    /// Makes the checkout `a`, and builds it.
    fn new() -> Self {
        let checkouts = Self(tempfile::tempdir().expect("a folder"));
        checkouts.shell(SETUP);
        assert!(checkouts.run("a").contains("one 0"));
        checkouts
    }

    /// Runs a script, and returns all of its output.
    fn shell(&self, script: &str) -> String {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut command = Command::new("bash");
        command.args(["-euc", &format!("exec 2>&1; {script}")]).current_dir(self.0.path());
        command.env("REPOSITORY", repository).env("CARGO_TARGET_DIR", self.0.path().join("the build"));
        let output = command.output().expect("bash runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{text}");
        text
    }

    fn run(&self, checkout: &str) -> String {
        self.shell(&format!(
            "cd {checkout}; source tests/setup/build; use_build; recording_sources cargo_with_features run"
        ))
    }
}

#[test]
fn new_checkout_compiles_nothing() {
    let checkouts = Checkouts::new();
    for (script, checkout) in [("cp -r a b; rm -r a", "b"), ("mv b c; cp -r c b", "b")] {
        checkouts.shell(script);
        let output = checkouts.run(checkout);
        assert!(output.contains("one 0") && !output.contains("Compiling"), "{output}");
    }
}

#[test]
fn older_checkout_runs_its_own_code() {
    let checkouts = Checkouts::new();
    checkouts.shell("cp -r a b; sed -i s/one/two/ b/src/main.rs; touch b/data/new");
    assert!(checkouts.run("b").contains("two 1"));
    assert!(checkouts.run("a").contains("one 0"));
}

#[test]
fn restored_file_with_an_old_time_is_compiled() {
    let checkouts = Checkouts::new();
    checkouts.shell("cp -p a/src/main.rs backup; sed -i s/one/two/ a/src/main.rs");
    assert!(checkouts.run("a").contains("two 0"));
    checkouts.shell("mv backup a/src/main.rs");
    assert!(checkouts.run("a").contains("one 0"));
}

#[test]
fn unrecorded_build_hides_no_edit() {
    let checkouts = Checkouts::new();
    checkouts.shell("cp -r a b; sed -i s/one/two/ b/src/main.rs; touch a/src/main.rs");
    checkouts.shell("cd a; source tests/setup/build; use_build; cargo_with_features build");
    assert!(checkouts.run("b").contains("two 0"));
}

#[test]
fn damaged_record_compiles_everything() {
    let checkouts = Checkouts::new();
    checkouts.shell("sed -i s/one/two/ a/src/main.rs; touch -d 2020-01-01 a/src/main.rs; : >'the build/sources.json'");
    assert!(checkouts.run("a").contains("two 0"));
}
