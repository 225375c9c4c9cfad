//! The path of the fake `libnvidia-ml.so`, which the crate in `tests/fake-nvml` builds.

use std::path::PathBuf;

/// Returns the library next to the running test, or one folder above. `None` if it wasn't built.
pub fn library() -> Option<PathBuf> {
    let exe = std::env::current_exe().ok()?;
    let mut folders = exe.ancestors().skip(1).take(2).map(|folder| folder.join("libfake_nvml.so"));
    folders.find(|path| path.exists())
}
