//! Finds the rule files of a directory, and the rules in the files that are skipped.
//!
//! Subdirectories are read only with `--recursive`. Hidden directories and the temporary files of
//! editors are ignored altogether, because they belong to tools such as version control.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tradewind_client::api::ClientWrite;
use tradewind_client::failure::CommandFailure;
use tradewind_model::limits::{RULE_TEXT_BYTES, SMALL_FILE_BYTES};
use tradewind_model::text::file_text;
use tradewind_platform::storage::text_file;
use tradewind_rules::documents::document::defined_ids;

/// The directories that were read, without symbolic links in their paths.
pub(super) type Visited = BTreeSet<PathBuf>;

/// The content of a directory.
#[derive(Debug, Default)]
pub(super) struct RuleFolder {
    /// The YAML and JSON files, sorted within each directory.
    pub(super) files: Vec<PathBuf>,
    other_files: Vec<PathBuf>,
    /// The subdirectories that were not read.
    directories: Vec<PathBuf>,
}

impl RuleFolder {
    /// Lists a directory, unless it was visited before.
    pub(super) fn read(
        path: &Path,
        recursive: bool,
        visited: &mut Visited,
    ) -> Result<RuleFolder, CommandFailure> {
        let real_path = path.canonicalize().map_err(|error| unreadable(path, &error))?;
        if !visited.insert(real_path.clone()) {
            return Ok(RuleFolder::default());
        }

        let mut folder = RuleFolder::list(path).map_err(|error| unreadable(path, &error))?;
        // A link to a directory above would lead out of the rules, and back to them.
        folder
            .directories
            .retain(|it| !it.canonicalize().is_ok_and(|it| real_path.starts_with(it)));
        if recursive {
            for directory in std::mem::take(&mut folder.directories) {
                let below = RuleFolder::read(&directory, true, visited)?;
                folder.files.extend(below.files);
                folder.other_files.extend(below.other_files);
            }
        }
        Ok(folder)
    }

    /// Warns about each skipped subdirectory that has rule files.
    pub(super) fn warn_of_skipped(&self, visited: &Visited) {
        let was_read = |path: &Path| path.canonicalize().is_ok_and(|it| visited.contains(&it));
        for skipped in self.directories.iter().filter(|path| !was_read(path) && has_rules(path)) {
            eprintln!(
                "warning: skipped the rules in {}; to include them, pass that directory or add \
                 --recursive",
                skipped.display()
            );
        }
    }

    fn list(path: &Path) -> io::Result<RuleFolder> {
        let mut found = RuleFolder::default();
        for entry in std::fs::read_dir(path)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if path.is_dir() {
                if !name.starts_with('.') {
                    found.directories.push(path);
                }
            } else if !file_text::is_temporary(&name) {
                let files =
                    if is_rule_file(&path) { &mut found.files } else { &mut found.other_files };
                files.push(path);
            }
        }

        found.files.sort();
        found.other_files.sort();
        found.directories.sort();
        Ok(found)
    }

    /// Lists the files of this directory and below it that were not read.
    fn skipped_files(&self) -> Result<Vec<PathBuf>, CommandFailure> {
        let mut skipped = self.other_files.clone();
        let mut visited = Visited::new();
        for directory in &self.directories {
            let below = RuleFolder::read(directory, true, &mut visited)?;
            skipped.extend(below.files.into_iter().chain(below.other_files));
        }
        Ok(skipped)
    }
}

/// Fails if `--prune` would delete a rule that a skipped file of these directories defines. Such a
/// file has probably been moved or renamed by mistake.
pub(super) fn check_deletions(
    folders: &[RuleFolder],
    deletions: &[ClientWrite],
) -> Result<(), CommandFailure> {
    if deletions.is_empty() {
        return Ok(());
    }

    let deleted: BTreeSet<&str> = deletions.iter().map(|write| write.id.as_str()).collect();
    let mut conflicts = BTreeSet::new();
    for folder in folders {
        for file in folder.skipped_files()? {
            for id in ids_in(&file)?.iter().filter(|id| deleted.contains(id.as_str())) {
                conflicts.insert(format!("{} defines rule {id:?}", file.display()));
            }
        }
    }
    if conflicts.is_empty() {
        return Ok(());
    }

    let cause = "--prune would delete rules that are defined in skipped files; nothing was changed";
    Err(CommandFailure::configuration(cause).evidence(Vec::from_iter(conflicts).join("\n")).next(
        "to keep these rules, add --recursive and use .yaml, .yml or .json file names; to delete \
         them, run `tradewind rule delete ID` or remove the files",
    ))
}

