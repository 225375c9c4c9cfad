//! The page on faults and invariants names the tests that cover each. The names come from comments
//! in the sources: `// Covers: faults 6, 17; invariant 1.` stands above a test, or above a part of
//! the simulation.
//!
//! `FAULTS_PAGE=write` writes the page.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const PAGE: &str = "docs/design/faults.md";
const MARKER: &str = "// Covers: ";

/// A fault or an invariant: its kind and number.
type Item = (&'static str, u32);
/// The tests of each item, by file.
type Coverage = BTreeMap<Item, BTreeMap<String, Vec<String>>>;

#[test]
fn faults_page_matches_coverage_markers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut coverage = Coverage::new();
    let mut files = Vec::new();
    sources(&root, &mut files);
    for file in files {
        let text = std::fs::read_to_string(&file).expect("a source is readable");
        if text.contains(MARKER) {
            let name = file.strip_prefix(&root).expect("it is in the repository").display().to_string();
            collect(&name, &text, &registrations(&file), &mut coverage)
                .unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }
    let page = std::fs::read_to_string(root.join(PAGE)).expect("the page exists");
    let expected = with_tests(&page, coverage).unwrap_or_else(|error| panic!("{PAGE}: {error}"));
    if std::env::var("FAULTS_PAGE").is_ok_and(|value| value == "write") {
        std::fs::write(root.join(PAGE), expected).expect("the page is writable");
    } else if page != expected {
        let changed: Vec<&str> = expected.lines().filter(|line| !page.contains(line)).collect();
        panic!("{PAGE} is outdated; FAULTS_PAGE=write with this test writes it. New lines:\n{}", changed.join("\n"));
    }
}

#[test]
fn stray_markers_and_uncovered_items_are_detected() {
    let read = |text: &str, registrations: &str| {
        let mut coverage = Coverage::new();
        collect("a/tests/b.rs", text, registrations, &mut coverage).map(|()| coverage)
    };
    let test = "// Covers: faults 1, 2; invariant 1.\n#[test]\nfn holds() {}\n";
    let coverage = read(test, "").expect("a test");
    assert_eq!(coverage.keys().copied().collect::<Vec<_>>(), [("fault", 1), ("fault", 2), ("invariant", 1)]);
    let listed = "/// Doc.\n// Covers: fault 1.\npub fn holds() {}\n";
    assert!(read(listed, "b::holds),").is_ok());
    assert!(read(listed, "b::holds_too),").expect_err("nobody runs it").contains("holds"));
    assert!(read("// Covers: fault one.\n#[test]\nfn holds() {}\n", "").is_err());

    let page = "## Faults\n| 1 | a | |\n| 2 | b | none: why |\n## Invariants\n| 1 | c | `old` |\n";
    let written = with_tests(page, coverage.clone()).expect("all are covered");
    assert_eq!(written.matches("`a/tests/b.rs`: `holds`").count(), 3, "{written}");
    let uncovered = format!("{page}| 2 | d | `gone` |\n");
    assert!(with_tests(&uncovered, coverage.clone()).expect_err("no test").contains("invariant 2"));
    assert!(with_tests(&format!("{page}| 2 | d | none: why |\n"), coverage.clone()).is_ok());
    let unknown = page.replace("| 2 | b | none: why |\n", "");
    assert!(with_tests(&unknown, coverage).expect_err("no row").contains("fault 2"));
}

/// Finds all Rust files below a folder.
fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder is readable").flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_string_lossy();
        // This file has markers as examples.
        if name.starts_with('.') || name == "target" || path.ends_with("tests/suites/tests/faults.rs") {
            continue;
        }
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => sources(&path, found),
            _ if name.ends_with(".rs") => found.push(path),
            _ => {}
        }
    }
}

