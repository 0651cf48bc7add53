//! Marks the positions in a string where an unset variable was interpolated.
//!
//! Compose replaces such a variable with nothing, but the real deployment probably has a value. The
//! mark stays in the text through `.env` files and overrides, so that exactly the routes that
//! depend on the variable can be closed.

use super::missing::Note;

/// Encloses the variable's name in a mark. No environment variable or label can contain NUL.
const DELIMITER: char = '\0';

/// Returns the placeholder for the unset variable `name`.
pub(super) fn mark(name: &str) -> String {
    format!("{DELIMITER}{name}{DELIMITER}")
}

pub(super) fn is_mark(c: char) -> bool {
    c == DELIMITER
}

pub(super) fn is_in(text: &str) -> bool {
    text.contains(DELIMITER)
}

/// Builds a note that lists the unset variables in `text`, and closes the route.
pub(super) fn note(text: &str) -> Note {
    let mut names: Vec<&str> = text.split(DELIMITER).skip(1).step_by(2).collect();
    names.sort_unstable();
    names.dedup();
    let instead =
        "set the variables in the environment or in .env, or use $$ for a literal dollar sign";
    Note::closing(format!("unset variables: {}", names.join(", ")), instead)
}

/// Replaces each mark. `replacement` receives the text before the mark, and the name of the
/// variable.
pub(super) fn replace(text: &str, replacement: impl Fn(&str, &str) -> String) -> String {
    let mut replaced = String::new();
    for (index, part) in text.split(DELIMITER).enumerate() {
        let part = if index % 2 == 0 { part.to_owned() } else { replacement(&replaced, part) };
        replaced.push_str(&part);
    }
    replaced
}

/// Replaces each mark with nothing, as Compose does.
pub(super) fn removed(text: &str) -> String {
    replace(text, |_, _| String::new())
}
