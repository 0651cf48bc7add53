//! Restores the text of YAML scalars that only look like integers.
//!
//! An unquoted `0x` with 32 hexadecimal digits is a key or a token. The parser takes it for a 128-bit
//! integer, which a `Tree` can only hold rounded. Beyond 64 bits, only plain decimal digits therefore
//! count as a number.

use serde_saphyr::Spanned;

use crate::syntax::spanned_tree::SpannedTree;
use crate::syntax::tree::Tree;

/// Whether a tree has a number beyond the range of 64-bit integers.
pub(crate) fn has_long_number(tree: &Tree) -> bool {
    match tree {
        Tree::Number(number) => {
            number.is_f64() && number.as_f64().is_some_and(|it| it.abs() >= i64::MAX as f64)
        }
        Tree::List(items) => items.iter().any(has_long_number),
        Tree::Map(entries) => entries.iter().any(|(_, value)| has_long_number(value)),
        Tree::Null | Tree::Flag(_) | Tree::Text(_) => false,
    }
}

/// Replaces each long integer that has a radix prefix or underscores with its text. Both trees must
/// have been parsed from `text`, with the same options.
pub(crate) fn restore_text(tree: &mut Tree, places: &Spanned<SpannedTree>, text: &str) {
    match (tree, &places.value) {
        (Tree::List(items), SpannedTree::List(places)) => {
            for (item, place) in items.iter_mut().zip(places) {
                restore_text(item, place, text);
            }
        }
        (Tree::Map(entries), SpannedTree::Map(places)) => {
            for ((_, value), (_, place)) in entries.iter_mut().zip(places) {
                restore_text(value, place, text);
            }
        }
        (number, SpannedTree::LongInteger) => {
            if let Some(written) = written(places, text)
                && written.contains(['x', 'o', 'b', '_'])
            {
                *number = Tree::text(written);
            }
        }
        _ => {}
    }
}

/// The text of a scalar. For an alias, this is the text at its anchor.
fn written<'t>(scalar: &Spanned<SpannedTree>, text: &'t str) -> Option<&'t str> {
    let span = scalar.defined.span();
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let length = usize::try_from(span.byte_len()?).ok()?;

    // A number with the tag `!!int` may be quoted.
    Some(text.get(start..start + length)?.trim_matches(['"', '\'']))
}
