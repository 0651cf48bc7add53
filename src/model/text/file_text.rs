//! Decodes hand-written text files, in the encodings that editors and shells use.
//!
//! This module also recognises the temporary files of editors and operating systems. It does no IO
//! and parses no file format.

/// The text of a file, with U+FFFD in place of invalid bytes.
#[derive(Debug)]
pub struct LossyText {
    /// The text, without byte-order marks.
    pub text: String,
    /// The name of the file's encoding, such as `UTF-8`.
    pub encoding: &'static str,
    has_replacements: bool,
}

impl LossyText {
    /// Whether invalid bytes were replaced in this line of the text.
    pub fn is_corrupt(&self, line: &str) -> bool {
        self.has_replacements && line.contains(char::REPLACEMENT_CHARACTER)
    }
}

/// Decodes a file like [`decode_lossy`], but refuses invalid bytes. The error names their line and
/// the encoding.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, String> {
    let file = decode_lossy(bytes.as_ref());

    for (number, line) in (1..).zip(file.text.lines()) {
        if file.is_corrupt(line) {
            let encoding = file.encoding;
            return Err(format!("line {number} is not valid {encoding}; save the file as UTF-8"));
        }
        // Zero bytes are valid UTF-8, but no parser would explain them.
        if line.contains('\0') {
            return Err(format!(
                "line {number} contains a zero byte, as in UTF-16 without a byte-order mark; save \
                 the file as UTF-8"
            ));
        }
    }

    Ok(file.text)
}

/// Decodes a file as UTF-8, or as UTF-16 if it begins with that byte-order mark. This is for files
/// that remain useful if a part of them is invalid.
///
/// Byte-order marks are removed, including those at line starts in concatenated files.
pub fn decode_lossy(bytes: &[u8]) -> LossyText {
    let (text, encoding, has_replacements) = encoding_rs::UTF_8.decode(bytes);
    let lines = text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK));
    LossyText { text: lines.collect(), encoding: encoding.name(), has_replacements }
}

/// Returns advice if the text has a copy-and-paste artefact that breaks parsers: a Markdown fence
/// or a no-break space.
pub fn copied(text: &str) -> Option<String> {
    if text.trim_start().starts_with("```") {
        return Some("remove the Markdown code fences (```) from the file".to_owned());
    }

    // A no-break space looks like an ordinary space, so the advice names its line.
    let line = 1 + text.lines().position(|line| line.contains('\u{a0}'))?;
    Some(format!("line {line} contains a non-breaking space; replace it with a regular space"))
}

/// Whether a file name is that of an editor's lock, backup or swap file, or of macOS metadata.
pub fn is_temporary(name: &str) -> bool {
    name.starts_with(".#")
        || name.starts_with("._")
        || name == ".DS_Store"
        || name.ends_with('~')
        || (name.starts_with('#') && name.ends_with('#'))
        || (name.starts_with('.') && [".swp", ".swo", ".swx"].iter().any(|end| name.ends_with(end)))
}

const BYTE_ORDER_MARK: char = '\u{feff}';

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

    use super::*;

    #[test]
    fn decodes_utf8_and_utf16_with_bom() {
        let text = "id: caf\u{e9} \u{1f980} \u{fffd}";
        for bytes in saved_forms(text) {
            assert_eq!(decode(bytes).unwrap(), text);
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn invalid_text_is_refused_with_line_and_encoding() {
        for (bytes, cause) in [
            (&b"id: a\nb: caf\xe9\n"[..], "line 2 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a", "line 1 is not valid UTF-16BE"),
            (b"i\0d\0", "line 1 contains a zero byte, as in UTF-16 without a byte-order mark"),
        ] {
            assert_eq!(decode(bytes), Err(format!("{cause}; save the file as UTF-8")));
        }
    }

    #[test]
    fn strips_boms_from_concatenated_files() {
        let joined = format!(
            "{BYTE_ORDER_MARK}id: a\n---\n{BYTE_ORDER_MARK}id: b\nbody: \"{BYTE_ORDER_MARK}\"\n"
        );
        let expected = format!("id: a\n---\nid: b\nbody: \"{BYTE_ORDER_MARK}\"\n");
        assert_eq!(decode(joined.into_bytes()).unwrap(), expected);
    }

    #[test]
    fn detects_temporary_files_by_name() {
        for name in [".#a.yaml", "a.yaml~", ".a.yaml.swp", "#a.yaml#", "._a.yaml", ".DS_Store"] {
            assert!(is_temporary(name), "{name}");
        }
        for name in ["a.yaml", ".a.yaml", "#a.yaml", "a#.yaml"] {
            assert!(!is_temporary(name), "{name}");
        }
    }
}
