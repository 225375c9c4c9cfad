//! `tidewater cp`: copies a file or a directory to or from a running workload, with the `tar` of its image.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use indicatif::ProgressBar;
use protocol::ids::WorkloadKey;
use tidewater_client::{Client, ExecInput, ExecOptions, ExecOutput};
use tokio::sync::mpsc;

use super::exec::exit_code;
use super::terminal::pass_input;
use super::{Member, WorkloadArg};
use crate::args::Global;
use crate::exit::Failure;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_READ, connect};
use crate::shutdown::ShutdownSignal;

/// The most bytes that are kept of the remote command's errors.
const MAX_ERRORS: usize = 4096;

/// Arguments of `tidewater cp`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
As with `cp -r`, a destination that is a directory gets the copy inside it. Relative paths in the workload start at its working \
directory. Its image needs `tar`.

Examples:
  tidewater cp train:checkpoints/last.pt .
  tidewater cp config.yaml train:/tmp/ --worker 1")]
pub struct Args {
    /// A local path, or NAME:PATH
    source: String,
    /// NAME:PATH, or a local path
    destination: String,
    #[command(flatten)]
    member: Member,
}

/// Splits `NAME:PATH`. A local path with a colon can begin with `./`.
fn remote(text: &str) -> Option<(WorkloadArg, &str)> {
    let (workload, path) = text.split_once(':')?;
    Some((workload.parse().ok()?, if path.is_empty() { "." } else { path }))
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, _: &Out) -> anyhow::Result<()> {
    let (workload, path, is_upload) = match (remote(&args.source), remote(&args.destination)) {
        (Some((workload, path)), None) => (workload, path, false),
        (None, Some((workload, path))) => (workload, path, true),
        _ => return Err(Failure::input(
            "write one local path, and one in the workload as NAME:PATH; begin a local one with ./ if it has a colon",
        )
        .into()),
    };
    let client = connect(global, PATIENCE_TO_READ)?;
    let bar = progress::spinner("copying".to_owned());
    let copier = Copier { client, key: workload.key(global)?, member: &args.member, bar };
    let copying = async {
        match is_upload {
            true => Box::pin(copier.upload(Path::new(&args.source), Path::new(path))).await,
            false => Box::pin(copier.download(Path::new(path), Path::new(&args.destination))).await,
        }
    };
    // The unpacker then removes its partial file.
    let mut signal = ShutdownSignal::new()?;
    let copied = tokio::select! {
        copied = copying => copied,
        () = signal.wait() => Err(Failure::Interrupted("the copy is incomplete".into()).into()),
    };
    copier.bar.finish_and_clear();
    copied
}

struct Copier<'a> {
    client: Client,
    key: WorkloadKey,
    member: &'a Member,
    bar: ProgressBar,
}

/// Splits a path into its directory and its name. `.`, `/` and `DIRECTORY/.` stand for their content.
fn split(path: &Path) -> (&Path, &OsStr) {
    match path.parent().zip(path.file_name()).filter(|_| !path.as_os_str().as_encoded_bytes().ends_with(b"/.")) {
        Some((parent, name)) => (if parent.as_os_str().is_empty() { Path::new(".") } else { parent }, name),
        None => (path, OsStr::new(".")),
    }
}

/// Returns a path as an argument that no program takes for an option.
fn argument(path: impl AsRef<Path>) -> String {
    Path::new(".").join(path).to_string_lossy().into_owned()
}

