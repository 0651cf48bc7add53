//! Decodes hand-written text files, in the encodings that editors and shells use.
//!
//! This module also recognises the temporary files of editors and operating systems. It does no IO
//! and parses no file format.

/// Decodes a file as UTF-8 or UTF-16, which is detected as in YAML 1.2.2, section 5.2.
///
/// Byte-order marks are removed, including those at line starts in concatenated files. The error
/// describes the invalid encoding.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let text = match bytes[..] {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| {
            let read = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = 1 + read.iter().filter(|byte| **byte == b'\n').count();
            format!("line {line} is not valid UTF-8; save the file as UTF-8")
        })?,
    };

    if !text.contains(BYTE_ORDER_MARK) {
        return Ok(text);
    }

    let text =
        text.trim_start_matches(BYTE_ORDER_MARK).replace(&format!("\n{BYTE_ORDER_MARK}"), "\n");
    Ok(text)
}

fn utf16(bytes: &[u8], word: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd) = bytes.as_chunks();
    let words: Vec<u16> = pairs.iter().map(|pair| word(*pair)).collect();

    match String::from_utf16(&words) {
        Ok(text) if odd.is_empty() => Ok(text),
        _ => {
            Err("the file starts with a UTF-16 byte order mark but is not valid UTF-16".to_string())
        }
    }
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
    use super::*;

    #[test]
    fn decodes_utf8_and_utf16_with_optional_bom() {
        let text = "id: caf\u{e9} \u{1f980}\n";
        let marked = format!("{BYTE_ORDER_MARK}{text}");
        let words = |text: &str| text.encode_utf16().collect::<Vec<u16>>();
        let little = |text| words(text).into_iter().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let big = |text| words(text).into_iter().flat_map(u16::to_be_bytes).collect::<Vec<u8>>();

        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            little(&marked),
            big(&marked),
            little(text),
            big(text),
        ] {
            assert_eq!(decode(bytes).unwrap(), text);
        }

        let odd = little(&marked)[..9].to_vec();
        assert!(decode(odd).unwrap_err().contains("UTF-16"));
        let latin = decode(b"id: a\nb: caf\xe9\n".to_vec()).unwrap_err();
        assert!(latin.starts_with("line 2 is not valid UTF-8"), "{latin}");
        assert_eq!(decode(Vec::new()).unwrap(), "");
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
