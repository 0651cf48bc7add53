//! Mistakes in the manifests that Cargo accepts, and that skip tests or compile libraries twice.

use toml::Table;
use tradewind_test_support::repository_path;

fn manifest(folder: &str) -> Table {
    std::fs::read_to_string(repository_path(folder).join("Cargo.toml")).unwrap().parse().unwrap()
}

/// The workspace's dependencies, each with its folder if it is a member.
fn dependencies() -> Vec<(String, Option<String>)> {
    let root = manifest(".");
    let all = root["workspace"]["dependencies"].as_table().unwrap();
    let folder = |entry: &toml::Value| Some(entry.get("path")?.as_str()?.to_owned());
    all.iter().map(|(name, entry)| (name.clone(), folder(entry))).collect()
}

#[test]
fn cargo_test_runs_every_crate_with_same_features() {
    let root = manifest(".");
    let tested = root["workspace"]["default-members"].as_array().unwrap();
    for folder in dependencies().into_iter().filter_map(|(_, folder)| folder) {
        assert!(tested.contains(&folder.as_str().into()), "add {folder} to default-members");
        let member = manifest(&folder);
        let support =
            member.get("dev-dependencies").and_then(|it| it.get("tradewind-test-support"));
        assert!(
            support.is_some() || folder == "tests/support",
            "add tradewind-test-support to the dev-dependencies of {folder}"
        );
    }
}

#[test]
fn test_support_crate_lists_all_external_dependencies() {
    let text = std::fs::read_to_string(repository_path("tests/support/Cargo.toml")).unwrap();
    for (name, folder) in dependencies() {
        let is_named = text.lines().any(|line| line.split(['.', ' ']).next() == Some(&name));
        assert_eq!(is_named, folder.is_none(), "{name} in tests/support/Cargo.toml");
    }
}
