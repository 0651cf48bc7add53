//! Every test that `docs/internals/guarantees.md` names exists, so that each promise stays
//! verified.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn every_test_that_the_specification_names_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(root.join("docs/internals/guarantees.md")).unwrap();
    let named: BTreeSet<&str> = text.split('`').skip(1).step_by(2).filter(is_test_name).collect();
    assert!(named.len() > 50, "the names were not found: {named:?}");
    let mut sources = Vec::new();
    for folder in ["src", "tests"] {
        read_sources(&root.join(folder), &mut sources);
    }
    let exists = |name: &str| {
        let function = format!("fn {name}(");
        sources.iter().any(|source| source.contains(&function))
    };
    let missing: Vec<&str> = named.into_iter().filter(|name| !exists(name)).collect();
    assert!(
        missing.is_empty(),
        "docs/internals/guarantees.md names tests that do not exist: {missing:#?}"
    );
}

/// Names of tests are sentences; no other code on that page has as many words.
fn is_test_name(code: &&str) -> bool {
    code.split('_').count() > 3 && code.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric())
}

fn read_sources(folder: &PathBuf, sources: &mut Vec<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(fs::read_to_string(path).unwrap());
        }
    }
}
