//! Archives of a single file. They lack tar's optional end mark, so the chunks of several can be joined into one archive.

use std::io;

use tar::{Builder, Header};

/// The size of tar's blocks.
const BLOCK: usize = 512;

/// Returns the bytes that precede and follow the content of a file in an archive.
pub fn around_file(name: &str, size: usize) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut header = Header::new_gnu();
    header.set_size(size as u64);
    header.set_mode(0o644);
    let mut builder = Builder::new(Vec::new());
    builder.append_data(&mut header, name, io::empty())?;
    Ok((builder.get_ref().clone(), vec![0; size.next_multiple_of(BLOCK) - size]))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{Access, unpack_code};

    #[test]
    fn joined_archives_unpack_as_one() {
        let files = [("a.zip".to_owned(), vec![1; 700]), ("b".repeat(150), vec![2; BLOCK]), ("c".to_owned(), vec![])];
        let mut archive = vec![];
        for (name, content) in &files {
            let (before, after) = around_file(name, content.len()).unwrap();
            archive.extend([before, content.clone(), after].concat());
        }
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("code");
        unpack_code(&archive[..], &target, Access::Owner).unwrap();
        for (name, content) in files {
            assert_eq!(std::fs::read(target.join(name)).unwrap(), content);
        }
    }
}
