//! Public manifests, as their authors wrote them. They are not part of this repository: the test
//! reads the directory in `TIDEWATER_MANIFESTS`.

use std::path::{Path, PathBuf};

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let all = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml")).collect()
}

/// Returns true if an error is about a file that no API server accepts as a job, or that needs a fleet's definitions.
fn is_no_job(error: &str) -> bool {
    ["not YAML", "placeholder", "no object is a job", "`tidewater kinds"].iter().any(|words| error.contains(words))
}

#[test]
#[ignore = "needs TIDEWATER_MANIFESTS"]
fn nearly_all_public_manifests_are_accepted() {
    let (mut accepted, mut rejected) = (0, vec![]);
    for file in files(Path::new(&std::env::var("TIDEWATER_MANIFESTS").unwrap())) {
        match super::read(std::fs::read(&file).unwrap()) {
            Ok(_) => accepted += 1,
            Err(errors) if errors.iter().any(|error| is_no_job(error)) => {}
            Err(errors) => rejected.push(format!("{}: {errors:?}", file.display())),
        }
    }
    assert!(accepted > 0 && accepted * 100 >= (accepted + rejected.len()) * 95, "{accepted} accepted; {rejected:#?}");
}
