//! Fetches an attempt's code from the agent, and unpacks it into a volume of the pod.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use code_archive::{Access, Digest, Index, MAX_CHUNK, unpack_code};

use super::{ADDRESS, CODE, KEY, USAGE_ERROR, log, log_final, variable};
use crate::messages::{CodeRequest, Key};

/// The exit code if the archive itself is invalid, so that no retry can help.
pub const BAD_CODE: i32 = 65;
/// The folder beside the code with copies of its top-level jars. Spark copies its jar into the working directory, after
/// deleting the file of that name, which would be the jar itself.
pub const JARS: &str = "jars";
/// How long failed transfers are repeated. Another replica of the agent may have to take over.
const PATIENCE: Duration = Duration::from_secs(300);
const CONNECT_TIME: Duration = Duration::from_secs(5);
/// How long the agent may be silent. While it serves other pods, it sends lengths of 0.
const SILENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

struct Source {
    address: SocketAddr,
    request: String,
    digest: Digest,
}

/// Returns the exit code.
pub(super) fn run(target: &Path) -> i32 {
    let source = (|| {
        let attempt = variable(crate::MARK, |text| Some(text.to_owned()))?;
        Ok::<_, String>(Source {
            address: variable(ADDRESS, |text| text.parse().ok())?,
            request: CodeRequest::line(&attempt, &variable(KEY, Key::read)?),
            digest: variable(CODE, |text| text.parse().ok())?,
        })
    })();
    let Ok(source) = source.inspect_err(|error| log_final(error)) else { return USAGE_ERROR };
    let mut first_failure = None;
    // Init containers run again after a node has restarted, and the job may have written to the directory by then.
    while !target.exists() {
        let Err(error) = source.fetch(target) else { break };
        let is_invalid = error.kind() == ErrorKind::InvalidData;
        if is_invalid
            || error.kind() == ErrorKind::StorageFull
            || first_failure.get_or_insert_with(Instant::now).elapsed() > PATIENCE
        {
            log_final(&format!("the code from the agent at {}: {error}", source.address));
            return if is_invalid { BAD_CODE } else { 1 };
        }
        log(format_args!("no code from the agent at {} yet: {error}", source.address));
        std::thread::sleep(PAUSE);
    }
    0
}

impl Source {
    /// The target appears only once it is complete.
    fn fetch(&self, target: &Path) -> io::Result<()> {
        let mut stream = TcpStream::connect_timeout(&self.address, CONNECT_TIME)?;
        stream.set_read_timeout(Some(SILENCE))?;
        stream.write_all(self.request.as_bytes())?;
        let mut length = [0; 4];
        while length == [0; 4] {
            stream.read_exact(&mut length)?;
        }
        let mut read = |length: usize| {
            let mut bytes = vec![0; length.min(MAX_CHUNK)];
            stream.read_exact(&mut bytes).map(|()| bytes)
        };
        let index = read(u32::from_be_bytes(length) as usize)?;
        if Digest::of(&index) != self.digest {
            return Err(io::Error::other("it has sent other code"));
        }
        let index = Index::parse(&index).map_err(io::Error::other)?;
        let partial = target.with_extension("half");
        let _ = fs::remove_dir_all(&partial);
        unpack_code(index.reader(|chunk| read(chunk.size)), &partial, Access::Everybody)?;
        copy_jars(&partial, &target.with_file_name(JARS))?;
        fs::rename(partial, target)
    }
}

fn copy_jars(code: &Path, folder: &Path) -> io::Result<()> {
    let _ = fs::remove_dir_all(folder);
    for entry in fs::read_dir(code)? {
        let path = entry?.path();
        if let Some(name) =
            path.file_name().filter(|_| path.extension().is_some_and(|own| own == "jar") && path.is_file())
        {
            fs::create_dir_all(folder)?;
            fs::copy(&path, folder.join(name))?;
        }
    }
    Ok(())
}
