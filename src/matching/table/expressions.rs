//! The alternatives of one host pattern whose path is an expression.
//!
//! Each alternative is indexed by a text that all its matching paths must contain. One pass over a
//! path finds these texts, and only their expressions are tried, in the order of precedence.
//!
//! A single automaton for all expressions would have to be rebuilt for each changed rule, and its
//! number of states would be unbounded.

use std::collections::BTreeMap;

use imbl::OrdMap;

use super::bucket::{BucketEntry, PathBucket};
use super::route::{Matched, Route};
use super::trie::IsEmpty;
use crate::required_text::{RequiredText, Text};

/// The alternatives with path expressions, both in order of precedence and indexed by required
/// text.
#[derive(Debug)]
pub(super) struct ExpressionIndex<T> {
    all: PathBucket<T>,
    by_text: OrdMap<Text, PathBucket<T>>,
}

impl<T> ExpressionIndex<T> {
    pub(super) fn all(&self) -> &PathBucket<T> {
        &self.all
    }

    /// Adds an entry. If its expression requires several texts, it is indexed by those that the
    /// fewest other entries share. Adding the same entry again has no effect.
    pub(super) fn insert(&mut self, entry: BucketEntry<T>) {
        self.remove(&entry);

        let sharing = |text: &Text| self.by_text.get(text).map_or(0, PathBucket::len);
        let cost = |it: &&RequiredText| it.texts().iter().map(sharing).sum::<usize>();
        let chosen = entry.requirements().iter().min_by_key(cost);

        for text in chosen.into_iter().flat_map(RequiredText::texts) {
            self.by_text.entry(text.clone()).or_insert(PathBucket::None).insert(entry.clone());
        }
        self.all.insert(entry);
    }

    pub(super) fn remove(&mut self, entry: &BucketEntry<T>) {
        self.all.remove(entry);
        for text in entry.requirements().iter().flat_map(RequiredText::texts) {
            let Some(bucket) = self.by_text.get_mut(text) else { continue };
            bucket.remove(entry);
            if bucket.is_empty() {
                self.by_text.remove(text);
            }
        }
    }

    /// The first alternative whose conditions the request `meets`, that matches the path and is `wanted`.
    pub(super) fn find<'t>(
        &'t self,
        path: &str,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let matches = |matched: &Matched<'t, T>| {
            matched.route.matches(matched.alternative, path) && wanted(matched)
        };

        // The index is used only if that is cheaper than trying every expression.
        if self.all.len() > path.len().div_ceil(BYTES_PER_TRIAL) {
            let buckets = self.buckets(path);
            let candidates: usize = buckets.iter().map(|bucket| bucket.len()).sum();
            if candidates * TRIALS_PER_SORT <= self.all.len() {
                return in_order(buckets).find_map(|entry| entry.matched(meets, &matches, None));
            }
        }

        self.all.find(meets, &matches, None)
    }

    /// The buckets of the texts that the path contains.
    fn buckets(&self, path: &str) -> Vec<&PathBucket<T>> {
        let path = path.as_bytes().to_ascii_lowercase();
        let starts = (0..=path.len()).map(|start| &path[start..]);
        let mut buckets = BTreeMap::new();
        // `extend` drops duplicates as it goes. `collect` would first buffer them all, and a path
        // may repeat a text a thousand times.
        buckets.extend(starts.flat_map(|rest| self.texts_that_begin(rest)));
        buckets.into_values().collect()
    }

    /// The texts with which `rest` begins, longest first.
    fn texts_that_begin<'t>(
        &'t self,
        rest: &[u8],
    ) -> impl Iterator<Item = (&'t Text, &'t PathBucket<T>)> {
        let mut next = Some(rest);
        std::iter::from_fn(move || {
            loop {
                // Look at the last indexed text that sorts at or before `rest`. Any indexed prefix
                // of `rest` is also a prefix of that text, so the search continues with their
                // common part.
                let rest = next?;
                let (text, bucket) = self.by_text.get_prev(rest)?;

                let common = text.iter().zip(rest).take_while(|(a, b)| a == b).count();
                if common == text.len() {
                    next = rest[..common].split_last().map(|(_, shorter)| shorter);
                    return Some((text, bucket));
                }
                next = Some(&rest[..common]);
            }
        })
    }
}

