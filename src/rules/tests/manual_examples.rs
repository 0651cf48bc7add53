//! The example rules in the README, in all pages of the manual, and in `docs/examples`.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use serde_json::Value;
use tradewind_test_support::repository_path;

use crate::documents::text::parse_text;

/// The text of a rule file.
pub(crate) struct Example {
    /// Its file and line.
    pub(crate) source: String,
    pub(crate) text: String,
}

/// Read when the tests run: an edited page needs no new build.
pub(crate) static EXAMPLES: LazyLock<Vec<Example>> = LazyLock::new(|| {
    let root = &repository_path("");
    let mut paths = vec![root.join("README.md")];
    collect_files(&root.join("docs"), &mut paths);
    paths.sort();
    let mut examples = Vec::new();
    for path in paths {
        let candidates = match path.extension().and_then(|it| it.to_str()) {
            Some("md") => code_blocks(&std::fs::read_to_string(&path).unwrap()),
            Some("yaml" | "yml" | "json") => vec![(1, std::fs::read_to_string(&path).unwrap())],
            _ => continue,
        };
        for (line, text) in candidates.into_iter().filter(|(_, text)| looks_like_rules(text)) {
            let source = format!("{}:{line}", path.strip_prefix(root).unwrap().display());
            examples.push(Example { source, text });
        }
    }
    examples
});

fn collect_files(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { collect_files(&path, files) } else { files.push(path) }
    }
}

/// The YAML and JSON blocks of a page, and the here-documents of its shell blocks, with their
/// lines.
fn code_blocks(page: &str) -> Vec<(usize, String)> {
    let mut blocks = Vec::new();
    let mut lines = page.lines().enumerate();
    let mut previous = "";
    while let Some((number, line)) = lines.next() {
        // A block that continues a file is incomplete. tests/system/guides.py tests it.
        if std::mem::replace(&mut previous, line).starts_with("<!-- append: ") {
            continue;
        }

        let here = line.split_once("<<").and_then(|(_, rest)| rest.split_whitespace().next());
        let end = match here.map(|word| word.trim_matches(['\'', '"', '-'])) {
            _ if matches!(line.trim(), "```yaml" | "```yml" | "```json") => "```",
            Some(word) if !word.is_empty() && word.bytes().all(|b| b.is_ascii_uppercase()) => word,
            _ => continue,
        };
        let block = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim() != end);
        blocks.push((number + 2, block.collect::<Vec<&str>>().join("\n")));
    }
    blocks
}

/// Whether a text has `id` and `data` at the top. A text that begins with `id` is meant as rules
/// even if it is broken.
fn looks_like_rules(text: &str) -> bool {
    let is_rule = |value: &Value| value.get("id").is_some() && value.get("data").is_some();
    let mut documents = parse_text(text).into_iter().flatten().map(Value::from);
    text.trim_start_matches(['-', ' ']).starts_with("id:")
        || documents.any(|it| is_rule(&it) || it.get(0).is_some_and(is_rule))
}

#[test]
fn every_manual_section_has_example_rules() {
    let parts = [("start/", 4), ("guides/", 15), ("reference/", 12), ("examples/", 2)];
    for (part, least) in parts {
        let start = format!("docs/{part}");
        let found = EXAMPLES.iter().filter(|example| example.source.starts_with(&start)).count();
        assert!(found >= least, "{start} has only {found} examples");
    }
}
