//! Characters that show nothing, and control a terminal or the direction of text instead.
//!
//! Names and texts from rules, nodes and targets may have them. Who shows those makes them visible.

/// Control characters, line separators, and characters that change the direction of text.
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{e0001}'..='\u{e007f}')
}
