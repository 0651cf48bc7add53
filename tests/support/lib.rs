//! What the tests of all crates share: the repository's files, encodings and seeds.
//!
//! Depends on no other crate of the workspace, so that all of them can depend on it.

use std::path::{Path, PathBuf};

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// The absolute path of a file or folder of the repository, such as `docs/README.md`.
pub fn repository_path(relative: impl AsRef<Path>) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is in tests/support").join(relative)
}

/// A text in each form in which editors and shells save it: UTF-8 with and without a byte-order
/// mark, and UTF-16 with a mark, each with Unix and Windows line ends.
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let marked = format!("\u{feff}{text}");
        forms.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
        forms.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
        forms.push(marked.into_bytes());
        forms.push(text.into_bytes());
    }
    forms
}

/// The seed in the variable `TEST_SEED`, or else this fixed one. Prints it, for a failing test.
pub fn seed_or(fixed: u64) -> u64 {
    let seed = match std::env::var("TEST_SEED") {
        Ok(text) => text.parse().expect("TEST_SEED must be an unsigned integer"),
        Err(_) => fixed,
    };
    println!("seed {seed}: replay with TEST_SEED={seed}");
    seed
}

/// A generator with the seed in `TEST_SEED`, or else with a fixed one.
pub fn seeded() -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(seed_or(1))
}

/// The size of a slow test: `quick` in an unoptimised build, and `thorough` in an optimised build, as at night.
pub const fn sized<T: Copy>(quick: T, thorough: T) -> T {
    if cfg!(debug_assertions) { quick } else { thorough }
}

/// The seeds of a test that repeats a long scenario, whose number is [`sized`]. They begin at `TEST_SEED`.
pub fn seeds(quick: u64, thorough: u64) -> impl Iterator<Item = u64> {
    let first = seed_or(0);
    (0..sized(quick, thorough)).map(move |offset| first.wrapping_add(offset))
}
