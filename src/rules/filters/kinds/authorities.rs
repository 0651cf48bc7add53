//! Reads the CAs that a filter trusts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::syntax::problems::InvalidValue;

/// Decodes PEM certificates into DER. Errors do not quote the text, because it may contain a
/// private key.
pub(crate) fn certificates(pem: &str) -> Result<Vec<Vec<u8>>, InvalidValue> {
    let certificate = |block: &str| {
        let (body, _) = block.strip_prefix("CERTIFICATE-----")?.split_once("-----END ")?;
        STANDARD.decode(body.split_whitespace().collect::<String>()).ok()
    };
    let all: Option<Vec<Vec<u8>>> = pem.split("-----BEGIN ").skip(1).map(certificate).collect();

    all.filter(|all| !all.is_empty() && pem.trim().contains('\n')).ok_or_else(|| {
        let error = InvalidValue::new("must be a list of PEM-encoded certificates");
        error.hint("use `ca: |` followed by the contents of the CA file, without any private key")
    })
}

/// Whether a DER certificate has the length that it declares. This detects a lost line of PEM.
pub(super) fn is_whole(der: &[u8]) -> bool {
    match *der {
        [0x30, 0x82, high, low, ref rest @ ..] => {
            rest.len() == usize::from(u16::from_be_bytes([high, low]))
        }
        [0x30, 0x81, length, ref rest @ ..] | [0x30, length @ ..=0x7f, ref rest @ ..] => {
            rest.len() == usize::from(length)
        }
        _ => false,
    }
}
