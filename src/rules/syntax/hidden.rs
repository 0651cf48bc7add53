//! The placeholder that replaces a secret for a client that may not write the rule.
//!
//! `documents::secrets` decides which values are secret. Invariant: only a rule that is read for display
//! may contain the placeholder, so that writing such a rule back cannot replace the real values.

use crate::syntax::problems::InvalidValue;
use crate::syntax::read_state::ReadState;

/// The placeholder for a value that the reader of a rule may not see.
pub(crate) const HIDDEN: &str = "…";

/// Refuses the placeholder, unless the rule is read for display.
pub(crate) fn check(text: &str, state: &ReadState) -> Result<(), InvalidValue> {
    if text != HIDDEN || state.allows_hidden_secrets() {
        return Ok(());
    }

    let hint = "fetch the rule with a token that has write access, or set a new value";
    Err(InvalidValue::new("the value is redacted").hint(hint))
}

/// Parses a value that may be secret. The placeholder is checked instead of parsed.
pub(crate) fn read(
    text: &str,
    state: &ReadState,
    parse: impl FnOnce(&str) -> Result<String, InvalidValue>,
) -> Result<String, InvalidValue> {
    check(text, state)?;
    if text == HIDDEN { Ok(HIDDEN.to_owned()) } else { parse(text) }
}