/// The entries of these buckets in the order of precedence, each once.
fn in_order<T>(buckets: Vec<&PathBucket<T>>) -> impl Iterator<Item = &BucketEntry<T>> {
    let entries = buckets.into_iter().flat_map(PathBucket::entries);
    entries.map(|entry| (entry.rank(), entry)).collect::<BTreeMap<_, _>>().into_values()
}

impl<T> IsEmpty for ExpressionIndex<T> {
    fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}

impl_clone!(ExpressionIndex { all, by_text });
impl_default!(ExpressionIndex { all, by_text });

/// Trying one expression costs about as much as searching this many bytes of a path for required
/// texts.
const BYTES_PER_TRIAL: usize = 2;
/// Sorting and trying one candidate costs about as much as trying this many expressions.
const TRIALS_PER_SORT: usize = 3;

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use proptest::prelude::*;
    use tradewind_model::ids::RuleId;
    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::{Alternative, PathMatch, Rule};
    use tradewind_model::samples;

    use super::*;

    fn entry(number: usize, pattern: &str) -> BucketEntry<()> {
        let path = Some(PathMatch::Regex(pattern.to_owned()));
        let alternatives = vec![Alternative { path, ..Alternative::default() }];
        let rule = Arc::new(Rule { alternatives, ..samples::forwarding(&[]) });
        let id = RuleId::parse(&format!("r{number}")).unwrap();
        let route = Route::compile(id, rule, WallTime(number as u64), |_| ()).unwrap();
        BucketEntry::new(&Arc::new(route), 0)
    }

    #[test]
    #[ignore = "slow"]
    fn regex_index_narrows_lookup_to_few_candidates() {
        for shape in [
            "/[a-z]{2}/productNUMBER/[a-z-]+",
            "(?i)/[a-z]{2}/PRODUCTNUMBER/.*",
            "/old-NUMBER|/de/productNUMBER/hat",
            "/de/product[a-z]*NUMBER/hat",
        ] {
            let mut expressions = ExpressionIndex::default();
            for number in 100..400 {
                expressions.insert(entry(number, &shape.replace("NUMBER", &number.to_string())));
            }
            for path in ["/de/product399/hat", "/de/products/summer-hats"] {
                assert!(in_order(expressions.buckets(path)).count() <= 3, "{shape} {path}");
            }
            let found = expressions.find("/de/product399/hat", &|_, _| true, &|_| true);
            assert_eq!(found.unwrap().route.id.as_str(), "r399", "{shape}");
        }
    }

    fn pattern() -> impl Strategy<Value = String> {
        let parts = [
            "/", "a", "ab", "B", "é", "(?i:ab)", "(?i:é)", "[ab]", "[aA]", ".*", "(a|/b)", "(ab|)",
            "(b/)?", "(ab)+", "a{2}", "|", r"\b",
        ];
        prop::collection::vec(prop::sample::select(parts.to_vec()), 0..5).prop_map(|it| it.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn regex_index_agrees_with_linear_scan(
            patterns in prop::collection::vec((pattern(), any::<bool>()), 8..16),
            paths in prop::collection::vec("[/abABéÉ]{0,5}", 40),
        ) {
            let entries: Vec<_> = patterns.iter().enumerate().map(|(at, it)| entry(at, &it.0)).collect();
            let mut expressions = ExpressionIndex::default();
            entries.iter().chain(&entries).for_each(|entry| expressions.insert(entry.clone()));
            let leaving = entries.iter().zip(&patterns).filter(|(_, (_, stays))| !stays);
            leaving.for_each(|(entry, _)| expressions.remove(entry));

            for path in &paths {
                let (all, filed) = (RefCell::new(Vec::new()), RefCell::new(Vec::new()));
                let note = |list: &RefCell<Vec<RuleId>>, matched: &Matched<'_, ()>| {
                    let matches = matched.route.matches(0, path);
                    list.borrow_mut().extend(matches.then(|| matched.route.id.clone()));
                    false
                };
                expressions.all().find(&|_, _| true, &|it| note(&all, it), None);
                for entry in in_order(expressions.buckets(path)) {
                    entry.matched(&|_, _| true, &|it| note(&filed, it), None);
                }
                prop_assert_eq!(filed, all, "{}", path);
            }

            entries.iter().for_each(|entry| expressions.remove(entry));
            prop_assert!(expressions.is_empty() && expressions.by_text.is_empty());
        }
    }
}
