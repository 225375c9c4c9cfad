#![allow(clippy::unwrap_used)]

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use code_archive::{Access, unpack_code};

use super::*;

fn write(root: &Path, path: &str, content: impl AsRef<[u8]>) {
    fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
    fs::write(root.join(path), content).unwrap();
}

fn archive(code: &Code) -> Vec<u8> {
    (0..code.index.chunks.len()).flat_map(|position| code.read_again(position).unwrap()).collect()
}

fn files(directory: &Path) -> Vec<String> {
    let archive = archive(&Code::pack(directory).unwrap());
    let mut archive = tar::Archive::new(&*archive);
    let files = archive.entries().unwrap().map(Result::unwrap).filter(|entry| !entry.header().entry_type().is_dir());
    files.map(|entry| entry.path().unwrap().display().to_string()).collect()
}

#[test]
fn directory_survives_the_round_trip() {
    let place = tempfile::tempdir().unwrap();
    let source = place.path().join("source");
    let long = format!("{}/größe.bin", "d".repeat(150));
    let large = Vec::from_iter((0..5_000_001_u32).map(|number| (number % 251) as u8));
    write(&source, &long, &large);
    write(&source, "run.sh", "");
    fs::set_permissions(source.join("run.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::create_dir(source.join("empty")).unwrap();
    symlink(&long, source.join("inside")).unwrap();
    symlink("/mnt/data", source.join("outside")).unwrap();
    let code = Code::pack(&source).unwrap();
    assert_eq!(code.outside_links(), [PathBuf::from("outside")]);
    let target = place.path().join("target");
    unpack_code(&*archive(&code), &target, Access::Owner).unwrap();
    assert!(fs::read(target.join("inside")).unwrap() == large);
    assert_eq!(Code::pack(&target).unwrap().digest(), code.digest());
}

#[test]
fn ignored_files_and_secrets_are_left_out() {
    let place = tempfile::tempdir().unwrap();
    write(place.path(), ".gitignore", "*.ckpt\n");
    let project = place.path().join("project");
    write(&project, ".gitignore", "data/\n*.log\n!keep.log\nlocal.yaml\n[\n");
    write(&project, ".tidewaterignore", "!local.yaml\ndocs\n.*ignore\n");
    for path in ["a.ckpt", "a.log", "data/x", "docs/x", ".env", "keep.log", "local.yaml", "sub/.env", "sub/.hidden"] {
        write(&project, path, "");
    }
    assert_eq!(files(&project), ["a.ckpt", "keep.log", "local.yaml", "sub/.hidden"]);
    write(place.path(), ".git/config", "");
    assert_eq!(files(&project), ["keep.log", "local.yaml", "sub/.hidden"], "the repository's rules apply");
    assert!(files(place.path()).iter().all(|path| !path.starts_with(".git/")));
}

#[test]
fn edit_changes_one_chunk() {
    let place = tempfile::tempdir().unwrap();
    (0..500).for_each(|number| write(place.path(), &format!("{number}.py"), number.to_string().repeat(5_000)));
    let before = Code::pack(place.path()).unwrap();
    write(place.path(), "250.py", "longer".repeat(5_000));
    let after = Code::pack(place.path()).unwrap().index.chunks;
    assert!(after.len() > 5);
    assert_eq!(after.iter().filter(|chunk| !before.index.chunks.contains(chunk)).count(), 1);
    let changed = (0..after.len()).find_map(|position| before.read_again(position).err()).unwrap();
    assert!(changed.to_string().contains("has changed meanwhile"), "{changed}");
}

#[test]
fn large_directory_names_its_largest_files() {
    let place = tempfile::tempdir().unwrap();
    write(place.path(), "runs/model.pt", "");
    fs::File::create(place.path().join("runs/model.pt")).unwrap().set_len(MAX_BYTES + 1).unwrap();
    let error = Code::pack(place.path()).unwrap_err().to_string();
    assert!(error.contains(r#"The largest are "runs/model.pt" (1025 MiB), "runs""#), "{error}");
}
