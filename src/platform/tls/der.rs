//! Splits and joins elements of DER (ITU-T X.690), without interpreting them.

use x509_parser::asn1_rs::{Any, FromDer};

pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const SEQUENCE: u8 = 0x30;
/// The smallest length that needs DER's long form, in which the first byte holds the number of
/// length bytes.
const LONG_FORM: u8 = 0x80;

/// Encodes an element with this tag, whose content is the concatenation of `parts`.
pub fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut element = vec![tag];

    if content.len() < LONG_FORM.into() {
        element.push(content.len() as u8);
    } else {
        let length = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0);
        element.push(LONG_FORM | length.clone().count() as u8);
        element.extend(length);
    }

    element.extend(content);
    element
}

/// Splits a sequence into its elements, each with its header. Returns `None` unless encoding them
/// again gives the same bytes.
pub fn fields(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = content(sequence)?;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        fields.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }

    (element(SEQUENCE, &fields) == sequence).then_some(fields)
}

/// Returns an element's content, without its header.
pub(super) fn content(element: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(element).ok()?.1.data)
}
