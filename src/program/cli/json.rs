//! Small helpers for the commands that query HTTP endpoints and print their JSON.

use serde_json::Value;

/// Returns the entries of a JSON array, or an empty slice for any other value.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a string field of a JSON object, or `-` if it is missing or empty.
pub(super) fn word(of: &Value, name: &str) -> String {
    or_dash(of[name].as_str())
}

/// Returns the text, or `-` if it is missing or empty.
pub(super) fn or_dash(text: Option<&str>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or("-").to_owned()
}

/// Percent-encodes a query value.
pub(super) fn encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' | b':' => {
                char::from(byte).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}
