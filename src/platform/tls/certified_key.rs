//! Loads a certificate with its chain and private key from files, in the form that TLS needs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use tradewind_model::limits;
use webpki::EndEntityCert;
use x509_parser::error::X509Error;

use crate::storage::text_file;
use crate::tls::files::{chain_file, key_file};
use crate::tls::pem::{Pem, PemError};
use crate::tls::x509::{X509, unsupported_key_curve};

/// The contents of the files that make up one certificate.
pub struct CertificateFiles {
    /// The certificate's file, followed by the separate files for the key and the chain, if there
    /// are any.
    contents: Vec<(PathBuf, Vec<u8>)>,
}

/// Why a file holds no certificate that can be used.
#[derive(Debug)]
pub enum CertificateError {
    Read(std::io::Error),
    /// A file is not valid PEM. The path is set if the error is in a separate key or chain file.
    Pem(Option<PathBuf>, PemError),
    /// The file has no certificate. Holds the labels of its other PEM blocks.
    NoCertificate(Vec<String>),
    /// There is no key in the file, and none beside it.
    NoKey,
    /// The key in this file is protected by a password.
    EncryptedKey(PathBuf),
    /// The TLS library does not support the key in this file. Also holds the key's curve, if it is
    /// known.
    UnsupportedKey(PathBuf, Option<&'static str>),
    /// The key in this file belongs to none of the certificates.
    OtherKey(PathBuf),
    /// The certificate does not use X.509 version 3.
    Version,
    /// The CA cannot be used, because its key is on this unsupported curve.
    UnsupportedAuthority(&'static str),
    /// The certificate has no DNS name, so clients accept it for no host.
    NoNames,
    /// The certificate, its issuers and its key exceed `limits::UPLOAD_BYTES`.
    TooLarge,
    /// A certificate is malformed.
    X509(X509Error),
    Tls(rustls::Error),
}

/// A file that cannot be used, and why.
#[derive(Debug, thiserror::Error)]
#[error("{} {why}", path.display())]
pub struct UnusableFile {
    path: PathBuf,
    why: CertificateError,
}

impl CertificateError {
    /// Attaches the path of the file that caused this error.
    pub fn at(self, path: &Path) -> UnusableFile {
        UnusableFile { path: path.to_path_buf(), why: self }
    }
}

impl CertificateFiles {
    /// Reads a certificate file, and any key and chain files beside it.
    pub fn read(path: &Path) -> Result<CertificateFiles, CertificateError> {
        let beside = [key_file(path), chain_file(path)];
        let paths = [path.to_path_buf()].into_iter().chain(beside.into_iter().flatten());
        let read = |path: PathBuf| {
            let content = text_file::read_bytes(&path, limits::SMALL_FILE_BYTES)
                .map_err(CertificateError::Read)?;
            Ok((path, content))
        };
        Ok(CertificateFiles { contents: paths.map(read).collect::<Result<_, _>>()? })
    }

    /// Reads a certificate file, with its key in the file `key`.
    pub fn read_with_key(path: &Path, key: &Path) -> Result<CertificateFiles, UnusableFile> {
        let paths = [path.to_path_buf(), key.to_path_buf()].into_iter().chain(chain_file(path));
        let read = |path: PathBuf| match text_file::read_bytes(&path, limits::SMALL_FILE_BYTES) {
            Ok(content) => Ok((path, content)),
            Err(why) => Err(CertificateError::Read(why).at(&path)),
        };
        Ok(CertificateFiles { contents: paths.map(read).collect::<Result<_, _>>()? })
    }

    /// Wraps the entries `tls.crt` and `tls.key` of a Kubernetes Secret.
    pub fn of_secret(chain: Vec<u8>, key: Vec<u8>) -> CertificateFiles {
        CertificateFiles::of_entries([("tls.crt", chain), ("tls.key", key)])
    }

    /// Wraps a chain and a key, each with a name for error messages.
    pub fn of_entries(entries: [(&str, Vec<u8>); 2]) -> CertificateFiles {
        CertificateFiles { contents: entries.map(|(name, content)| (name.into(), content)).into() }
    }

    /// A digest that shows whether the files have changed.
    pub(crate) fn digest(&self) -> blake3::Hash {
        digest(self.contents.iter().map(|(_, content)| &content[..]))
    }

    /// Returns the server certificate that matches the key, with the other certificates as its
    /// chain.
    pub(crate) fn certified_key(&self) -> Result<CertifiedKey, CertificateError> {
        self.with_private_key().map(|(certified, _)| certified)
    }

    /// Returns the client certificate that matches the key, with its chain. X.509 version 1 is
    /// allowed, because the server decides whether to accept it.
    pub fn client_key(&self) -> Result<CertifiedKey, CertificateError> {
        self.of_any_version().map(|(certified, _)| certified)
    }

    /// Returns a server's certificate and chain, together with the private key as read from the
    /// files.
    pub(super) fn with_private_key(
        &self,
    ) -> Result<(CertifiedKey, PrivateKeyDer<'static>), CertificateError> {
        let (certified, key) = self.of_any_version()?;
        EndEntityCert::try_from(&certified.cert[0]).map_err(|_| CertificateError::Version)?;
        Ok((certified, key))
    }

    fn of_any_version(&self) -> Result<(CertifiedKey, PrivateKeyDer<'static>), CertificateError> {
        let mut certificates = Vec::new();
        let mut keys = Vec::new();
        let mut others = Vec::new();
        let mut encrypted = None;

        // Collect the certificates and keys of all files.
        for (index, (path, content)) in self.contents.iter().enumerate() {
            let pem = Pem::read(content).map_err(|why| {
                let beside = (index > 0).then(|| path.clone());
                CertificateError::Pem(beside, why)
            })?;

            if pem.has_encrypted_key {
                encrypted = Some(path);
            }
            // A key file may also contain the certificate, but the certificate file's own
            // certificates come first.
            certificates.extend(pem.certificates);
            keys.extend(pem.keys.into_iter().map(|key| (index, path, key)));
            others.extend(pem.others);
        }

        if certificates.is_empty() {
            return Err(CertificateError::NoCertificate(others));
        }
        if keys.is_empty() {
            let encrypted = encrypted.map(|path| CertificateError::EncryptedKey(path.clone()));
            return Err(encrypted.unwrap_or(CertificateError::NoKey));
        }

        // Use the first key that matches a certificate. Try a separate key file before the
        // certificate's own file.
        keys.sort_by_key(|(index, ..)| *index == 0);
        let mut failure = None;
        for (_, path, key) in keys {
            match load(path, key.clone_key()).and_then(|key| matched(&certificates, key, path)) {
                Ok(certified) => return Ok((certified, key)),
                Err(why) => _ = failure.get_or_insert(why),
            }
        }
        Err(failure.unwrap_or(CertificateError::NoKey))
    }
}

/// A digest that shows whether files have changed.
pub(crate) fn digest<'a>(contents: impl IntoIterator<Item = &'a [u8]>) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for content in contents {
        hasher.update(&(content.len() as u64).to_be_bytes()).update(content);
    }
    hasher.finalize()
}

