//! The alternatives of rules with the same host and path condition, in order.
//!
//! A bucket nearly always has a single entry, which needs no allocation. If the path alone decides,
//! a look-up does not even read the rule.

use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Alternative, PathMatch};

use super::route::{Matched, Route};
use super::trie::IsEmpty;
use crate::matcher::Rank;
use crate::required_text::RequiredText;

/// Alternatives with the same path condition, in order.
#[derive(Debug, Default)]
pub(super) enum PathBucket<T> {
    #[default]
    None,
    One(BucketEntry<T>),
    /// Several entries, in the order of precedence. Invariant: the map has at least two.
    Many(Box<OrdMap<Rank, BucketEntry<T>>>),
}

/// One alternative of a rule.
#[derive(Debug)]
pub(super) struct BucketEntry<T> {
    route: Arc<Route<T>>,
    alternative: u32,
    /// Whether the alternative has no conditions besides host and path.
    open: bool,
    /// Whether this is the only entry of its host, so that a look-up can skip the rest of the
    /// branch.
    alone: bool,
}

impl<T> BucketEntry<T> {
    pub(super) fn new(route: &Arc<Route<T>>, alternative: usize) -> BucketEntry<T> {
        let conditions = &route.rule.alternatives[alternative];
        let open = conditions.methods.is_empty()
            && conditions.headers.is_empty()
            && conditions.query.is_empty()
            && conditions.scheme.is_none()
            && conditions.further.is_none();

        // The index fits into a `u32`, because it is below `limits::ALTERNATIVES_PER_RULE`.
        BucketEntry { route: route.clone(), alternative: alternative as u32, open, alone: false }
    }

    pub(super) fn rank(&self) -> Rank {
        let index = self.alternative as usize;
        let conditions = &self.route.rule.alternatives[index];
        Rank::of(conditions, index, self.route.created, &self.route.id)
    }

    /// The texts that a path must contain to match the entry's expression.
    pub(super) fn requirements(&self) -> &[RequiredText] {
        self.route.expression(self.alternative as usize).map_or(&[], |(_, required)| required)
    }

    /// Returns the match if the request `meets` the entry's conditions and `also` accepts it.
    pub(super) fn matched<'t>(
        &'t self,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        also: &impl Fn(&Matched<'t, T>) -> bool,
        prefix: Option<usize>,
    ) -> Option<Matched<'t, T>> {
        let alternative = self.alternative as usize;
        let matched = Matched { route: &self.route, alternative, prefix };
        ((self.open || meets(&self.route, alternative)) && also(&matched)).then_some(matched)
    }
}

impl<T> PathBucket<T> {
    /// Adds an entry. Adding the same entry again has no effect.
    pub(super) fn insert(&mut self, entry: BucketEntry<T>) {
        match self {
            PathBucket::None => *self = PathBucket::One(entry),
            PathBucket::One(other) => {
                let both = [(other.rank(), other.clone()), (entry.rank(), entry)];
                let both: OrdMap<_, _> = both.into_iter().collect();
                if both.len() > 1 {
                    *self = PathBucket::Many(Box::new(both));
                }
            }
            PathBucket::Many(many) => {
                many.insert(entry.rank(), entry);
            }
        }
    }

    pub(super) fn remove(&mut self, entry: &BucketEntry<T>) {
        match self {
            PathBucket::None => {}
            PathBucket::One(other) => {
                if other.rank() == entry.rank() {
                    *self = PathBucket::None;
                }
            }
            PathBucket::Many(many) => {
                many.remove(&entry.rank());
                if let (1, Some((_, only))) = (many.len(), many.get_min()) {
                    *self = PathBucket::One(only.clone());
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            PathBucket::None => 0,
            PathBucket::One(_) => 1,
            PathBucket::Many(many) => many.len(),
        }
    }

    /// Iterates over the entries in the order of precedence.
    pub(super) fn entries(&self) -> impl Iterator<Item = &BucketEntry<T>> {
        let (one, many) = match self {
            PathBucket::None => (None, None),
            PathBucket::One(entry) => (Some(entry), None),
            PathBucket::Many(many) => (None, Some(many.values())),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    /// Records whether this bucket is the only content of its branch.
    pub(super) fn note_alone(&mut self, alone: bool) {
        if let PathBucket::One(entry) = self {
            entry.alone = alone;
        }
    }

    /// Whether this bucket has a single entry, which is the only content of its branch.
    pub(super) fn is_alone(&self) -> bool {
        matches!(self, PathBucket::One(entry) if entry.alone)
    }

    /// The first alternative whose conditions the request `meets`, and for which `also` holds.
    pub(super) fn find<'t>(
        &'t self,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        also: &impl Fn(&Matched<'t, T>) -> bool,
        prefix: Option<usize>,
    ) -> Option<Matched<'t, T>> {
        let matched = |entry: &'t BucketEntry<T>| entry.matched(meets, also, prefix);
        match self {
            PathBucket::None => None,
            PathBucket::One(entry) => matched(entry),
            PathBucket::Many(many) => many.values().find_map(matched),
        }
    }

    /// The rules of the entries, in the order of precedence. Rules whose `home` is another region are
    /// skipped if the bucket has a rule of this region.
    pub(super) fn routes(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        let routes = || self.entries().map(|entry| &entry.route);
        let skips_away = self.len() > 1 && routes().any(|route| route.rule.is_at_home());
        routes().filter(move |route| !skips_away || !route.rule.is_away())
    }

    /// The pairs of rules between which only age and id decide. The first rule of each pair takes
    /// precedence.
    pub(super) fn ties(&self) -> Vec<(RuleId, RuleId)> {
        let PathBucket::Many(many) = self else { return Vec::new() };

        let entries: Vec<_> = many.iter().collect();
        let mut pairs = Vec::new();
        for (at, (a, one)) in entries.iter().enumerate() {
            for (b, other) in entries[at + 1..].iter().take_while(|(b, _)| a.ties_with(b)) {
                let one_asks = &one.route.rule.alternatives[a.alternative()];
                let other_asks = &other.route.rule.alternatives[b.alternative()];
                if have_same_conditions(one_asks, other_asks) && one.route.id != other.route.id {
                    pairs.push((one.route.id.clone(), other.route.id.clone()));
                }
            }
        }
        pairs
    }
}

/// Whether two alternatives have the same conditions. The prefix `/` equals no path condition.
fn have_same_conditions(one: &Alternative, other: &Alternative) -> bool {
    let everything = PathMatch::Prefix("/".to_owned());
    let normal = |of: &Alternative| {
        let path = of.path.clone().filter(|path| *path != everything);
        Alternative { path, ..of.clone() }
    };
    normal(one) == normal(other)
}

impl<T> IsEmpty for PathBucket<T> {
    fn is_empty(&self) -> bool {
        matches!(self, PathBucket::None)
    }
}

impl_clone!(BucketEntry { route, alternative, open, alone });

impl<T> Clone for PathBucket<T> {
    fn clone(&self) -> Self {
        match self {
            PathBucket::None => PathBucket::None,
            PathBucket::One(entry) => PathBucket::One(entry.clone()),
            PathBucket::Many(many) => PathBucket::Many(many.clone()),
        }
    }
}

// A bucket and its path together fill one cache line.
const _: () = assert!(size_of::<PathBucket<u64>>() == 16);
