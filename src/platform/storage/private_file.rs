//! Files that only their owner can read: keys, tokens, and rules, which may contain secrets.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Creates a new file that only its owner can read.
pub fn create_new(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(OWNER).open(path)
}

/// Replaces a file atomically: after a crash, the file has either its old or its new content.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(content))
}

/// Replaces a file atomically with the content that `write` produces.
pub(crate) fn replace_with(
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let new = Path::new(&name);

    // A killed process may have left the temporary file behind.
    let _ = fs::remove_file(new);
    let mut file = create_new(new)?;
    let written = write(&mut file).and_then(|()| file.sync_all());

    // An incomplete file would keep the last free space from smaller writes.
    written.and_then(|()| fs::rename(new, path)).inspect_err(|_| drop(fs::remove_file(new)))
}

/// Restricts a file to its owner, or creates an empty private file if there is none.
///
/// Errors are not returned, because the next use of the file reports a failing disk. If the
/// permissions cannot be changed, this logs a warning.
pub fn make_private(path: &Path) {
    match create_new(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => correct(path),
        // Ignore other errors, as from a read-only or full directory.
        _ => {}
    }
}

/// Restricts to their owner all files in `directory` whose names contain one of `parts`.
pub fn correct_all(directory: &Path, parts: &[&str]) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if parts.iter().any(|part| name.contains(part)) {
            correct(&entry.path());
        }
    }
}

/// Restricts an existing file to its owner.
pub(crate) fn correct(path: &Path) {
    let Ok(found) = fs::metadata(path) else { return };
    if !found.is_file() || found.permissions().mode() & OTHERS == 0 {
        return;
    }

    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(OWNER)) {
        tracing::warn!(
            path = %path.display(), %error,
            "failed to set the file's mode to 0600; other users can read the rules or keys in it"
        );
    }
}

/// The file mode that lets only the owner read and write.
const OWNER: u32 = 0o600;
/// The mode bits of the group and of all other users.
const OTHERS: u32 = 0o077;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn make_private_restricts_permissions_and_preserves_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;

        make_private(&path);
        assert_eq!((mode(), fs::read(&path).unwrap().len()), (0o600, 0));

        fs::write(&path, "rules").unwrap();
        for before in [0o644, 0o660, 0o604] {
            fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            make_private(&path);
            assert_eq!((mode(), fs::read_to_string(&path).unwrap()), (0o600, "rules".to_owned()));
        }

        make_private(&directory.path().join("missing/rules"));
    }

    #[test]
    fn permissions_are_corrected_only_for_secret_files() {
        let directory = tempfile::tempdir().unwrap();
        let keys =
            ["cluster.key", "operator.token", "notes"].map(|name| directory.path().join(name));
        for path in &keys {
            fs::write(path, "secret").unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
        }

        correct_all(directory.path(), &[".key", ".token"]);

        let modes = keys.map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o600, 0o600, 0o644]);
    }

    #[test]
    fn failed_replace_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        replace(&path, b"old").unwrap();

        let error = replace_with(&path, |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn atomic_replace_leaves_other_files_untouched() {
        let directory = tempfile::tempdir().unwrap();
        let [token, other] = ["anna.token", "anna.new"].map(|name| directory.path().join(name));
        fs::write(&other, "notes").unwrap();
        fs::write(directory.path().join("anna.token.new"), "cut off").unwrap();
        for content in ["first", "second"] {
            replace(&token, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&token).unwrap(), content);
        }
        assert_eq!(fs::metadata(&token).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_to_string(&other).unwrap(), "notes");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
