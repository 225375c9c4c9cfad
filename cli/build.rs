//! Embeds the Helm chart, so that `tidewater install` needs no checkout.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const CHART: &str = "../deploy/chart";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={CHART}");
    let mut entries = Vec::new();
    collect("", &mut entries)?;
    entries.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out.join("chart.rs"), format!("&[{}]", entries.join(",\n")))
}

/// Adds the expression `(path, content)` for each file below a folder of the chart.
fn collect(folder: &str, entries: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(Path::new(CHART).join(folder))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");
        if name.starts_with('.') {
            continue;
        } else if entry.path().is_dir() {
            collect(&format!("{path}/"), entries)?;
        } else {
            entries.push(format!("({path:?}, {:?})", fs::read_to_string(entry.path())?));
        }
    }
    Ok(())
}
