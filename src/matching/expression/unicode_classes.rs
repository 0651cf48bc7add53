//! Counts the Unicode classes of an expression, without translating or compiling it.
//!
//! Such a class takes a few bytes to write, but has hundreds of ranges to copy, sort and fold. The
//! size of the automaton does not reflect that work: `[\w\W]` and `\pL{0}` compile to almost
//! nothing. The rest of a translation takes time in proportion to the length of the text.

use std::convert::Infallible;

use regex_syntax::ast::{self, Ast, ClassPerlKind, ClassSet, ClassSetItem, Flag};

/// How many classes a large one counts as. Folding its case takes up to 350 µs, whereas any other
/// class takes at most 50 µs.
const LARGE_CLASS: usize = 10;

/// The most characters in a range that does not count as a large class.
const SMALL_RANGE: u32 = 256;

/// How an expression uses Unicode.
#[derive(Default)]
pub(super) struct UnicodeUse {
    /// Whether the expression sets or clears the flag `u`.
    pub(super) has_flag: bool,
    /// Whether the expression has a non-ASCII character or a `\p` class.
    is_needed: bool,
    /// The classes that are expensive if the expression is translated with Unicode.
    classes: usize,
    /// The number of `|`.
    alternations: usize,
}

impl UnicodeUse {
    /// Inspects the `tree` that was parsed from `text`.
    pub(super) fn of(text: &str, tree: &Ast) -> UnicodeUse {
        let start = UnicodeUse { is_needed: !text.is_ascii(), ..UnicodeUse::default() };
        let Ok(found) = ast::visit(tree, start);
        found
    }

    /// The number of expensive classes. Each `|` counts too, because an alternation of classes is
    /// joined into one class, branch by branch.
    pub(super) fn count(&self) -> usize {
        let is_expensive = (self.has_flag || self.is_needed) && self.classes > 0;
        if is_expensive { self.classes + self.alternations } else { 0 }
    }

    fn add_flags(&mut self, flags: &ast::Flags) {
        self.has_flag |= flags.flag_state(Flag::Unicode).is_some();
    }

    fn add_property(&mut self) {
        self.is_needed = true;
        self.classes += LARGE_CLASS;
    }

    fn add_range(&mut self, range: &ast::ClassSetRange) {
        self.is_needed |= !range.end.c.is_ascii();
        if u32::from(range.end.c) - u32::from(range.start.c) >= SMALL_RANGE {
            self.classes += LARGE_CLASS;
        }
    }
}

impl ast::Visitor for UnicodeUse {
    type Output = UnicodeUse;
    type Err = Infallible;

    fn finish(self) -> Result<UnicodeUse, Infallible> {
        Ok(self)
    }

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), Infallible> {
        match tree {
            Ast::Flags(set) => self.add_flags(&set.flags),
            Ast::Group(group) if let Some(flags) = group.flags() => self.add_flags(flags),
            Ast::Literal(literal) => self.is_needed |= !literal.c.is_ascii(),
            Ast::ClassUnicode(_) => self.add_property(),
            Ast::ClassPerl(_) => self.classes += 1,
            Ast::ClassBracketed(class) if !is_plain_ascii(&class.kind) => self.classes += 1,
            _ => {}
        }
        Ok(())
    }

    fn visit_alternation_in(&mut self) -> Result<(), Infallible> {
        self.alternations += 1;
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Literal(literal) => self.is_needed |= !literal.c.is_ascii(),
            ClassSetItem::Range(range) => self.add_range(range),
            ClassSetItem::Unicode(_) => self.add_property(),
            ClassSetItem::Perl(class) if class.kind == ClassPerlKind::Word => {
                self.classes += LARGE_CLASS;
            }
            ClassSetItem::Perl(_) | ClassSetItem::Bracketed(_) | ClassSetItem::Ascii(_) => {
                self.classes += 1;
            }
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => {}
        }
        Ok(())
    }

    fn visit_class_set_binary_op_pre(
        &mut self,
        _: &ast::ClassSetBinaryOp,
    ) -> Result<(), Infallible> {
        self.classes += 1;
        Ok(())
    }
}

/// Whether a bracketed class lists only ASCII characters and ranges, as `[^/]` and `[a-z_]` do.
pub(super) fn is_plain_ascii(set: &ClassSet) -> bool {
    let is_plain = |item: &ClassSetItem| match item {
        ClassSetItem::Literal(literal) => literal.c.is_ascii(),
        ClassSetItem::Range(range) => range.end.c.is_ascii(),
        _ => false,
    };

    match set {
        ClassSet::Item(ClassSetItem::Union(union)) => union.items.iter().all(is_plain),
        ClassSet::Item(item) => is_plain(item),
        ClassSet::BinaryOp(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::expression::count_unicode_classes;

    #[test]
    fn counts_classes_only_in_expressions_that_use_unicode() {
        for (pattern, expected) in [
            (r"(?i)/\w+/[^/]+/[\s\S].*", 0),
            (r"(?i)/café/[^/]+/[a-z0-9_].*", 0),
            (r"/café/\w+/\d", 2),
            (r"/caf\xE9/\w+", 1),
            (r"/(?u:\w)", 1),
            (r"/\pL{9}", 10),
            (r"[\x00-\u{10FFFF}]", 11),
            (r"[\pL\d--[a-z]]", 14),
            (r"[à-ÿ][\w]", 12),
            (r"/café/(a|b|c)", 0),
            (r"\pL|[ab]|[cd]", 12),
            (r"(\pL", 0),
        ] {
            assert_eq!(count_unicode_classes(pattern), expected, "{pattern}");
        }
    }
}
