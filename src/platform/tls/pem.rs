//! Reads the certificates and private keys of a PEM file (RFC 7468). The parser tolerates
//! byte-order marks, indentation, surrounding text, and blocks that are joined without a line
//! break.
//!
//! Invariant: no block is skipped silently. A block that is not returned causes an error, or is
//! recorded in `others` or `has_encrypted_key`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tradewind_model::text::file_text;

/// What a PEM file holds.
#[derive(Debug, Default)]
pub struct Pem {
    pub certificates: Vec<CertificateDer<'static>>,
    pub keys: Vec<PrivateKeyDer<'static>>,
    /// Whether the file has a password-protected private key.
    pub has_encrypted_key: bool,
    /// The labels of all other blocks.
    pub others: Vec<String>,
}

/// Why a PEM file cannot be read.
#[derive(Debug)]
pub enum PemError {
    /// The file is binary: DER or PKCS #12.
    Binary,
    /// The block that begins in this line has no end.
    Unfinished { line: usize, label: String },
    /// The block that begins at this line is not valid base64.
    NotBase64 { line: usize, label: String },
}

impl Pem {
    /// Reads all blocks of a file.
    pub fn read(bytes: &[u8]) -> Result<Pem, PemError> {
        // Detect a binary file by the start of a DER sequence. Text does not begin like this,
        // because the second byte would be a control character.
        if matches!(bytes, [0x30, 0x80..=0x84, ..]) {
            return Err(PemError::Binary);
        }

        // Text around the blocks may have any encoding.
        let text = file_text::decode_lossy(bytes).text;

        let mut pem = Pem::default();
        let mut rest = &text[..];
        while let Some((before, block)) = rest.split_once(BEGIN) {
            let line = 1 + text[..text.len() - rest.len() + before.len()].matches('\n').count();
            let (label, block) = block.split_once(DASHES).unwrap_or((block, ""));
            let label = label.lines().next().unwrap_or_default().trim().to_string();
            let Some((body, after)) = block.split_once(&format!("{END}{label}{DASHES}")) else {
                return Err(PemError::Unfinished { line, label });
            };
            if body.contains(BEGIN) {
                return Err(PemError::Unfinished { line, label });
            }

            pem.add(label, body, line)?;
            rest = after;
        }

        Ok(pem)
    }

    fn add(&mut self, label: String, body: &str, line: usize) -> Result<(), PemError> {
        if label == "ENCRYPTED PRIVATE KEY" || body.contains(",ENCRYPTED") {
            self.has_encrypted_key = true;
            return Ok(());
        }

        let der = || {
            // Files that went through a variable or JSON may have `\n` in place of line breaks.
            let body = body.replace("\\n", "");
            let digits: String = body.chars().filter(|char| !char.is_whitespace()).collect();
            BASE64.decode(digits).map_err(|_| PemError::NotBase64 { line, label: label.clone() })
        };

        match label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => self.certificates.push(der()?.into()),
            "PRIVATE KEY" => self.keys.push(PrivateKeyDer::Pkcs8(der()?.into())),
            "RSA PRIVATE KEY" => self.keys.push(PrivateKeyDer::Pkcs1(der()?.into())),
            "EC PRIVATE KEY" => self.keys.push(PrivateKeyDer::Sec1(der()?.into())),
            _ => self.others.push(label),
        }
        Ok(())
    }
}

impl std::fmt::Display for PemError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PemError::Binary => f.write_str(
                "the file is binary, not PEM; convert it with `openssl x509 -inform der`, or with \
                 `openssl pkcs12 -nodes` if it is a .p12 or .pfx file",
            ),
            PemError::Unfinished { line, label } => {
                write!(
                    f,
                    "the {label} block at line {line} has no END line; the file may be truncated"
                )
            }
            PemError::NotBase64 { line, label } => {
                write!(f, "the {label} block at line {line} is not valid base64")
            }
        }
    }
}

impl std::error::Error for PemError {}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\nBAUG\n-----END CERTIFICATE-----\n";

    #[test]
    fn pem_parser_tolerates_varied_separators_and_encodings() {
        let both = format!("{ONE}{TWO}");
        for text in [
            both.clone(),
            format!("{}{TWO}", ONE.trim_end()),
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("{}\u{feff}{TWO}", ONE.trim_end()),
            both.replace('\n', "\r\n"),
            both.replace('\n', "\r"),
            both.replace('\n', "\n    "),
            both.replace('\n', "\\n"),
            format!("subject=CN = a\n{ONE}\n\nissuer=CN = b\n{TWO}"),
        ] {
            let read = Pem::read(text.as_bytes()).unwrap().certificates;
            assert_eq!(read, [vec![1, 2, 3].into(), vec![4, 5, 6].into()], "{text:?}");
        }
        for bytes in saved_forms(&both) {
            assert_eq!(Pem::read(&bytes).unwrap().certificates.len(), 2);
        }
        let latin = [b"friendlyName: caf\xe9\n", both.as_bytes()].concat();
        assert_eq!(Pem::read(&latin).unwrap().certificates.len(), 2);
    }

    #[test]
    fn corrupt_pem_is_rejected_with_line_number() {
        let cut = format!("{ONE}{}", &TWO[..30]);
        let lost = format!("{ONE}{}{ONE}", &TWO[..33]);
        for (text, cause) in [
            (cut, "the CERTIFICATE block at line 4 has no END line"),
            (lost, "the CERTIFICATE block at line 4 has no END line"),
            (TWO.replace("BAUG", "BA*G"), "the CERTIFICATE block at line 1 is not valid base64"),
            ("0\u{82}".to_string(), ""),
        ] {
            let read = Pem::read(text.as_bytes()).map_err(|error| error.to_string());
            match cause {
                "" => assert!(read.unwrap().certificates.is_empty()),
                cause => assert!(read.unwrap_err().starts_with(cause), "{text}"),
            }
        }
        let binary = Pem::read(&[0x30, 0x82, 0x01, 0x02]).unwrap_err().to_string();
        assert!(binary.contains("openssl"), "{binary}");
    }

    #[test]
    fn pem_parser_detects_encrypted_private_keys() {
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\
                   DEK-Info: AES-256-CBC,00\n\nAQID\n-----END RSA PRIVATE KEY-----\n";
        let new =
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAQID\n-----END ENCRYPTED PRIVATE KEY-----";
        for text in [old, new] {
            let read = Pem::read(text.as_bytes()).unwrap();
            assert!(read.has_encrypted_key && read.keys.is_empty());
        }
    }
}