/// Pairs a chain that is already in order with the key of its first certificate.
pub fn from_der(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
}

fn load(path: &Path, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, CertificateError> {
    let curve = unsupported_key_curve(&key);
    let loaded = aws_lc_rs::default_provider().key_provider.load_private_key(key);
    loaded.map_err(|_| CertificateError::UnsupportedKey(path.to_path_buf(), curve))
}

/// Builds the chain for `key`. The key's certificate comes first, each certificate is followed by
/// its issuer, and unrelated certificates come last.
fn matched(
    certificates: &[CertificateDer<'static>],
    key: Arc<dyn SigningKey>,
    key_path: &Path,
) -> Result<CertifiedKey, CertificateError> {
    // Find the certificate that belongs to the key.
    let public = key.public_key();
    let is_of_key = |der: &CertificateDer<'_>| {
        parsed(der).is_some_and(|it| Some(it.public_key_info()) == public.as_deref())
    };
    // Skip certificates that have issued another one. Otherwise, given a CA's key, the CA
    // certificate would be presented instead of the server's.
    let has_issued = |der: &CertificateDer<'_>| {
        let Some(issuer) = parsed(der) else { return false };
        certificates
            .iter()
            .filter_map(parsed)
            .any(|other| issuer.is_issuer_of(&other) && !other.is_self_issued())
    };
    let is_meant = |der: &CertificateDer<'_>| is_of_key(der) && !has_issued(der);

    let Some(first) = certificates.iter().position(is_meant) else {
        let is_readable = certificates.iter().any(|der| parsed(der).is_some());
        let other_key = CertificateError::OtherKey(key_path.to_path_buf());
        return Err(if is_readable { other_key } else { CertificateError::Version });
    };

    // Follow the issuers upwards to build the chain, and drop duplicates.
    let mut left: Vec<&CertificateDer<'static>> = certificates.iter().collect();
    let mut chain = vec![left.remove(first)];
    left.retain(|der| **der != *chain[0]);
    while let Some(last) = chain.last().and_then(|der| parsed(der)) {
        let issued = |der: &&CertificateDer<'static>| {
            parsed(der).is_some_and(|issuer| issuer.is_issuer_of(&last))
        };
        let Some(next) = left.iter().position(issued) else { break };
        let next = left.remove(next);
        left.retain(|der| **der != *next);
        chain.push(next);
    }

    Ok(CertifiedKey::new(chain.into_iter().chain(left).cloned().collect(), key))
}

