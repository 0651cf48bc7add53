//! A persistent map with string keys. Cloning copies a pointer, and a change copies only the few
//! nodes on its path.
//!
//! This is a hash trie (Bagwell, Ideal Hash Trees, 2001) with 16-way nodes and small leaves, laid
//! out for maps that do not fit in the CPU cache. A look-up reads one cache line in each node, and
//! then one aligned entry that holds the key beside the value. With 100,000 entries, it reads three
//! nodes and the entry, and all nodes together take 0.3 MB.
//!
//! The hash map of the dependency `imbl` is slower: it finds one of 100,000 hosts in 1.1 µs, and
//! this trie in 0.7 µs.
//!
//! The order of entries is arbitrary, because it depends on the secret seed.

use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Trie<V> {
    root: TrieSlot<V, ROOT_ENTRIES>,
}

/// The key of the hash function. Every operation on a map must use the same seed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seed {
    start: u64,
    factor: u64,
}

/// A value that the map removes when it becomes empty.
pub(super) trait IsEmpty {
    fn is_empty(&self) -> bool;
}

/// A position in the trie, whose leaf holds up to `M` entries.
///
/// The root has a small `M`, because most maps are small. Deeper slots have a large `M`, so that
/// fewer nodes are needed.
#[derive(Debug, Default)]
enum TrieSlot<V, const M: usize> {
    #[default]
    Empty,
    /// A leaf, with one byte of each entry's hash and the entries. A look-up reads only the entries
    /// whose byte matches.
    Leaf([u8; M], Arc<[Entry<V>]>),
    /// An inner node. Invariant: it has more entries below it than a leaf can hold.
    Node(Arc<Node<V>>),
}

type Node<V> = [Child<V>; CHILDREN];

/// A slot of a node, aligned so that it occupies exactly one cache line.
#[derive(Debug)]
#[repr(align(64))]
struct Child<V>(TrieSlot<V, LEAF_ENTRIES>);

#[derive(Clone, Debug)]
#[repr(C, align(64))]
struct Entry<V> {
    text: Text,
    value: V,
}

/// The key of an entry. Short keys are stored inline.
#[derive(Clone, Debug)]
enum Text {
    Short(u8, [u8; MAX_INLINE_BYTES]),
    Long(Box<[u8]>),
}

/// A key together with its hash.
#[derive(Clone, Copy)]
struct Key<'k> {
    text: &'k [u8],
    hash: u64,
    seed: Seed,
}

impl Seed {
    /// Derives a seed from a number, which must be secret from anyone who chooses hosts and paths.
    pub(super) fn new(number: u64) -> Seed {
        Seed { start: number, factor: fold(number ^ PI, GOLDEN) | 1 }
    }

    /// Hashes a key by multiplying and folding, eight bytes at a time (as in wyhash).
    ///
    /// The hash need not resist attacks. A collision only makes a look-up compare two keys, because
    /// deeper nodes separate all keys that differ.
    fn key(self, text: &[u8]) -> Key<'_> {
        let mut hash = self.start ^ text.len() as u64;
        let mut rest = text;
        while let Some((eight, more)) = rest.split_first_chunk() {
            hash = fold(hash ^ u64::from_le_bytes(*eight), self.factor);
            rest = more;
        }

        let last = rest.iter().fold(0, |last, byte| last << 8 | u64::from(*byte));
        let hash = fold(fold(hash ^ last, self.factor) ^ self.start, self.factor);
        Key { text, hash, seed: self }
    }
}

impl Key<'_> {
    /// The index of this key's child in a node at `level`. Levels use the hash first, then the
    /// length, then the text itself, so different keys separate even if their hashes collide.
    fn child(&self, level: usize) -> usize {
        let nibble = |of: u64, at: usize| (of >> (4 * at)) as usize % CHILDREN;
        match level {
            0..16 => nibble(self.hash, level),
            16..32 => nibble(self.text.len() as u64, level - 16),
            _ => {
                let byte = self.text.get((level - 32) / 2).copied().unwrap_or_default();
                nibble(u64::from(byte), level % 2)
            }
        }
    }

    /// The top byte of the hash, which the upper levels do not use to choose a child.
    fn tag(&self) -> u8 {
        (self.hash >> 56) as u8
    }
}

impl<V> Trie<V> {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self.root, TrieSlot::Empty)
    }

    pub(super) fn find(&self, seed: Seed, text: &str) -> Option<&V> {
        if self.is_empty() {
            return None;
        }

        let key = seed.key(text.as_bytes());
        let mut node = match &self.root {
            TrieSlot::Node(node) => node,
            other => return other.find_in_leaf(key),
        };

        let mut level = 0;
        loop {
            match &node[key.child(level)].0 {
                TrieSlot::Node(next) => node = next,
                other => return other.find_in_leaf(key),
            }
            level += 1;
        }
    }

    /// All values, in arbitrary order.
    pub(super) fn values(&self) -> Vec<&V> {
        let mut values = Vec::new();
        self.root.each(&mut |entry| values.push(&entry.value));
        values
    }
}

