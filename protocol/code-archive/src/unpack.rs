//! Unpacks tar archives that nobody trusts. Nothing is written outside the target: no path may leave it, and no link is
//! ever followed. An archive that tries is an error of the kind `InvalidData`.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use tar::{Archive, Entry, EntryType};

use crate::MAX_FILES;

/// The most bytes before the content of an entry. The `tar` crate keeps long names in memory.
const MAX_HEADERS: u64 = 64 * 1024;

/// The users who may change unpacked files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Their owner.
    Owner,
    /// Everybody, because the user of the container that gets them is not known.
    Everybody,
}

/// Unpacks uploaded code into a new directory.
pub fn unpack_code(archive: impl Read, target: &Path, access: Access) -> io::Result<()> {
    let mask = if access == Access::Owner { 0o755 } else { 0o777 };
    fs::create_dir(target)?;
    fs::set_permissions(target, Permissions::from_mode(mask))?;
    Unpacker { target, mask, name: None }.unpack(archive)
}

/// Unpacks one file or directory as `name` in an existing directory, and replaces the files that are there.
/// With the name `.`, the archive has the content of that directory.
pub fn unpack_copy(archive: impl Read, target: &Path, name: &OsStr) -> io::Result<()> {
    Unpacker { target, mask: 0o755, name: Some(name) }.unpack(archive)
}

struct Unpacker<'a> {
    target: &'a Path,
    mask: u32,
    /// Replaces the first part of each path of a copy.
    name: Option<&'a OsStr>,
}

/// A reader that fails once its budget is spent.
struct Metered<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(length as u64).ok_or_else(|| invalid("a header is too long".into()))?;
        self.1.set(left);
        Ok(length)
    }
}

fn invalid(problem: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem)
}

impl Unpacker<'_> {
    fn unpack(&self, archive: impl Read) -> io::Result<()> {
        let budget = Cell::new(MAX_HEADERS);
        let mut archive = Archive::new(Metered(archive, &budget));
        for (position, entry) in archive.entries()?.enumerate() {
            if self.name.is_none() && position >= MAX_FILES {
                return Err(invalid(format!("it has more than {MAX_FILES} files")));
            }
            let mut entry = entry?;
            budget.set(u64::MAX);
            let path = entry.path()?.into_owned();
            self.add(&mut entry, &path).map_err(|error| io::Error::new(error.kind(), format!("{path:?}: {error}")))?;
            budget.set(MAX_HEADERS);
        }
        Ok(())
    }

    fn add(&self, entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
        if self.name.is_some_and(|name| name == ".") && path == Path::new(".") {
            return Ok(());
        }
        let path = self.resolve(path)?;
        let link = entry.link_name()?.unwrap_or_default().into_owned();
        let is_executable = entry.header().mode()? & 0o100 != 0;
        let is_private = self.name.is_some() && entry.header().mode()? & 0o044 == 0;
        let mode = self.mask & if is_executable { 0o777 } else { 0o666 } & if is_private { 0o700 } else { 0o777 };
        match entry.header().entry_type() {
            EntryType::Directory => self.directory(&path),
            EntryType::Symlink => symlink(link, cleared(&path)?),
            EntryType::Regular => self.write(&path, mode, |file| match io::copy(entry, file)? == entry.size() {
                true => Ok(()),
                false => Err(io::Error::new(ErrorKind::UnexpectedEof, "the archive ends within it")),
            }),
            // In code, hard links could multiply its size.
            EntryType::Link if self.name.is_some() => {
                let original = self.resolve(&link)?;
                if !fs::symlink_metadata(&original)?.is_file() {
                    return Err(invalid("it is a hard link to something that is no file".into()));
                }
                self.write(&path, mode, |file| io::copy(&mut File::open(original)?, file).map(drop))
            }
            EntryType::Fifo | EntryType::Char | EntryType::Block if self.name.is_some() => Ok(()),
            _ => Err(invalid("it is neither a file, a directory nor a symbolic link".into())),
        }
    }

    /// Creates a file. In a copy, an existing one is only replaced by a complete one, which gets its permissions.
    fn write(&self, path: &Path, mode: u32, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let create = |path, mode| {
            let mut file = File::create_new(cleared(path)?)?;
            file.set_permissions(Permissions::from_mode(mode))?;
            fill(&mut file)
        };
        if self.name.is_none() {
            return create(path, mode);
        }
        let existing = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file);
        let partial = path.with_file_name(format!(".tidewater-{}.part", std::process::id()));
        let written = create(&partial, existing.map_or(mode, |file| file.permissions().mode() & 0o777));
        written.and_then(|()| fs::rename(&partial, path)).inspect_err(|_| drop(fs::remove_file(&partial)))
    }

    /// Returns the place of a path in the target, and creates the directories above it.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let mut place = self.target.to_owned();
        for (depth, part) in path.components().filter(|part| *part != Component::CurDir).enumerate() {
            let Component::Normal(part) = part else { return Err(invalid("it is outside the directory".into())) };
            if depth > 0 {
                self.directory(&place)?;
            }
            place.push(self.name.filter(|name| depth == 0 && *name != ".").unwrap_or(part));
        }
        if place == self.target { Err(invalid("it has no name".into())) } else { Ok(place) }
    }

    fn directory(&self, path: &Path) -> io::Result<()> {
        match fs::symlink_metadata(path) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(invalid(format!("{:?} is no directory", path.strip_prefix(self.target).unwrap_or(path)))),
            Err(_) => fs::create_dir(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(self.mask))),
        }
    }
}