fn parsed<'a>(der: &'a CertificateDer<'a>) -> Option<X509<'a>> {
    X509::parse(der).ok()
}

impl std::fmt::Display for CertificateError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CertificateError::Read(why) => write!(f, "cannot be read: {why}"),
            CertificateError::Pem(None, why) => write!(f, "cannot be used: {why}"),
            CertificateError::Pem(Some(path), why) => {
                write!(f, "cannot be used: {}: {why}", path.display())
            }
            CertificateError::NoCertificate(others) if others.is_empty() => {
                f.write_str("contains no certificate")
            }
            CertificateError::NoCertificate(others) => {
                write!(f, "contains no certificate (found only: {})", others.join(", "))
            }

            CertificateError::NoKey => f.write_str(
                "has no private key; add the key to the same file, or to a .key file with the same \
                 base name",
            ),
            CertificateError::EncryptedKey(path) => {
                let path = path.display();
                write!(
                    f,
                    "has an encrypted private key in {path}; remove the passphrase with `openssl \
                     pkey -in {path} -out FILE`"
                )
            }
            CertificateError::UnsupportedKey(path, curve) => write!(
                f,
                "has an unsupported private key in {} ({}); use RSA (2048 to 8192 bits), P-256, \
                 P-384, P-521 or Ed25519",
                path.display(),
                curve.unwrap_or("unknown or corrupt")
            ),
            CertificateError::OtherKey(path) => write!(
                f,
                "does not match the private key in {}; use the key from the certificate's signing \
                 request",
                path.display()
            ),

            CertificateError::Version => {
                f.write_str("contains a certificate that is not X.509 version 3")
            }
            CertificateError::UnsupportedAuthority(curve) => write!(
                f,
                "contains only CAs whose keys use the unsupported curve {curve}; use a CA with an \
                 RSA, P-256, P-384, P-521 or Ed25519 key"
            ),
            CertificateError::NoNames => f.write_str(
                "has no DNS subject alternative name (clients ignore the common name); request a \
                 certificate that lists the hosts as subject alternative names",
            ),
            CertificateError::TooLarge => write!(
                f,
                "is larger than {} KiB; keep only the certificate, its issuers and its key",
                limits::UPLOAD_BYTES >> 10
            ),
            CertificateError::X509(why) => write!(
                f,
                "has a CERTIFICATE block that is not an X.509 certificate ({why}); check it with \
                 `openssl x509 -text`"
            ),
            CertificateError::Tls(why) => write!(f, "is not usable: {why}"),
        }
    }
}

