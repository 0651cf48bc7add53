//! Splits and joins elements of DER (ITU-T X.690), without interpreting them.

use x509_parser::asn1_rs::{Any, FromDer};

pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const SEQUENCE: u8 = 0x30;
/// From this length on, the first byte says how many bytes the length has.
const LONG_FORM: u8 = 0x80;

/// The element with this tag whose content is these parts.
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

/// The elements of a sequence, each with its header. None unless joining them gives the same bytes.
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

/// An element without its header.
pub(super) fn content(element: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(element).ok()?.1.data)
}
