//! The data directory of `tidewater dev`, which only one process may use at a time.

use std::path::{Path, PathBuf};

use agent::locked::LockedFile;
use anyhow::{Context, bail};

/// Returns `tidewater/dev` in the user's data directory.
pub fn default_data_dir() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|p| p.is_absolute());
    let data = set("XDG_DATA_HOME").or_else(|| set("HOME").map(|home| home.join(".local/share")))?;
    Some(data.join("tidewater/dev"))
}

/// A lock on the data directory, held while the process runs.
#[derive(Debug)]
pub struct Lock {
    _file: LockedFile,
}

impl Lock {
    /// Creates the directory and locks it.
    pub fn take(dir: &Path) -> anyhow::Result<Self> {
        let shown = dir.display();
        std::fs::create_dir_all(dir)
            .with_context(|| format!("can't create {shown}: choose another directory with --data-dir"))?;
        let path = dir.join("lock");
        let taken = LockedFile::take(&path)
            .with_context(|| format!("can't write to {shown}: choose another directory with --data-dir"))?;
        let mut file = match taken {
            Ok(file) => file,
            Err(pid) => bail!(
                "{shown} is in use by process {}: stop that one, or choose another directory with --data-dir",
                pid.trim()
            ),
        };
        file.write(&std::process::id().to_string())?;
        Ok(Self { _file: file })
    }
}

/// Writes a kubeconfig for `server`. The file is replaced atomically.
pub fn write_kubeconfig(dir: &Path, server: &str) -> anyhow::Result<PathBuf> {
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: tidewater-dev\nclusters:\n- name: tidewater-dev\n  cluster:\n    \
         server: {server}\ncontexts:\n- name: tidewater-dev\n  context:\n    cluster: tidewater-dev\n    user: dev\nusers:\n\
         - name: dev\n  user: {{}}\n"
    );
    let path = dir.join("kubeconfig");
    protocol::atomic_file::replace(&path, 0o666, text.as_bytes())
        .with_context(|| format!("can't write {}: check that its directory has space", path.display()))?;
    Ok(path)
}