/// Returns the file that lists the tests of another one, for test programs with their own `main`.
fn registrations(file: &Path) -> String {
    let mut folders = file.ancestors().skip(1).take(2);
    let list_in =
        |folder: &Path| ["list.rs", "main.rs"].iter().find_map(|name| std::fs::read_to_string(folder.join(name)).ok());
    folders.find_map(list_in).unwrap_or_default()
}

/// Adds the tests with markers in a file.
fn collect(name: &str, text: &str, registrations: &str, coverage: &mut Coverage) -> Result<(), String> {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    for (place, line) in lines.iter().enumerate() {
        let Some(items) = line.strip_prefix(MARKER) else { continue };
        let is_code = |line: &&&str| !line.starts_with("//") && !line.starts_with("#[");
        let code = lines[place..].iter().find(is_code).ok_or_else(|| format!("nothing follows {line:?}"))?;
        let words: Vec<&str> = code.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let after = |word| words.iter().position(|found| *found == word).and_then(|at| words.get(at + 1));
        let test = after("fn").or_else(|| after("for")).or_else(|| after("enum"));
        let test = (*test.ok_or_else(|| format!("{line:?} is not above a test"))?).to_owned();
        let module = Path::new(name.trim_end_matches("/mod.rs")).file_stem().unwrap_or_default().to_string_lossy();
        let listed = format!("{module}::{test}");
        let is_listed = registrations.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).any(|w| w == listed);
        let attributes = lines[place..].iter().take_while(|line| *line != code);
        let is_test = attributes.into_iter().any(|line| line.starts_with("#[") && line.contains("test]"));
        // The simulation runs its faults and invariants together.
        if !is_test && !is_listed && after("fn").is_some() {
            return Err(format!("{test} has a marker, but no test program runs it"));
        }
        for item in parse(items).ok_or_else(|| format!("{line:?}: write, for example, faults 1, 2; invariant 3."))? {
            coverage.entry(item).or_default().entry(name.to_owned()).or_default().push(test.clone());
        }
    }
    Ok(())
}

/// Parses `faults 1, 2; invariant 3.`
fn parse(text: &str) -> Option<Vec<Item>> {
    let mut items = Vec::new();
    for part in text.strip_suffix('.')?.split("; ") {
        let (kind, numbers) = part.split_once(' ')?;
        let kind = ["fault", "invariant"].into_iter().find(|known| kind.trim_end_matches('s') == *known)?;
        for number in numbers.split(", ") {
            items.push((kind, number.parse().ok()?));
        }
    }
    Some(items)
}

/// Returns the page with the tests of each item in the last column of its row. Items without a test
/// have a reason there.
fn with_tests(page: &str, mut coverage: Coverage) -> Result<String, String> {
    let (mut written, mut kind) = (String::new(), "");
    for line in page.lines() {
        kind = match line {
            "## Faults" => "fault",
            "## Invariants" => "invariant",
            _ => kind,
        };
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        match cells[..] {
            ["", number, what, tests, ""] if number.parse::<u32>().is_ok() => {
                let number = number.parse().unwrap_or_default();
                let found = coverage.remove(&(kind, number));
                let tests = match found {
                    Some(files) => {
                        let of_file = |(file, tests): (&String, &Vec<String>)| {
                            format!(
                                "`{file}`: {}",
                                tests.iter().map(|t| format!("`{t}`")).collect::<Vec<_>>().join(", ")
                            )
                        };
                        files.iter().map(of_file).collect::<Vec<_>>().join("; ")
                    }
                    None if tests.starts_with("none: ") => tests.to_owned(),
                    None => {
                        return Err(format!(
                            "{kind} {number} ({what}) has no test; add one, or write \"none: \" and why"
                        ));
                    }
                };
                written += &format!("| {number} | {what} | {tests} |\n");
            }
            _ => written += &format!("{line}\n"),
        }
    }
    match coverage.keys().next() {
        Some((kind, number)) => Err(format!("{kind} {number} has tests, but no row")),
        None => Ok(written),
    }
}