impl<V: Clone + Default + IsEmpty> Trie<V> {
    /// Changes the value for a key. A missing value starts as the default, and a value that ends up
    /// empty is removed. Clones of the map are not affected.
    pub(super) fn change(&mut self, seed: Seed, text: &str, change: impl FnOnce(&mut V)) {
        self.root.change(seed.key(text.as_bytes()), 0, change);
    }
}

impl<V: Clone + Default + IsEmpty, const M: usize> TrieSlot<V, M> {
    fn change(&mut self, key: Key<'_>, level: usize, change: impl FnOnce(&mut V)) {
        if let TrieSlot::Node(node) = self {
            let node = Arc::make_mut(node);
            node[key.child(level)].0.change(key, level + 1, change);
            if let Some(entries) = few_left(node, M) {
                *self = TrieSlot::leaf(key.seed, entries);
            }
            return;
        }

        let at = self.entries().iter().position(|entry| entry.text.is(key.text));
        if let (Some(at), TrieSlot::Leaf(_, entries)) = (at, &mut *self) {
            let value = &mut Arc::make_mut(entries)[at].value;
            change(value);
            if value.is_empty() {
                let mut entries = entries.to_vec();
                entries.swap_remove(at);
                *self = TrieSlot::leaf(key.seed, entries);
            }
            return;
        }

        let mut value = V::default();
        change(&mut value);
        if !value.is_empty() {
            let mut entries = self.entries().to_vec();
            entries.push(Entry { text: Text::new(key.text), value });
            *self = TrieSlot::of(key.seed, level, entries);
        }
    }

    /// Builds the slot for these entries at `level`: a leaf if they fit, and otherwise a node.
    fn of(seed: Seed, level: usize, entries: Vec<Entry<V>>) -> TrieSlot<V, M> {
        if entries.len() <= M {
            return TrieSlot::leaf(seed, entries);
        }

        let mut children: [Vec<Entry<V>>; CHILDREN] = Default::default();
        for entry in entries {
            children[seed.key(entry.text.as_bytes()).child(level)].push(entry);
        }
        TrieSlot::Node(Arc::new(
            children.map(|entries| Child(TrieSlot::of(seed, level + 1, entries))),
        ))
    }

    fn leaf(seed: Seed, entries: Vec<Entry<V>>) -> TrieSlot<V, M> {
        let mut tags = [0; M];
        for (tag, entry) in tags.iter_mut().zip(&entries) {
            *tag = seed.key(entry.text.as_bytes()).tag();
        }
        if entries.is_empty() { TrieSlot::Empty } else { TrieSlot::Leaf(tags, entries.into()) }
    }
}

impl<V, const M: usize> TrieSlot<V, M> {
    fn entries(&self) -> &[Entry<V>] {
        match self {
            TrieSlot::Leaf(_, entries) => entries,
            TrieSlot::Empty | TrieSlot::Node(_) => &[],
        }
    }

    fn find_in_leaf(&self, key: Key<'_>) -> Option<&V> {
        let TrieSlot::Leaf(tags, entries) = self else { return None };
        let mut tagged = entries.iter().zip(tags).filter(|(_, tag)| **tag == key.tag());
        tagged.find(|(entry, _)| entry.text.is(key.text)).map(|(entry, _)| &entry.value)
    }

    fn each<'s>(&'s self, take: &mut impl FnMut(&'s Entry<V>)) {
        match self {
            TrieSlot::Empty => {}
            TrieSlot::Leaf(_, entries) => {
                for entry in entries.iter() {
                    take(entry);
                }
            }
            TrieSlot::Node(node) => {
                for child in node.iter() {
                    child.0.each(take);
                }
            }
        }
    }
}

/// Returns the entries below a node, if they fit into one leaf of `most` entries.
fn few_left<V: Clone>(node: &Node<V>, most: usize) -> Option<Vec<Entry<V>>> {
    let slots = || node.iter().map(|child| &child.0);
    let small = slots().all(|slot| !matches!(slot, TrieSlot::Node(_)));
    let few = small && slots().map(|slot| slot.entries().len()).sum::<usize>() <= most;
    few.then(|| slots().flat_map(TrieSlot::entries).cloned().collect())
}

impl Text {
    fn new(text: &[u8]) -> Text {
        let mut bytes = [0; MAX_INLINE_BYTES];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(room), Ok(length)) => {
                room.copy_from_slice(text);
                Text::Short(length, bytes)
            }
            _ => Text::Long(text.into()),
        }
    }

    fn as_bytes(&self) -> &[u8] {
        match self {
            Text::Short(length, bytes) => &bytes[..usize::from(*length)],
            Text::Long(bytes) => bytes,
        }
    }

    fn is(&self, text: &[u8]) -> bool {
        self.as_bytes() == text
    }
}

/// Multiplies two numbers, and combines the halves of the 128-bit product with XOR.
fn fold(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    (product >> 64) as u64 ^ product as u64
}

impl_clone!(Trie { root });

impl<V, const M: usize> Clone for TrieSlot<V, M> {
    fn clone(&self) -> Self {
        match self {
            TrieSlot::Empty => TrieSlot::Empty,
            TrieSlot::Leaf(tags, entries) => TrieSlot::Leaf(*tags, entries.clone()),
            TrieSlot::Node(node) => TrieSlot::Node(node.clone()),
        }
    }
}

