//! Finds the files that hold a certificate, its chain and its key. Supports a key file beside the
//! certificate, and the directory layouts of certbot, Kubernetes Secrets and mkcert.
//!
//! Files are paired by name, because their contents do not match while a renewal replaces them one
//! after the other.

use std::io;
use std::path::{Path, PathBuf};

use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::file_text::{decode_lossy, is_temporary};

use crate::storage::text_file;

/// Lists the certificate files of a configured path, sorted by name. If a directory has none, its
/// subdirectories are searched, as certbot's `live` requires.
pub fn certificate_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }

    let (files, directories) = list(path)?;
    let own = certificates_among(files);
    if !own.is_empty() {
        return Ok(own);
    }

    let below = directories.into_iter().flat_map(|directory| match list(&directory) {
        Ok((files, _)) => certificates_among(files),
        // An unreadable directory is returned as if it were a file. The caller then reports the
        // error, and other directories are not affected.
        Err(_) => vec![directory],
    });
    Ok(below.collect())
}

/// The files and directories whose changes affect the certificates of a configured path.
pub(crate) fn certificate_inputs(path: &Path) -> Vec<PathBuf> {
    let mut inputs = list(path).map_or_else(|_| Vec::new(), |(_, directories)| directories);
    inputs.push(path.to_path_buf());
    for file in certificate_files(path).unwrap_or_default() {
        inputs.extend(key_file(&file));
        inputs.extend(chain_file(&file));
        inputs.push(file);
    }
    inputs
}

/// Lists the CA files of a configured path.
pub(crate) fn authority_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let of_secret = path.join("ca.crt");
    if of_secret.is_file() { Ok(vec![of_secret]) } else { Ok(list(path)?.0) }
}

/// Finds the separate key file of a certificate file, if there is one.
pub(crate) fn key_file(certificate: &Path) -> Option<PathBuf> {
    let beside = certificate.with_extension("key");
    let named = name(certificate).and_then(|name| {
        let stem = name.strip_suffix(".pem")?;
        let of_certbot = ["fullchain", "cert"].iter().find_map(|kind| stem.strip_prefix(kind));
        let of_certbot = of_certbot.map(|number| format!("privkey{number}.pem"));
        let names = of_certbot.into_iter().chain([format!("{stem}-key.pem")]);
        names.map(|name| certificate.with_file_name(name)).find(|path| path.is_file())
    });
    if beside.is_file() { Some(beside) } else { named }
}

/// Finds the separate chain file of a certificate file, such as `chain.pem` for certbot's
/// `cert.pem`.
pub(crate) fn chain_file(certificate: &Path) -> Option<PathBuf> {
    let number = name(certificate)?.strip_prefix("cert")?;
    Some(certificate.with_file_name(format!("chain{number}"))).filter(|path| path.is_file())
}

/// Removes the files that only accompany another certificate file, such as its key or chain.
/// `files` must be sorted.
fn certificates_among(files: Vec<PathBuf>) -> Vec<PathBuf> {
    // A certificate with its own key is kept, whatever its name.
    files
        .iter()
        .filter(|file| !is_companion(file, &files) || is_certificate_with_key(file))
        .cloned()
        .collect()
}

/// Whether the name of `file` marks it as a part of another certificate in the sorted `files`.
fn is_companion(file: &Path, files: &[PathBuf]) -> bool {
    let Some(name) = name(file) else { return false };
    let has = |other: &str| files.binary_search(&file.with_file_name(other)).is_ok();

    let of_certbot = ["cert", "chain", "privkey"].iter().find_map(|kind| {
        let number = name.strip_prefix(kind)?;
        let is_part = has(&format!("fullchain{number}"));
        Some(is_part || *kind != "cert" && has(&format!("cert{number}")))
    });
    let is_key = || name.strip_suffix("-key.pem").is_some_and(|stem| has(&format!("{stem}.pem")));
    let is_authority = || name == "ca.crt" && has("tls.crt");

    of_certbot == Some(true) || is_key() || is_authority()
}

