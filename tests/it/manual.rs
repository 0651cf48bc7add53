//! Links in Markdown files lead somewhere, paths of the manual in code exist, and the index has
//! every page.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use tradewind_monitor::fleet::problem_kind::ProblemKind;

/// Folders with the output of builds and tools, at any depth.
const GENERATED: [&str; 3] = ["target", "dist", "__pycache__"];

#[test]
fn relative_markdown_links_resolve() {
    let mut broken = Vec::new();
    let mut checked = 0;
    for page in pages(&root()) {
        for link in links(&fs::read_to_string(&page).unwrap()) {
            checked += 1;
            if let Err(why) = follow(&page, &link) {
                broken.push(format!("{}: {link}: {why}", page.display()));
            }
        }
    }
    assert!(checked > 100, "the links were not found");
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn architecture_doc_references_existing_files_and_tests() {
    let page = fs::read_to_string(root().join("docs/internals/architecture.md")).unwrap();
    let section = page.split("\n## ").nth(1).unwrap();

    let mut tests = 0;
    for line in section.lines() {
        let quoted: Vec<&str> = line.split('`').skip(1).step_by(2).collect();
        if line.starts_with("Test") {
            let file = fs::read_to_string(root().join(quoted[1])).unwrap();
            assert!(file.contains(&format!("fn {}(", quoted[0])), "{line}");
            tests += 1;
            continue;
        }

        for path in quoted.iter().filter(|word| word.ends_with(".rs") || word.ends_with('/')) {
            assert!(root().join("src").join(path).exists(), "{path}");
        }
    }
    assert!(tests >= 5, "each mechanism has a test");
}

#[test]
fn referenced_documentation_paths_exist() {
    let mut broken = Vec::new();
    let mut checked = 0;
    // This file has broken paths as examples.
    for file in files(&root()).into_iter().filter(|file| !file.ends_with(file!())) {
        // Images and seeds for fuzzing are not text.
        let Ok(text) = fs::read_to_string(&file) else { continue };
        for path in manual_paths(&text) {
            checked += 1;
            if let Err(why) = follow(&root().join("README.md"), path) {
                broken.push(format!("{}: {path}: {why}", file.display()));
            }
        }
    }
    assert!(checked > 50, "the paths were not found");
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn docs_index_links_to_every_page() {
    let index = root().join("docs/README.md");
    let links = links(&fs::read_to_string(&index).unwrap());
    let linked: BTreeSet<PathBuf> =
        links.iter().filter_map(|link| follow(&index, link).ok()).collect();
    let mut missing = pages(&root().join("docs"));
    missing.retain(|page| {
        *page != index && !linked.contains(page) && !linked.contains(page.parent().unwrap())
    });
    assert!(missing.is_empty(), "not in docs/README.md: {missing:#?}");
}

#[test]
fn documented_problem_kinds_match_code() {
    let page = fs::read_to_string(root().join("docs/reference/problems.md")).unwrap();
    let first_cells = page.lines().filter_map(|row| row.strip_prefix("| `")?.split('|').next());
    let listed: BTreeSet<&str> = first_cells.flat_map(|cell| cell.split('`').step_by(2)).collect();
    let kinds = BTreeSet::from(ProblemKind::ALL.map(ProblemKind::as_str));
    assert_eq!(listed, kinds);
    for released in include_str!("../data/released/problem-kinds.txt").lines() {
        assert!(kinds.contains(released), "scripts may look for {released}");
    }
}

#[test]
fn link_checker_ignores_links_in_code() {
    let page = "[a](a.md#b) ![`c`](c.png) [d](https://d.example) `[e](e.md)` [f\ng](#h)\n\
                ```sh\n[i](i.md)\n```\n[j]: j.md\n";
    assert_eq!(links(page), ["a.md#b", "c.png", "#h", "j.md"]);
}

#[test]
fn link_checker_reports_missing_file_or_heading() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    let text = "# Let's split `serve`: 1.2\n## Again\n## Again\n```sh\n# comment\n```\n";
    fs::write(&page, text).unwrap();
    for link in ["a.md", "#lets-split-serve-12", "a.md#again", "a.md#again-1"] {
        assert!(follow(&page, link).is_ok(), "{link}");
    }
    for link in ["b.md", "#Again", "a.md#again-2", "#comment"] {
        assert!(follow(&page, link).is_err(), "{link}");
    }
}

#[test]
fn link_checker_distinguishes_doc_paths_from_urls() {
    let text = r#"See docs/a.md#b, "/docs/c.md" and ../docs/examples. Not "/docs/guide/" or
                  "docs/examples/{name}.service" or docs/e-* or https://x.example/docs/d.md"#;
    assert_eq!(manual_paths(text), ["docs/a.md#b", "docs/c.md", "docs/examples", "docs/examples/"]);
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).canonicalize().unwrap()
}

/// The files below a folder, without generated ones and without hidden folders other than `.ci`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_hidden = name.starts_with('.') && name != ".ci";
        if !entry.file_type().unwrap().is_dir() {
            found.push(entry.path());
        } else if !is_hidden && !GENERATED.contains(&name.as_str()) {
            found.extend(files(&entry.path()));
        }
    }
    found
}

fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut pages = files(folder);
    pages.retain(|file| file.extension().is_some_and(|extension| extension == "md"));
    pages
}

/// The file or folder that a link on this page leads to.
fn follow(page: &Path, link: &str) -> Result<PathBuf, &'static str> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    let file = file.canonicalize().map_err(|_| "there is no such file")?;
    if anchor.is_empty() {
        return Ok(file);
    }
    let text = fs::read_to_string(&file).map_err(|_| "it is not a page")?;
    if anchors(&text).contains(anchor) { Ok(file) } else { Err("there is no such heading") }
}

/// The lines outside of code blocks.
fn prose(page: &str) -> Vec<&str> {
    let mut in_code = false;
    let mut lines = Vec::new();
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        } else if !in_code {
            lines.push(line);
        }
    }
    lines
}

/// The destinations of all relative links: `[text](destination)` and `[name]: destination`.
fn links(page: &str) -> Vec<String> {
    let text: String = prose(page).join("\n").split('`').step_by(2).collect();
    let inline = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let definitions = text.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: "));
    let all = inline.chain(definitions.map(|(_, destination)| destination));
    all.filter(|link| !link.contains("://")).map(str::to_owned).collect()
}

/// The anchors of the headings, as GitHub and GitLab make them.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).into_iter().filter(|line| line.starts_with('#')) {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|mark| mark.is_alphanumeric() || mark == '-' || mark == '_');
        let mut anchor = name.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

/// The paths that begin with `docs/`, with their anchors. Patterns of the shell are left out.
///
/// Tests of the proxy have URLs such as `/docs/guide/`. So a path with a slash before it is taken
/// only if it names a file, or if it is relative.
fn manual_paths(text: &str) -> Vec<&str> {
    let words = text.split(|mark: char| !mark.is_ascii_alphanumeric() && !"/.-_#*".contains(mark));
    let paths = words.filter_map(|word| {
        let word = word.trim_end_matches('.');
        let path = word.trim_start_matches(['.', '/']);
        let is_url = word.starts_with('/') && !path.contains('.');
        (path.starts_with("docs/") && !is_url && !path.contains('*')).then_some(path)
    });
    paths.collect()
}