impl Copier<'_> {
    async fn upload(&self, source: &Path, destination: &Path) -> anyhow::Result<()> {
        let unreadable = |cause| Failure::input(format!("{}: {cause}", source.display()));
        let resolved = source.canonicalize().map_err(unreadable)?;
        let is_directory = self.test("-d", destination).await?;
        if !is_directory && destination.to_string_lossy().ends_with('/') {
            return Err(Failure::Workload(format!("{} has no directory {}", self.key, destination.display())).into());
        }
        let (directory, name) = if is_directory { (destination, split(source).1) } else { split(destination) };
        // A file only takes the place of an old one once it is complete.
        let partial = resolved.is_file().then(|| format!(".tidewater-{}.part", manifest::new_uid()));
        let renaming =
            partial.as_ref().map(|partial| [argument(directory.join(partial)), argument(directory.join(name))]);
        let name = partial.map_or_else(|| PathBuf::from(name), PathBuf::from);
        let (reader, writer) = std::io::pipe()?;
        let writer = self.bar.wrap_write(writer);
        let packing = tokio::task::spawn_blocking(move || {
            let mut archive = tar::Builder::new(writer);
            archive.follow_symlinks(false);
            match resolved.is_dir() {
                true => archive.append_dir_all(name, resolved)?,
                false => archive.append_path_with_name(resolved, name)?,
            }
            archive.finish()
        });
        let (sender, input) = mpsc::channel(4);
        pass_input(reader, sender);
        // With `o`, the files belong to the job's user even if that is root.
        let command = ["tar", "-xmof", "-", "-C", &argument(directory)].map(str::to_owned).into();
        let result =
            self.execute(&ExecOptions { stdin: true, ..self.member.options(command) }, input, |_| Ok(())).await?;
        // A broken pipe only says that `tar` has ended.
        match packing.await? {
            Err(cause) if cause.kind() != std::io::ErrorKind::BrokenPipe => return Err(unreadable(cause).into()),
            _ => self.check(result)?,
        }
        let Some([from, to]) = renaming else { return Ok(()) };
        let rename = self.member.options(vec!["mv".into(), "-f".into(), from, to]);
        self.check(self.execute(&rename, mpsc::channel(1).1, |_| Ok(())).await?)
    }

    async fn download(&self, source: &Path, destination: &Path) -> anyhow::Result<()> {
        let resolved = destination.canonicalize();
        let destination = resolved.as_deref().unwrap_or(destination);
        if destination == "-" || (destination.exists() && !destination.is_file() && !destination.is_dir()) {
            let remedy = "write to a file, or use `tidewater exec NAME -- cat PATH`";
            return Err(Failure::input(format!(
                "{} is neither a file nor a directory: {remedy}",
                destination.display()
            ))
            .into());
        }
        let (remote_directory, remote_name) = split(source);
        if remote_name == "." && !destination.exists() {
            std::fs::create_dir(destination).with_context(|| format!("can't create {}", destination.display()))?;
        }
        // A link such as `last.ckpt` would arrive without its target, and replace the local file.
        let create = if self.test("-L", &remote_directory.join(remote_name)).await? { "-chf" } else { "-cf" };
        let (directory, name) = if destination.is_dir() { (destination, remote_name) } else { split(destination) };
        if !directory.is_dir() || (!destination.is_dir() && destination.to_string_lossy().ends_with('/')) {
            return Err(Failure::input(format!("{}: there is no such directory", destination.display())).into());
        }
        let directory = directory.to_owned();
        let name = name.to_owned();
        let (mut reader, writer) = std::io::pipe()?;
        let unpacking = tokio::task::spawn_blocking(move || {
            code_archive::unpack_copy(&mut reader, &directory, &name)?;
            // An archive ends with padding.
            std::io::copy(&mut reader, &mut std::io::sink())
        });
        let mut writer = self.bar.wrap_write(writer);
        let member = if remote_name == "." { ".".to_owned() } else { argument(remote_name) };
        let command = ["tar", create, "-", "-C", &argument(remote_directory), &member].map(str::to_owned).into();
        let options = self.member.options(command);
        let result = self.execute(&options, mpsc::channel(1).1, move |bytes| writer.write_all(bytes)).await;
        let unpacked = unpacking.await?.with_context(|| format!("can't write {}", destination.display()));
        match result {
            // The pipe is broken because the unpacking has failed.
            Err(error) if error.is::<std::io::Error>() => unpacked.and(Err(error)),
            result => self.check(result?).and(unpacked.map(drop)),
        }
    }

    async fn test(&self, condition: &str, path: &Path) -> anyhow::Result<bool> {
        let test = self.member.options(vec!["test".into(), condition.into(), argument(path)]);
        Ok(self.execute(&test, mpsc::channel(1).1, |_| Ok(())).await?.0 == 0)
    }

    /// Runs a command, and returns its exit code and its errors.
    async fn execute(
        &self,
        options: &ExecOptions,
        mut input: mpsc::Receiver<ExecInput>,
        mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> anyhow::Result<(i32, String)> {
        let mut errors = vec![];
        let receive = |output: ExecOutput<'_>| match output {
            ExecOutput::Output(bytes) => write(bytes),
            ExecOutput::Errors(bytes) => {
                errors.extend(bytes.iter().take(MAX_ERRORS - errors.len()));
                Ok(())
            }
        };
        let end = Box::pin(self.client.exec(&self.key, options)).await?.run(&mut input, receive).await?;
        let effect = if end.is_some() { "the copy needs `tar` in the image" } else { "the copy may be incomplete" };
        let code = exit_code(end, &self.key).context(effect)?;
        Ok((code, String::from_utf8_lossy(&errors).trim().replace('\n', "; ").replace(char::is_control, " ")))
    }

    fn check(&self, (code, errors): (i32, String)) -> anyhow::Result<()> {
        let errors = if errors.is_empty() { "the job may have ended".to_owned() } else { errors };
        let failure = || Failure::Workload(format!("the copy failed in {} with exit code {code}: {errors}", self.key));
        if code == 0 { Ok(()) } else { Err(failure().into()) }
    }
}