/// Whether a file holds a certificate, with a key in the same file or in a `.key` file beside it.
fn is_certificate_with_key(file: &Path) -> bool {
    let content = text_file::read_bytes(file, SMALL_FILE_BYTES).unwrap_or_default();
    let text = decode_lossy(&content).text;
    let has_key = || text.contains("PRIVATE KEY-----") || file.with_extension("key").is_file();
    text.contains("BEGIN CERTIFICATE") && has_key()
}

/// Lists a directory's certificate files and its non-hidden subdirectories, both sorted.
fn list(path: &Path) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
    let entries = std::fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
    let mut paths: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
    paths.sort();

    let (mut directories, mut files): (Vec<_>, Vec<_>) =
        paths.into_iter().partition(|path| path.is_dir());
    directories.retain(|path| name(path).is_some_and(|name| !name.starts_with('.')));
    files.retain(|file| {
        file.extension().is_some_and(|end| end == "pem" || end == "crt")
            && !name(file).is_some_and(is_temporary)
    });

    Ok((files, directories))
}

fn name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tradewind_test_support::saved_forms;

    use super::*;

    fn with_files(files: &[&str]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for file in files {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        directory
    }

    fn found(directory: &Path) -> Vec<String> {
        let files = certificate_files(directory).unwrap();
        let relative = |file: &PathBuf| file.strip_prefix(directory).unwrap().display().to_string();
        files.iter().map(relative).collect()
    }

    #[test]
    fn finds_certificates_in_certbot_directory() {
        let names = ["README", "cert.pem", "chain.pem", "fullchain.pem", "privkey.pem"];
        let one = with_files(&names);
        assert_eq!(found(one.path()), ["fullchain.pem"]);
        let at = |name: &str| one.path().join(name);
        assert_eq!(key_file(&at("fullchain.pem")), Some(at("privkey.pem")));
        assert_eq!(key_file(&at("cert.pem")), Some(at("privkey.pem")));
        assert_eq!(chain_file(&at("cert.pem")), Some(at("chain.pem")));
        std::fs::remove_file(at("fullchain.pem")).unwrap();
        assert_eq!(found(one.path()), ["cert.pem"]);

        let live = ["README", "b.example/fullchain.pem", "a.example/fullchain.pem", ".git/x.pem"];
        let live = with_files(&live);
        assert_eq!(found(live.path()), ["a.example/fullchain.pem", "b.example/fullchain.pem"]);
    }

    #[test]
    fn finds_certificates_in_kubernetes_secret_mount() {
        let secret = with_files(&["..1/tls.crt", "..1/tls.key", "..1/ca.crt"]);
        let at = |name: &str| secret.path().join(name);
        symlink("..1", at("..data")).unwrap();
        for name in ["tls.crt", "tls.key", "ca.crt"] {
            symlink(Path::new("..data").join(name), at(name)).unwrap();
        }
        assert_eq!(found(secret.path()), ["tls.crt"]);
        assert_eq!(key_file(&at("tls.crt")), Some(at("tls.key")));
        assert_eq!(authority_files(secret.path()).unwrap(), [at("ca.crt")]);
    }

    #[test]
    fn certificate_scan_skips_keys_and_temporary_files() {
        let files = ["a.pem", "a-key.pem", "b.crt", "b.key", "._a.pem", ".#b.crt", "notes.txt"];
        let directory = with_files(&files);
        assert_eq!(found(directory.path()), ["a.pem", "b.crt"]);
        let at = |name: &str| directory.path().join(name);
        assert_eq!(key_file(&at("a.pem")), Some(at("a-key.pem")));
        let whole = "-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----\n";
        for bytes in saved_forms(whole) {
            std::fs::write(at("a-key.pem"), bytes).unwrap();
            assert_eq!(found(directory.path()), ["a-key.pem", "a.pem", "b.crt"], "it has both");
        }
    }
}
