//! Runs a fuzz target over its seeds in `fuzz/seeds/`, for `cargo test`.

use tradewind_test_support::repository_path;

/// Calls `check` with each seed and with each of its prefixes. `check` must return false for the
/// seeds whose name begins with `bad-`, and true for the others.
pub(super) fn run(target: &str, check: fn(&[u8]) -> bool) {
    let folder = repository_path("fuzz/seeds").join(target);
    let seeds: Vec<_> = std::fs::read_dir(folder).unwrap().map(Result::unwrap).collect();
    assert!(!seeds.is_empty());

    for seed in seeds {
        let bytes = std::fs::read(seed.path()).unwrap();
        let is_bad = seed.file_name().to_string_lossy().starts_with("bad-");
        assert_eq!(check(&bytes), !is_bad, "{}", seed.path().display());

        for end in 0..bytes.len() {
            check(&bytes[..end]);
        }
    }
}
