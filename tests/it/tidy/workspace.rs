//! Mistakes in the manifests that Cargo accepts, and that skip tests, compile libraries twice or
//! cross the layers of the crates.

use std::collections::BTreeSet;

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

/// The crates that `name` can reach along the arrows of a Mermaid flowchart.
fn reachable<'c>(chart: &'c str, name: &str) -> BTreeSet<&'c str> {
    let names = |side: &'c str| side.split('&').map(str::trim);
    let arrows = chart.lines().filter_map(|line| line.split_once("-->"));
    let own = arrows.filter(|(from, _)| names(from).any(|it| it == name));
    let next = own.flat_map(|(_, to)| names(to));
    next.flat_map(|next| reachable(chart, next).into_iter().chain([next])).collect()
}

#[test]
fn crates_depend_only_along_arrows_of_architecture_page() {
    let page = std::fs::read_to_string(repository_path("docs/internals/architecture.md")).unwrap();
    let (_, section) = page.split_once("## Crates").unwrap();
    let chart = section.split("```").nth(1).unwrap();

    for (name, folder) in dependencies() {
        let Some(folder) = folder else { continue };
        let allowed = reachable(chart, name.trim_prefix("tradewind-"));
        let member = manifest(&folder);
        let used = member["dependencies"].as_table().unwrap().keys();
        for used in used.filter_map(|it| it.strip_prefix("tradewind-")) {
            assert!(allowed.contains(used), "{name} may not depend on {used}");
        }
    }
}