/// Whether there are rule files in this directory or below it.
pub(super) fn has_rules(path: &Path) -> bool {
    let Ok(found) = RuleFolder::list(path) else { return false };
    // The subdirectories of a symbolic link are not searched, because the link may form a cycle.
    let below = || !path.is_symlink() && found.directories.iter().any(|path| has_rules(path));
    !found.files.is_empty() || below()
}

/// Returns the ids of the rules that a file defines, even if those rules are invalid.
fn ids_in(file: &Path) -> Result<Vec<String>, CommandFailure> {
    // Zero bytes are dropped, so that even a file that `apply` would refuse keeps its rules.
    let read = |limit| {
        let bytes = text_file::read_bytes(file, limit)?;
        Ok(file_text::decode_lossy(&bytes).text.replace('\0', ""))
    };

    if !is_rule_file(file) {
        let text = if file.is_file() { read(SMALL_FILE_BYTES).ok() } else { None };
        return Ok(text.and_then(|text| defined_ids(&text)).unwrap_or_default());
    }

    let text = read(RULE_TEXT_BYTES).map_err(|error| unreadable(file, &error))?;
    Ok(defined_ids(&text).unwrap_or_else(|| values_of_id_keys(&text)))
}

/// Finds the word after each `id` in a text with a syntax error.
fn values_of_id_keys(text: &str) -> Vec<String> {
    let is_separator = |it: char| it.is_whitespace() || "\"':,{}[]".contains(it);
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = Vec::from_iter(
        lines.flat_map(|line| line.split(is_separator)).filter(|word| !word.is_empty()),
    );
    words.array_windows().filter(|[key, _]| *key == "id").map(|[_, id]| (*id).to_owned()).collect()
}

fn is_rule_file(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known))
}

fn unreadable(path: &Path, error: &io::Error) -> CommandFailure {
    CommandFailure::failed(format!("failed to read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    const SHOP: &str = "id: shop\ndata: { respond: {} }\n";

    /// Checks the deletion of the rule `shop` for a directory with this one file.
    fn check_beside(name: &str, text: &str) -> Result<(), String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();

        let folder = RuleFolder::read(directory.path(), false, &mut Visited::new()).unwrap();
        let deletion = ClientWrite::new(RuleId::parse("shop").unwrap(), None);
        check_deletions(&[folder], &[deletion]).map_err(|failure| failure.to_string())
    }

    #[test]
    fn rule_in_skipped_file_is_not_deleted() {
        for (name, text) in [
            ("a/b/web.yaml", SHOP),
            ("shop.yaml.txt", SHOP),
            ("a/windows.YML", "\u{feff}id: shop\r\ndata: { respond: {} }\r\n"),
            ("a/utf-16.yaml", &String::from_iter(SHOP.chars().flat_map(|it| [it, '\0']))),
            ("a/list.json", r#"[{"id": "blog", "data": {}}, {"id": "shop", "data": {}}]"#),
            ("a/by-id.json", r#"{"shop": {"version": 1, "data": {}}}"#),
            ("a/invalid.yaml", "id: shop\ndata: { nonsense: 1 }\n"),
            ("a/syntax-error.yaml", "id: 'shop'\ndata: { respond: [\n"),
        ] {
            let refusal = check_beside(name, text).unwrap_err();

            assert!(refusal.contains(&format!("{name} defines rule \"shop\"")), "{refusal}");
        }
    }

    #[test]
    fn other_skipped_files_do_not_prevent_deletion() {
        for (name, text) in [
            ("a/blog.yaml", "id: shop-blog\ndata: { pool: shop }\n"),
            ("a/dashboard.json", r#"{"id": "shop", "panels": []}"#),
            ("a/commented.yaml", "# id: shop\n"),
            ("README.md", "Write\n\n    id: shop\n    data: {}\n\nto add a rule.\n"),
            ("shop.yaml~", SHOP),
            (".archive/shop.yaml", SHOP),
        ] {
            assert_eq!(check_beside(name, text), Ok(()), "{name}");
        }
    }
}
