//! Folds the case of Unicode classes before `regex-syntax` translates an expression.
//!
//! The library visits every code point of a class under `(?i)`, which takes 10 ms for `\p{Any}` or
//! `[\s\S]`. This module visits only characters that have a case, and replaces the class with the
//! result. Invariant: the translation is the same with and without this step.

use std::sync::LazyLock;

use regex_syntax::ast::{self, Ast, ClassSet, ClassSetBinaryOpKind, ClassSetItem, Flag};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Error, Hir, HirKind};

use super::unicode_classes::is_plain_ascii;

/// Every character that has another case.
static CASED: LazyLock<ClassUnicode> = LazyLock::new(|| {
    let parsed = regex_syntax::parse(r"\p{Changes_When_Casemapped}");
    characters_of(parsed.expect("regex-automata enables all Unicode tables"))
});

/// Replaces each Unicode class under `(?i)` with its folded form. `tree` was parsed from `text`,
/// and `is_unicode` is the initial value of the flag `u`.
pub(super) fn fold_classes(text: &str, tree: &mut Ast, is_unicode: bool) -> Result<(), Box<Error>> {
    Folder { text, is_unicode, ignores_case: false }.visit(tree)
}

/// The flags at one position of an expression. The parser limits the depth of the recursion.
#[derive(Clone, Copy)]
struct Folder<'t> {
    text: &'t str,
    is_unicode: bool,
    ignores_case: bool,
}

