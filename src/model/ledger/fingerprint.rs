//! A hash of a set that can be kept up to date one element at a time.
//!
//! This is LtHash (Bellare and Micciancio 1997, instantiated as in Lewi et al., "Securing Update
//! Propagation with Homomorphic Hashing", 2019). Each element is expanded to 1,024 lanes of 16
//! bits, and a set is the lane-wise sum of its elements. Adding or removing an element takes
//! constant time. The hash ignores order, and the caller must avoid duplicates.

use std::fmt;

use data_encoding::HEXLOWER;

/// The LtHash state of a set: the sum of its elements. It takes 2 KiB and is never sent.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Lattice(Box<[u16; LANES]>);

/// Identifies the content of a ledger. It is the BLAKE3 hash of the `Lattice` of all records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub [u8; 32]);

impl Lattice {
    /// The lattice of the empty set.
    pub(crate) fn empty() -> Lattice {
        Lattice(Box::new([0; LANES]))
    }

    /// Adds an element, which must not be in the set yet.
    pub(crate) fn add(&mut self, element: &blake3::Hasher) {
        self.mix(element, u16::wrapping_add);
    }

    /// Removes an element, which must be in the set.
    pub(crate) fn remove(&mut self, element: &blake3::Hasher) {
        self.mix(element, u16::wrapping_sub);
    }

    /// Hashes the lattice down to 32 bytes.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let mut hasher = blake3::Hasher::new();
        let mut chunk = [0u8; 256];
        for lanes in self.0.chunks(chunk.len() / 2) {
            for (lane, bytes) in lanes.iter().zip(chunk.as_chunks_mut().0) {
                *bytes = lane.to_le_bytes();
            }
            hasher.update(&chunk);
        }

        Fingerprint(*hasher.finalize().as_bytes())
    }

    fn mix(&mut self, element: &blake3::Hasher, join: fn(u16, u16) -> u16) {
        #[cfg(test)]
        mixed::count();

        let mut stretched = [0u8; LANES * 2];
        element.finalize_xof().fill(&mut stretched);
        for (lane, bytes) in self.0.iter_mut().zip(stretched.as_chunks().0) {
            *lane = join(*lane, u16::from_le_bytes(*bytes));
        }
    }
}

impl fmt::Debug for Lattice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lattice({:?})", self.fingerprint())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0[..6]))
    }
}

/// The number of 16-bit sums in a `Lattice`. 1,024 give at least 128 bits of security (Lewi et al.,
/// section 4).
const LANES: usize = 1024;

/// Counts the elements added or removed on this thread, so that tests can check the cost of an
/// operation.
#[cfg(test)]
pub(crate) mod mixed {
    use std::cell::Cell;

    std::thread_local! {
        static MIXED: Cell<usize> = const { Cell::new(0) };
    }

    pub(super) fn count() {
        MIXED.with(|mixed| mixed.set(mixed.get() + 1));
    }

    /// How many so far.
    pub(crate) fn so_far() -> usize {
        MIXED.with(Cell::get)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(name: &str) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new();
        hasher.update(name.as_bytes());
        hasher
    }

    #[test]
    fn fingerprint_depends_only_on_current_elements() {
        let mut one = Lattice::empty();
        let mut other = Lattice::empty();
        for name in ["a", "b", "c"] {
            one.add(&element(name));
        }
        for name in ["c", "x", "a", "b"] {
            other.add(&element(name));
        }
        assert_ne!(one.fingerprint(), other.fingerprint());
        other.remove(&element("x"));
        assert_eq!(one, other);
        assert_eq!(one.fingerprint(), other.fingerprint());
    }
}
