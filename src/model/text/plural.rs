//! A count with its noun, for messages.

use std::fmt::Display;

/// Formats a count with its noun, as in `1 node` or `2 nodes`. The noun must form its plural with
/// an s.
pub fn plural<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = if count == N::from(1) { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plural_uses_singular_only_for_one() {
        let texts = [0_u32, 1, 2].map(|count| plural(count, "node"));
        assert_eq!(texts, ["0 nodes", "1 node", "2 nodes"]);
    }
}