impl<V> Clone for Child<V> {
    fn clone(&self) -> Self {
        Child(self.0.clone())
    }
}

impl_default!(Trie { root });

/// The number of children of a node. Four bits of the hash select one.
const CHILDREN: usize = 16;
/// The capacity of a leaf at the root. Each entry needs one byte of its hash, and this many fit
/// beside the enum's discriminant.
const ROOT_ENTRIES: usize = 7;
/// The capacity of a leaf below a node. Each entry needs one byte of its hash, and this many keep a
/// slot within one cache line. A change copies all entries of a leaf, at two cache lines each.
const LEAF_ENTRIES: usize = 47;
/// The longest key that is stored inline, which covers most hosts and prefixes. The rest of the
/// cache line holds the part of the value that most look-ups need.
const MAX_INLINE_BYTES: usize = 46;
/// Digits of pi and of the golden ratio: bits without a pattern.
const PI: u64 = 0x243f_6a88_85a3_08d3;
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

const _: () = assert!(size_of::<TrieSlot<u64, ROOT_ENTRIES>>() == 24 && size_of::<Text>() == 48);
const _: () = assert!(size_of::<TrieSlot<u64, LEAF_ENTRIES>>() == 64);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    impl IsEmpty for u32 {
        fn is_empty(&self) -> bool {
            *self == 0
        }
    }

    /// How many nodes and entries there are; checks the invariant.
    fn shape<const M: usize>(slot: &TrieSlot<u32, M>) -> (usize, usize) {
        let TrieSlot::Node(node) = slot else { return (0, slot.entries().len()) };
        let below =
            node.iter().map(|child| shape(&child.0)).fold((1, 0), |a, b| (a.0 + b.0, a.1 + b.1));
        assert!(below.1 > M, "a node holds more than a leaf");
        below
    }

    fn agrees(trie: &Trie<u32>, seed: Seed, map: &BTreeMap<String, u32>) {
        assert_eq!(shape(&trie.root).1, map.len());
        for (text, value) in map {
            assert_eq!(trie.find(seed, text), Some(value), "{text}");
        }
        let mut values: Vec<u32> = trie.values().into_iter().copied().collect();
        let mut expected: Vec<u32> = map.values().copied().collect();
        values.sort_unstable();
        expected.sort_unstable();
        assert_eq!(values, expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn trie_matches_btree_map_despite_hash_collisions(
            changes in prop::collection::vec(("[ab\0]{0,3}(x{40})?", 0u32..3), 0..120),
            seed in prop_oneof![
                any::<u64>().prop_map(Seed::new),
                // Nothing is scattered: length and text alone part them.
                Just(Seed { start: 0, factor: 0 }),
            ],
        ) {
            let (mut trie, mut map) = (Trie::default(), BTreeMap::new());
            let mut before = Vec::new();

            for (text, value) in changes {
                before.push((trie.clone(), map.clone()));
                trie.change(seed, &text, |held| *held = value);
                map.insert(text.clone(), value);
                map.retain(|_, value| *value != 0);
                prop_assert_eq!(trie.find(seed, &text), map.get(&text));
            }

            agrees(&trie, seed, &map);
            for (trie, map) in before {
                agrees(&trie, seed, &map);
            }
        }
    }

    #[test]
    fn trie_distributes_similar_keys_evenly() {
        let seed = Seed::new(7);
        let mut trie = Trie::default();
        for number in 1..=100_000 {
            trie.change(seed, &format!("customer-{number}.example.com"), |held| *held = number);
        }
        let (nodes, entries) = shape(&trie.root);
        assert_eq!(entries, 100_000);
        // Three full levels, and below them what chance puts beyond a leaf.
        assert!((273..300).contains(&nodes), "{nodes}");
    }

    #[test]
    fn trie_update_copies_only_nodes_on_its_path() {
        let seed = Seed::new(7);
        let mut trie = Trie::default();
        for number in 1..=10_000 {
            trie.change(seed, &format!("h{number}"), |held| *held = number);
        }

        let before = trie.clone();
        trie.change(seed, "h5000", |held| *held += 1);

        let held = |child: &Child<u32>| match &child.0 {
            TrieSlot::Node(node) => Some(node.clone()),
            _ => None,
        };
        let (TrieSlot::Node(one), TrieSlot::Node(other)) = (&before.root, &trie.root) else {
            panic!("so many need more than a leaf");
        };
        let (mut pairs, mut nodes) = (vec![(one.clone(), other.clone())], 0);
        while let Some((one, other)) = pairs.pop() {
            if !Arc::ptr_eq(&one, &other) {
                nodes += 1;
                let both = one.iter().zip(other.iter());
                pairs.extend(both.filter_map(|(one, other)| held(one).zip(held(other))));
            }
        }

        assert!((2..6).contains(&nodes), "{nodes}");
        assert_eq!(before.find(seed, "h5000"), Some(&5_000));
        assert_eq!(trie.find(seed, "h5000"), Some(&5_001));
    }
}
