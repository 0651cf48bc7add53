//! Wildcards with one label in certificates, such as `*.internal` of a private network.
//!
//! The TLS library leaves them out of the names of a certificate: for public domains no client
//! accepts them.

use memchr::memmem;

/// The names of this kind in a certificate, in lower case.
pub(crate) fn short_wildcards(certificate: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    let mut names = alternative_names(certificate).unwrap_or_default();
    while let Some((tag, name, rest)) = element(names) {
        let is_label = |label: &&[u8]| {
            !label.is_empty() && label.iter().all(|b| b.is_ascii_alphanumeric() || *b == b'-')
        };
        if tag == DNS_NAME && name.strip_prefix(b"*.").filter(is_label).is_some() {
            found.push(String::from_utf8_lossy(name).to_ascii_lowercase());
        }
        names = rest;
    }
    found
}

/// The names in the extension for them (RFC 5280, section 4.2.1.6).
fn alternative_names(certificate: &[u8]) -> Option<&[u8]> {
    let at = memmem::find(certificate, SUBJECT_ALT_NAME)? + SUBJECT_ALT_NAME.len();
    let (tag, value, rest) = element(&certificate[at..])?;
    let value = if tag == BOOLEAN { element(rest)?.1 } else { value };
    Some(element(value)?.1)
}

/// The first element of DER: its tag, its content, and what follows.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (length, rest) = match der.get(1..)? {
        [short @ ..=0x7f, rest @ ..] => (usize::from(*short), rest),
        [0x81, length, rest @ ..] => (usize::from(*length), rest),
        [0x82, high, low, rest @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), rest),
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((der[0], content, rest))
}

/// The identifier of the extension.
const SUBJECT_ALT_NAME: &[u8] = &[6, 3, 0x55, 0x1d, 0x11];
/// Says whether the extension is critical, if it stands there.
const BOOLEAN: u8 = 1;
const DNS_NAME: u8 = 0x82;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcards_with_one_label_are_found() {
        for count in [1, 20] {
            let mut names = vec!["*.Internal", "a.internal", "*.b.internal", "internal"];
            names.resize(names.len() + count, "long-enough-for-two-bytes.internal");
            let names: Vec<String> = names.into_iter().map(String::from).collect();
            let made = rcgen::generate_simple_self_signed(names).unwrap();
            let certificate = made.cert.der();
            assert_eq!(short_wildcards(certificate), ["*.internal"]);
            for end in 0..certificate.len() {
                short_wildcards(&certificate[..end]);
            }
        }
    }
}