/// Removes the file or link at a path.
fn cleared(path: &Path) -> io::Result<&Path> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(path),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tar::{Builder, Header};

    use super::*;

    #[test]
    fn broken_copy_keeps_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("model");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        let whole = archive(&[(EntryType::Regular, "model", "the new one")]);
        assert!(unpack_copy(&whole[..515], folder.path(), OsStr::new("model")).is_err());
        assert_eq!((fs::read(&path).unwrap(), fs::read_dir(folder.path()).unwrap().count()), (b"old".to_vec(), 1));
        unpack_copy(&whole[..], folder.path(), OsStr::new("model")).unwrap();
        let mode = path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((fs::read(&path).unwrap(), mode), (b"the new one".to_vec(), 0o600));
    }

    /// Writes entries without the checks of the `tar` crate. The text is a file's content or a link's target.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(vec![]);
        for (kind, path, text) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            let is_link = matches!(kind, EntryType::Link | EntryType::Symlink);
            let content = if is_link { header.set_link_name(text).map(|()| "").unwrap() } else { text };
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o4755);
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn nothing_is_written_outside_the_target() {
        use EntryType::{Directory, Link, Regular, Symlink};
        let place = tempfile::tempdir().unwrap();
        let outside = place.path().join("outside");
        fs::create_dir(&outside).unwrap();
        let secret = outside.join("secret");
        fs::write(&secret, "kept").unwrap();
        let folder = outside.to_str().unwrap();
        let file = secret.to_str().unwrap();
        let cases = [
            vec![(Regular, "a/../../outside/secret", "x")],
            vec![(Regular, file, "x")],
            vec![(Symlink, "a/b", folder), (Regular, "a/b/secret", "x")],
            vec![(Symlink, "a/b", folder), (Directory, "a/b/new", "")],
            vec![(Symlink, "a/b", folder), (Symlink, "a/b/new", "x")],
            vec![(Symlink, "a/b", file), (Link, "a/c", "a/b")],
            vec![(Link, "a/b", file)],
        ];
        for (number, entries) in cases.iter().enumerate() {
            let name = number.to_string();
            let code = unpack_code(&*archive(entries), &place.path().join(format!("code-{name}")), Access::Everybody);
            let copy = unpack_copy(&*archive(entries), place.path(), name.as_ref());
            assert_eq!(
                [code, copy].map(|result| result.unwrap_err().kind()),
                [ErrorKind::InvalidData; 2],
                "{entries:?}"
            );
        }
        let replaced = place.path().join("replaced");
        unpack_code(&*archive(&[(Symlink, "a", file), (Regular, "a", "x")]), &replaced, Access::Owner).unwrap();
        assert_eq!(fs::metadata(replaced.join("a")).unwrap().permissions().mode() & 0o7777, 0o755);
        assert_eq!(fs::read_to_string(&secret).unwrap(), "kept");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    }

    #[test]
    fn copy_stays_below_its_name() {
        let place = tempfile::tempdir().unwrap();
        let entries = [(EntryType::Regular, "./out/a", "1"), (EntryType::Link, ".profile/b", "out/a")];
        unpack_copy(&*archive(&entries), place.path(), "mine".as_ref()).unwrap();
        assert_eq!(fs::read_to_string(place.path().join("mine/b")).unwrap(), "1");
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 1);
    }

    #[test]
    fn archive_limits_are_enforced() {
        let place = tempfile::tempdir().unwrap();
        let error = |name: &str, bytes: Vec<u8>| {
            unpack_code(&*bytes, &place.path().join(name), Access::Owner).unwrap_err().to_string()
        };
        let long_name = archive(&[(EntryType::GNULongName, "a", &"x".repeat(70_000)), (EntryType::Regular, "a", "")]);
        assert!(error("long", long_name).contains("header is too long"));
        let many = archive(&[(EntryType::Directory, "a", "")])[..512].repeat(MAX_FILES + 1);
        assert!(error("many", many).contains("more than 200000 files"));
        assert!(error("cut", archive(&[(EntryType::Regular, "a", "abc")])[..513].to_vec()).contains("ends within"));
    }
}
