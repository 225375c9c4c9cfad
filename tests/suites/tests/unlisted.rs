//! Finds tests that cargo would never build: `autotests = false` and `test = false` skip them without a warning.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

fn rust_files(folder: &Path, is_recursive: bool) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let files_of = |path: PathBuf| match path.extension() {
        Some(extension) if extension == "rs" => vec![path],
        _ if is_recursive => rust_files(&path, true),
        _ => vec![],
    };
    entries.flat_map(files_of).collect()
}

/// Returns the files of a package, as `cargo metadata` describes it, whose tests are in no test program.
fn unlisted(package: &Value) -> Vec<PathBuf> {
    let path = |text: &Value| PathBuf::from(text.as_str().unwrap_or_default());
    let read = |file: &PathBuf| std::fs::read_to_string(file).unwrap_or_default();
    let has_tests = |file: &PathBuf| read(file).contains("#[test]") || read(file).contains("#[tokio::test");
    let folder = path(&package["manifest_path"]).with_file_name("");
    let targets = package["targets"].as_array().into_iter().flatten();
    let roots: Vec<PathBuf> =
        targets.filter(|target| target["test"] == true).map(|target| path(&target["src_path"])).collect();
    let declarations: String = roots.iter().map(read).collect();
    let is_listed = |file: &PathBuf| {
        let module = file.file_stem().unwrap_or_default().display();
        roots.contains(file) || declarations.contains(&format!("mod {module};"))
    };
    let mut files = rust_files(&folder.join("tests"), false);
    files.retain(|file| !is_listed(file));
    if !roots.iter().any(|root| root.starts_with(folder.join("src"))) {
        files.extend(rust_files(&folder.join("src"), true));
    }
    files.retain(has_tests);
    files
}

#[test]
fn every_test_is_in_a_test_program() -> anyhow::Result<()> {
    let output =
        Command::new(env!("CARGO")).args(["metadata", "--no-deps", "--offline", "--format-version=1"]).output()?;
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().expect("cargo lists the packages");
    let files: Vec<PathBuf> = packages.iter().flat_map(unlisted).collect();
    assert!(files.is_empty(), "add a `mod` line to tests/all.rs, or remove `test = false` from Cargo.toml: {files:?}");
    Ok(())
}

#[test]
fn skipped_files_are_found() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name);
    for name in ["src", "tests"] {
        std::fs::create_dir(path(name))?;
    }
    for name in ["src/lib.rs", "tests/listed.rs", "tests/new.rs"] {
        std::fs::write(path(name), "#[test]")?;
    }
    std::fs::write(path("tests/all.rs"), "mod listed;")?;
    let target = |name, test| serde_json::json!({"src_path": path(name), "test": test});
    let targets = [target("src/lib.rs", false), target("tests/all.rs", true)];
    let package = serde_json::json!({"manifest_path": path("Cargo.toml"), "targets": targets});
    assert_eq!(unlisted(&package), [path("tests/new.rs"), path("src/lib.rs")]);
    Ok(())
}
