//! The fuzz target `replay_header`, which checks the parser of the header that asks for a replay.

use http::HeaderValue;
use tradewind_rules::filters::replay_header::{MAX_BYTES, ReplayInstruction};

/// Returns whether `value` is accepted.
///
/// # Panics
/// Panics if an accepted value means something else when it is written again. Its `state` is copied
/// into another header, in which it could then add a key.
pub fn check(value: &[u8]) -> bool {
    let Ok(parsed) = ReplayInstruction::parse(value) else { return false };
    assert!(value.len() <= MAX_BYTES);

    let mut pairs = Vec::from_iter(parsed.state.map(|state| format!("state={state}")));
    let key = if parsed.allows_other_target { "prefer_instance" } else { "instance" };
    pairs.extend(parsed.instance.map(|instance| format!("{key}=\"{instance}\"")));
    if !parsed.names.is_empty() {
        pairs.push(format!("app=\"{}\"", parsed.names.join(",")));
    }

    let written = HeaderValue::from_bytes(pairs.join(";").as_bytes())
        .expect("the parts are valid in a header");
    if written.len() <= MAX_BYTES {
        assert_eq!(ReplayInstruction::parse(written.as_bytes()), Ok(parsed));
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn replay_header_fuzz_seeds_are_accepted_or_rejected_as_labelled() {
        crate::fuzzing::seeds::run("replay_header", check);
    }

    proptest! {
        #[test]
        fn accepted_header_means_the_same_when_written_again(
            value in r#"((region|app|instance|prefer_instance|state) ?=( ?[a=,]{0,3}| ?"[a;, =]{0,4}"|")[ ;,]{0,2}){1,4}"#,
        ) {
            check(value.as_bytes());
        }
    }
}
