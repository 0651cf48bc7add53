//! The tree shows its subjects: crates are the folders of `src/`, and no folder is too long to survey.

use std::collections::BTreeMap;

use tradewind_test_support::repository_path;

use super::imports::walk;

/// A folder with more Rust files side by side holds several subjects.
const MAX_FILES: usize = 30;

#[test]
fn every_src_folder_is_crate_root() {
    let entries = std::fs::read_dir(repository_path("src")).unwrap();
    for folder in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()) {
        assert!(folder.join("lib.rs").exists(), "{} has no lib.rs", folder.display());
    }
}

#[test]
fn folders_stay_within_file_limit() {
    let mut files = Vec::new();
    for top in ["src", "tests"] {
        walk(&repository_path(top), &mut files);
    }
    let mut counts = BTreeMap::new();
    for file in &files {
        *counts.entry(file.parent().unwrap()).or_insert(0) += 1;
    }
    counts.retain(|_, count| *count > MAX_FILES);
    assert!(counts.is_empty(), "group these files by subject: {counts:?}");
}
