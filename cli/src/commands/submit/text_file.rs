//! Reads the small text files that flags name, and says where they are wrong.

use std::io::Read;
use std::path::Path;

use crate::exit::Failure;

/// Far more than a workload can hold, so this only stops a file that was named by mistake.
const MAX_BYTES: u64 = 8 << 20;

/// An error in a line of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct LineError {
    /// The line, from 1.
    pub line: usize,
    pub problem: String,
}

impl LineError {
    pub fn new(line: usize, problem: impl Into<String>) -> Self {
        Self { line, problem: problem.into() }
    }
}

/// Reads a file in UTF-8 or UTF-16, with any line ends.
pub fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, LineError>) -> Result<T, Failure> {
    let name = path.display();
    let mut bytes = vec![];
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| Failure::input(format!("{name} can't be read: {error}")))? as u64 > MAX_BYTES {
        return Err(Failure::input(format!(
            "{name} has more than {} MiB: check that it is the right file",
            MAX_BYTES >> 20
        )));
    }
    let text = protocol::text::decode(bytes).map_err(|error| LineError::new(error.line, error.to_string()));
    text.and_then(|text| parse(&text))
        .map_err(|error| Failure::input(format!("{name}:{}: {}", error.line, error.problem)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_file_is_refused() {
        let Err(Failure::Input(lines)) = read(Path::new("/dev/zero"), |_| Ok(())) else { panic!("it was read") };
        assert!(lines[0].starts_with("/dev/zero has more than 8 MiB"), "{lines:?}");
    }
}
