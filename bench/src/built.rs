//! Builds of the measured programs, in the profile and target folder of this benchmark.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};

/// Builds Tidewater and returns its program.
pub fn tidewater() -> Result<PathBuf> {
    build("tidewater")?;
    built("tidewater")
}

/// Builds the replacement for NVIDIA's library and returns its path.
pub fn fake_nvml() -> Result<PathBuf> {
    build("fake-nvml")?;
    built("libfake_nvml.so")
}

fn own_folder() -> Result<PathBuf> {
    let exe = std::env::current_exe()?;
    Ok(exe.parent().context("an executable is in a folder")?.to_path_buf())
}

/// Returns the cargo profile of this benchmark.
pub fn profile() -> Result<String> {
    let folder = own_folder()?;
    let name = folder.file_name().context("a profile's folder has a name")?.to_string_lossy();
    // `dev` has the same folder, but optimises nothing.
    Ok(if name == "debug" { "test".to_owned() } else { name.into_owned() })
}

/// Builds one package alone, as a user would. Together with a shared library, cargo would compile their common
/// dependencies with other LTO flags, and then the whole workspace again.
fn build(package: &str) -> Result<()> {
    let mut cargo = testbed::cargo();
    cargo.args(["build", "--package", package, "--profile", &profile()?]);
    let folder = own_folder()?;
    if let Some(target) = folder.parent() {
        cargo.env("CARGO_TARGET_DIR", target);
    }
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    // Standard output is reserved for the results.
    cargo.stdout(std::process::Stdio::null());
    let status = cargo.status().context("cannot start cargo, which builds what is measured")?;
    if !status.success() {
        bail!("{cargo:?} failed: {status}");
    }
    Ok(())
}

fn built(name: &str) -> Result<PathBuf> {
    let path = own_folder()?.join(name);
    if !path.exists() {
        bail!("{} is not there after it was built", path.display());
    }
    Ok(path)
}
