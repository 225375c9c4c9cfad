//! Writes the GNU tar header of an entry. The Python package writes the same bytes, so that both get the same digest. Their
//! tar libraries differ in how they normalise paths and fill unused fields.

use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

use tar::{EntryType, Header};

use super::walk::Found;

pub(super) const BLOCK: u64 = 512;
/// The size of the fields for a name and a link's target.
const NAME_BYTES: usize = 100;

pub(super) fn header(root: &Path, found: &Found) -> io::Result<Vec<u8>> {
    let Found { path, metadata } = found;
    let name = path.as_os_str().as_bytes();
    let (kind, target) = if metadata.is_symlink() {
        (EntryType::Symlink, fs::read_link(root.join(path))?.into_os_string().into_vec())
    } else {
        (if metadata.is_dir() { EntryType::Directory } else { EntryType::Regular }, vec![])
    };
    let mut bytes = vec![];
    for (extension, text) in [(EntryType::GNULongName, name), (EntryType::GNULongLink, &target)] {
        if text.len() > NAME_BYTES {
            bytes.extend(block(extension, b"././@LongLink", b"", 0o644, text.len() as u64 + 1).as_bytes());
            bytes.extend(text);
            bytes.resize((bytes.len() + 1).next_multiple_of(BLOCK as usize), 0);
        }
    }
    let mode = if metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 };
    bytes.extend(block(kind, name, &target, mode, found.size()).as_bytes());
    Ok(bytes)
}

fn block(kind: EntryType, name: &[u8], target: &[u8], mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    let fields = header.as_old_mut();
    for (field, text) in [(&mut fields.name, name), (&mut fields.linkname, target)] {
        let length = text.len().min(NAME_BYTES);
        field[..length].copy_from_slice(&text[..length]);
    }
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_cksum();
    header
}