impl std::error::Error for CertificateError {}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use tradewind_test_support::repository_path;

    use super::*;

    /// A certificate for `shop.example`, its intermediate authority and the root, and the keys.
    fn chain() -> ([String; 3], [String; 3]) {
        let keys = [(); 3].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let parameters = |name: &str, is_ca| {
            let mut parameters = CertificateParams::new(vec![name.to_string()]).unwrap();
            parameters.distinguished_name.push(DnType::CommonName, name);
            parameters.is_ca = is_ca;
            parameters
        };
        let ca = || IsCa::Ca(BasicConstraints::Unconstrained);
        let [leaf_key, middle_key, root_key] = &keys;
        let root = parameters("root", ca());
        let middle = parameters("middle", ca());
        let leaf = parameters("shop.example", IsCa::NoCa);
        let by_root = Issuer::from_params(&root, root_key);
        let by_middle = Issuer::from_params(&middle, middle_key);
        let all = [
            leaf.signed_by(leaf_key, &by_middle).unwrap(),
            middle.signed_by(middle_key, &by_root).unwrap(),
            root.self_signed(root_key).unwrap(),
        ];
        (all.map(|certificate| certificate.pem()), keys.each_ref().map(KeyPair::serialize_pem))
    }

    fn read(path: &Path) -> Result<CertifiedKey, String> {
        CertificateFiles::read(path)
            .and_then(|files| files.certified_key())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn certificate_chain_is_sorted_from_leaf_to_root() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("all.pem");
        let (all, [key, ..]) = chain();
        let expected: Vec<CertificateDer<'_>> =
            all.iter().flat_map(|text| Pem::read(text.as_bytes()).unwrap().certificates).collect();

        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let [first, second, third] = order.map(|index| all[index].trim_end());
            // Joined without a line break, and with one certificate twice.
            std::fs::write(&path, format!("{first}{second}{third}{first}{key}")).unwrap();
            assert_eq!(read(&path).unwrap().cert, expected, "{order:?}");
        }

        // Certbot's layout, with only the certificate's path configured.
        let at = |name: &str| directory.path().join(name);
        std::fs::write(at("cert.pem"), &all[0]).unwrap();
        std::fs::write(at("chain.pem"), &all[1]).unwrap();
        std::fs::write(at("privkey.pem"), key).unwrap();
        assert_eq!(read(&at("cert.pem")).unwrap().cert, expected[..2]);
    }

    #[test]
    fn accepts_p521_server_and_ca_certificates() {
        let path = &repository_path("tests/data/certificates/p521.pem");
        read(path).unwrap();
        assert!(crate::tls::client::ServerTrust::read(Some(path)).is_ok());
    }

    #[test]
    fn x509_v1_certificate_is_accepted_only_for_clients() {
        let files =
            CertificateFiles::read(&repository_path("tests/data/certificates/version1.pem"));
        let files = files.unwrap();
        assert_eq!(files.client_key().unwrap().cert.len(), 1);
        assert_matches!(files.certified_key(), Err(CertificateError::Version));
    }

    #[test]
    fn invalid_certificate_file_is_rejected_with_reason() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("site.pem");
        let (all, [key, middle, _]) = chain();
        let [other, ..] = chain().1;
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        let unsupported = include_str!("../../../tests/data/certificates/secp256k1.pem");

        for (text, cause) in [
            (format!("{}{other}", all[0]), "does not match the private key in"),
            (format!("{}{}{middle}", all[0], all[1]), "does not match the private key in"),
            (format!("{}{encrypted}", all[0]), "openssl pkey -in"),
            (all[0].clone(), "has no private key"),
            (key.clone(), "contains no certificate"),
            (unsupported.to_string(), "(secp256k1); use RSA"),
            (key.replace("PRIVATE KEY", "PUBLIC KEY"), "no certificate (found only: PUBLIC KEY)"),
        ] {
            std::fs::write(&path, text).unwrap();
            let failure = read(&path).unwrap_err();
            assert!(failure.contains(cause), "{failure}");
        }

        std::fs::write(&path, format!("{}{other}", all[0])).unwrap();
        std::fs::write(path.with_extension("key"), key).unwrap();
        read(&path).expect("a separate key file takes precedence");
    }
}
