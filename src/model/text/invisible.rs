//! Invisible characters that control a terminal or the direction of text.
//!
//! Names and texts from rules, nodes and targets may contain such characters, so code that displays
//! these texts must escape them.

/// Whether `c` is a control character, a line separator, or changes the direction of text.
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{e0001}'..='\u{e007f}')
}