impl Folder<'_> {
    fn visit(&mut self, tree: &mut Ast) -> Result<(), Box<Error>> {
        let folds = self.is_unicode && self.ignores_case;
        match tree {
            Ast::Flags(set) => self.set_flags(&set.flags),
            Ast::Group(group) => {
                // Flags that are set inside a group end with it.
                let mut inner = *self;
                if let Some(flags) = group.flags() {
                    inner.set_flags(flags);
                }
                inner.visit(&mut group.ast)?;
            }
            Ast::Repetition(repetition) => self.visit(&mut repetition.ast)?,
            Ast::Concat(concat) => concat.asts.iter_mut().try_for_each(|it| self.visit(it))?,
            Ast::Alternation(any) => any.asts.iter_mut().try_for_each(|it| self.visit(it))?,
            Ast::ClassUnicode(class) if folds => {
                *tree = self.case_sensitive(&self.property(class)?, tree)?;
            }
            Ast::ClassBracketed(class) if folds && !is_plain_ascii(&class.kind) => {
                *tree = self.case_sensitive(&self.bracketed(class)?, tree)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Builds the tree of `(?-i:…)` that matches `folded`. It keeps the `written` class if folding has
    /// changed nothing, because a list of ranges takes far more memory than `\w` does.
    fn case_sensitive(&self, folded: &ClassUnicode, written: &Ast) -> Result<Ast, Box<Error>> {
        let span = *written.span();
        let is_unchanged = self.translate(written)? == *folded;
        let class = if is_unchanged { written.clone() } else { list_ranges(folded, span) };

        let flags = [ast::FlagsItemKind::Negation, ast::FlagsItemKind::Flag(Flag::CaseInsensitive)];
        let items = flags.map(|kind| ast::FlagsItem { span, kind }).into();
        let kind = ast::GroupKind::NonCapturing(ast::Flags { span, items });
        Ok(Ast::group(ast::Group { span, kind, ast: Box::new(class) }))
    }

    fn set_flags(&mut self, flags: &ast::Flags) {
        self.is_unicode = flags.flag_state(Flag::Unicode).unwrap_or(self.is_unicode);
        self.ignores_case = flags.flag_state(Flag::CaseInsensitive).unwrap_or(self.ignores_case);
    }

    fn property(&self, class: &ast::ClassUnicode) -> Result<ClassUnicode, Box<Error>> {
        let mut positive = class.clone();
        positive.negated ^= class.is_negated();
        let characters = self.translate(&Ast::class_unicode(positive))?;
        Ok(fold_and_negate(characters, class.is_negated()))
    }

    fn bracketed(&self, class: &ast::ClassBracketed) -> Result<ClassUnicode, Box<Error>> {
        Ok(fold_and_negate(self.set(&class.kind)?, class.negated))
    }

    fn set(&self, set: &ClassSet) -> Result<ClassUnicode, Box<Error>> {
        let operation = match set {
            ClassSet::Item(item) => return self.item(item),
            ClassSet::BinaryOp(operation) => operation,
        };

        let mut left = fold(self.set(&operation.lhs)?);
        let right = fold(self.set(&operation.rhs)?);
        match operation.kind {
            ClassSetBinaryOpKind::Intersection => left.intersect(&right),
            ClassSetBinaryOpKind::Difference => left.difference(&right),
            ClassSetBinaryOpKind::SymmetricDifference => left.symmetric_difference(&right),
        }
        Ok(left)
    }

    fn item(&self, item: &ClassSetItem) -> Result<ClassUnicode, Box<Error>> {
        let range = |start, end| ClassUnicode::new([ClassUnicodeRange::new(start, end)]);
        Ok(match item {
            ClassSetItem::Empty(_) => ClassUnicode::empty(),
            ClassSetItem::Literal(literal) => range(literal.c, literal.c),
            ClassSetItem::Range(written) => range(written.start.c, written.end.c),
            ClassSetItem::Ascii(class) => {
                let positive =
                    ClassSetItem::Ascii(ast::ClassAscii { negated: false, ..class.clone() });
                fold_and_negate(self.translate(&in_brackets(positive))?, class.negated)
            }
            ClassSetItem::Unicode(class) => self.property(class)?,
            ClassSetItem::Perl(class) => self.translate(&Ast::class_perl(class.clone()))?,
            ClassSetItem::Bracketed(class) => self.bracketed(class)?,
            ClassSetItem::Union(union) => {
                let mut ranges = Vec::new();
                for item in &union.items {
                    ranges.extend_from_slice(self.item(item)?.ranges());
                }
                ClassUnicode::new(ranges)
            }
        })
    }

    /// Returns the characters of a class, without folding their case.
    fn translate(&self, class: &Ast) -> Result<ClassUnicode, Box<Error>> {
        Ok(characters_of(Translator::new().translate(self.text, class)?))
    }
}

fn fold_and_negate(class: ClassUnicode, is_negated: bool) -> ClassUnicode {
    let mut class = fold(class);
    if is_negated {
        class.negate();
    }
    class
}

/// Adds the other cases of each character.
fn fold(mut class: ClassUnicode) -> ClassUnicode {
    let mut inside = CASED.clone();
    inside.intersect(&class);
    let mut outside = CASED.clone();
    outside.difference(&inside);

    // If the class has most cased characters, fold only those that have a case outside it.
    let size = |class: &ClassUnicode| class.iter().map(ClassUnicodeRange::len).sum::<usize>();
    if size(&outside) * 2 < size(&inside) {
        outside.case_fold_simple();
        inside.intersect(&outside);
    }

    inside.case_fold_simple();
    class.union(&inside);
    class
}

/// The characters of a translated class. The library turns a class of one character into a literal,
/// and an empty class into a class of bytes.
fn characters_of(class: Hir) -> ClassUnicode {
    match class.into_kind() {
        HirKind::Class(Class::Unicode(class)) => class,
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            ClassUnicode::new(text.chars().map(|c| ClassUnicodeRange::new(c, c)))
        }
        _ => ClassUnicode::empty(),
    }
}

/// Builds the tree of `[…]` with the ranges of a class.
fn list_ranges(class: &ClassUnicode, span: ast::Span) -> Ast {
    let literal = |c| ast::Literal { span, kind: ast::LiteralKind::Verbatim, c };
    let range = |range: &ClassUnicodeRange| {
        let start = literal(range.start());
        ClassSetItem::Range(ast::ClassSetRange { span, start, end: literal(range.end()) })
    };
    let union = ast::ClassSetUnion { span, items: class.iter().map(range).collect() };
    in_brackets(ClassSetItem::Union(union))
}

fn in_brackets(item: ClassSetItem) -> Ast {
    let span = *item.span();
    Ast::class_bracketed(ast::ClassBracketed { span, negated: false, kind: ClassSet::Item(item) })
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;
    use rand::{Rng, RngExt};

    use super::*;

    fn folded(text: &str) -> Ast {
        let mut tree = ast::parse::Parser::new().parse(text).unwrap();
        fold_classes(text, &mut tree, true).unwrap();
        tree
    }

    fn assert_same_translation(text: &str) {
        let ours = Translator::new().translate(text, &folded(text));
        assert_eq!(ours.unwrap(), regex_syntax::parse(text).unwrap(), "{text}");
    }

    fn random_class(rng: &mut impl Rng, depth: usize) -> String {
        const ITEMS: [&str; 14] = [
            "k",
            "A-Z",
            "ſ",
            "ß",
            "ǅ",
            "à-ÿ",
            "Ā-ῼ",
            r"\x00-\u{2200}",
            r"\d",
            r"\p{Lu}",
            r"\p{Ll}",
            r"\p{Greek}",
            "[:upper:]",
            r"\s",
        ];
        let mut class = String::from(*["[", "[", "[^"].choose(rng).unwrap());
        for index in 0..rng.random_range(1..4) {
            if index > 0 {
                class.push_str(["", "", "&&", "--", "~~"].choose(rng).unwrap());
            }
            if depth > 0 && rng.random_bool(0.2) {
                class.push_str(&random_class(rng, depth - 1));
            } else {
                class.push_str(ITEMS.choose(rng).unwrap());
            }
        }
        class + "]"
    }

    #[test]
    fn random_classes_translate_as_in_library() {
        let mut rng = tradewind_test_support::seeded();
        for _ in 0..60 {
            assert_same_translation(&format!("(?i){}", random_class(&mut rng, 1)));
        }
    }

    #[test]
    fn flags_and_negations_translate_as_in_library() {
        for text in [
            r"(?i)\p{Any}",
            r"(?i)[\s\S][\w-]\pL",
            r"(?i)\P{Lu}\p{gc!=Ll}\P{gc!=Lt}\p{Zl}\P{Any}",
            r"(?i)[[:^lower:]é]",
            r"\p{Lu}(?i)\p{Lu}|\p{Lt}(?-i)\p{Lu}",
            r"((?i)\p{Lu})\p{Lu}(?i:[é]+(?-i:[é])[é])[é]",
            r"(?i)(?-u:[\w&&k])[\w&&k]",
        ] {
            assert_same_translation(text);
        }
    }

    #[test]
    fn characters_outside_cased_set_have_no_other_case() {
        let mut uncased = CASED.clone();
        uncased.negate();

        for range in uncased.iter() {
            let mut class = ClassUnicode::new([*range]);
            class.case_fold_simple();
            assert_eq!(class.ranges(), [*range]);
        }
    }

    #[test]
    fn huge_class_reaches_library_without_case_flag() {
        for class in [r"\p{Any}", r"[\s\S]", r"[\x00-\u{10FFFF}]"] {
            let text = format!("(?i:{class})");
            assert_eq!(folded(&text).to_string(), format!("(?i:(?-i:{class}))"));
        }
    }
}
