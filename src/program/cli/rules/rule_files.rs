//! Reads rules from files, directories or standard input.
//!
//! The problems of all files are reported together. `rule_folders` decides which files of a directory
//! are read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_platform::storage::text_file::{self, IncludedPages};
use tradewind_rules::documents::document::{ParsedRule, read_file};
use tradewind_rules::documents::lines::problems_of_file;
use tradewind_rules::documents::other_proxies::OtherProxy;
use tradewind_rules::documents::port_claims::{PortClaim, PortConflict};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::documents::warnings::warnings;
use tradewind_rules::syntax::problems::Problems;
use tradewind_rules::syntax::read_state::{IsStored, ReadState};

use super::rule_folders::RuleFolder;

#[derive(Debug, Args)]
pub(crate) struct RulePaths {
    /// Rule files, directories of rule files, or - for standard input [env: TRADEWIND_FILE]
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Same as PATH (repeatable)
    #[arg(short, long = "file", value_name = "PATH")]
    files: Vec<String>,
    /// Read directories recursively
    #[arg(short = 'R', long)]
    pub(super) recursive: bool,
}

impl RulePaths {
    /// Returns the paths on the command line without duplicates, or else the path in
    /// `TRADEWIND_FILE`.
    pub(super) fn all(&self) -> Result<Vec<String>, CommandFailure> {
        let mut seen = BTreeSet::new();
        let given = self.files.iter().chain(&self.paths).filter(|path| seen.insert(*path));
        let given: Vec<String> = given.cloned().collect();
        if !given.is_empty() {
            return Ok(given);
        }

        match std::env::var("TRADEWIND_FILE") {
            Ok(path) if !path.is_empty() => Ok(vec![path]),
            _ => Err(CommandFailure::usage("no rule files specified")
                .next("pass a file, a directory, or - for standard input")),
        }
    }

    /// Reads the text of each file once. Also returns the directories that were read.
    fn sources(&self) -> Result<(Vec<RuleFileText>, Vec<RuleFolder>), CommandFailure> {
        let paths = self.all()?;
        let mut files = Vec::new();
        let mut folders = Vec::new();
        let mut visited = BTreeSet::new();

        for name in &paths {
            let path = Path::new(name);
            if name != "-" && path.is_dir() {
                let folder = RuleFolder::read(path, self.recursive, &mut visited)?;
                files.extend_from_slice(&folder.files);
                folders.push(folder);
            } else {
                files.push(path.to_owned());
            }
        }

        text_file::check_total(&files, RULE_TEXT_BYTES)
            .map_err(|error| unreadable(&paths.join(", "), &error))?;
        let mut sources: Vec<RuleFileText> =
            files.iter().map(|file| RuleFileText::read(file)).collect::<Result<_, _>>()?;

        for folder in &folders {
            folder.warn_of_skipped(&visited);
        }

        // A file with only comments is allowed if it is one of several, as in a directory.
        if paths.len() > 1 || !folders.is_empty() {
            sources.retain(|source| !source.is_blank());
        }
        Ok((sources, folders))
    }
}

/// The text of a rule file, or of standard input.
struct RuleFileText {
    name: String,
    text: String,
    /// The base directory for relative paths in the text.
    folder: PathBuf,
}

/// The rules of all files, with warnings about problems that are tolerated in unchanged rules.
pub(super) struct ParsedFiles {
    pub(super) rules: Vec<ParsedRule>,
    /// The directories from which the files were read.
    pub(super) folders: Vec<RuleFolder>,
    tolerated: Vec<(RuleId, Problems)>,
}

/// Reads all rules from files, directories or standard input (`-`), and prints their warnings.
///
/// The rules of an export need not be valid as new rules, so that one run can list everything that
/// is wrong with them. Their problems are returned as the second value.
pub(super) fn read_to_validate(
    paths: &RulePaths,
) -> Result<(Vec<ParsedRule>, Vec<String>), CommandFailure> {
    let (sources, _) = paths.sources()?;
    let mut parsed = parse(&sources, ReadState::of_new_rules).or_else(|failure| {
        parse(&sources, ReadState::of_stored_rules)
            .ok()
            .filter(|it| is_export(&it.rules))
            .ok_or(failure)
    })?;

    let mut errors = Vec::new();
    for (id, problems) in parsed.tolerated.drain(..) {
        errors.extend(problems.list().iter().map(|problem| format!("rule {id}: {problem}")));
    }
    Ok((parsed.warned(), errors))
}

/// Whether the rules were read from a fleet, which states their versions.
pub(super) fn is_export(rules: &[ParsedRule]) -> bool {
    rules.iter().all(|rule| rule.version.is_some())
}

/// Reads rules for a write. A rule that equals its stored version need not pass checks that were
/// added in a later release.
///
/// `stored` tells which of the rules are unchanged. It is called only if a rule fails such a check.
pub(super) async fn read_for_write(
    paths: &RulePaths,
    stored: impl AsyncFnOnce(&[ParsedRule]) -> Result<IsStored, CommandFailure>,
) -> Result<ParsedFiles, CommandFailure> {
    let (sources, folders) = paths.sources()?;

    // Parse once as if all rules were unchanged. If that tolerates no problem, the stored rules
    // need not be fetched.
    let is_stored = match parse(&sources, ReadState::of_stored_rules) {
        Ok(parsed) if parsed.tolerated.is_empty() => return Ok(ParsedFiles { folders, ..parsed }),
        Ok(parsed) => stored(&parsed.rules)
            .await
            .inspect_err(|failure| {
                eprintln!("note: validating all rules as if they were new: {}", failure.summary());
            })
            .ok(),
        Err(_) => None,
    };

    let state = || is_stored.clone().map_or_else(ReadState::of_new_rules, ReadState::of_write);
    let parsed = parse(&sources, state)?;
    parsed.warn();
    Ok(ParsedFiles { folders, ..parsed })
}

/// Parses the rules of a file that a server has read. At its start, a file that only fails newer
/// checks stays valid, so that an upgrade cannot stop the server.
pub(crate) fn read_content(
    path: &Path,
    content: std::io::Result<Vec<u8>>,
    is_stored: &IsStored,
    is_start: bool,
) -> Result<Vec<ParsedRule>, CommandFailure> {
    let text = content.and_then(|bytes| text_file::decode(&bytes));
    let sources = [RuleFileText::of_file(path, text)?];
    let parsed = match parse(&sources, || ReadState::of_write(is_stored.clone())) {
        Err(failure) if is_start => {
            let accepted = parse(&sources, ReadState::of_accepted_file);
            let problems = failure.reason().to_owned();
            accepted.map_err(|_| failure).inspect(|_| {
                tracing::warn!(problems, "the next change of these rules will be refused");
            })
        }
        parsed => parsed,
    };
    parsed.map(ParsedFiles::warned)
}

/// Warns on standard error about settings that have no effect.
pub(crate) fn warn(rules: &[ParsedRule]) {
    for rule in rules {
        for warning in warnings(&rule.data) {
            eprintln!("warning: {}: {}", rule.id, one_line(&warning.to_string()));
        }
    }
}

fn parse(
    sources: &[RuleFileText],
    new_state: impl Fn() -> ReadState,
) -> Result<ParsedFiles, CommandFailure> {
    let mut tolerated = Vec::new();
    let mut rules: Vec<ParsedRule> = Vec::new();
    let mut locations: BTreeMap<RuleId, &str> = BTreeMap::new();
    let mut wrong = Vec::new();
    let pages = IncludedPages::default();

    // Parse every file, and collect its problems instead of stopping at the first.
    for RuleFileText { name, text, folder } in sources {
        let beside = |path: &str| pages.read(&folder.join(path)).map_err(|error| error.to_string());

        let mut state = new_state();
        match read_file(text, &beside, &mut state) {
            Ok(parsed) => {
                for rule in parsed {
                    if let Some(other) = locations.insert(rule.id.clone(), name) {
                        wrong.push(format!("{name}: rule {} is also defined in {other}", rule.id));
                    }
                    rules.push(rule);
                }
            }
            Err(problems) => match OtherProxy::of(text) {
                Some(proxy) => return Err(of_other_proxy(name, proxy)),
                None => wrong.extend(problems_of_file(name, text, &problems)),
            },
        }

        tolerated.append(&mut state.tolerated);
    }

    // Check for conflicts over ports, across all files.
    let claims = Vec::from_iter(
        rules.iter().filter_map(|it| PortClaim::of(&it.id, &RuleVersion::oldest(&it.data))),
    );
    for conflict in PortConflict::among(claims.iter()) {
        wrong.push(format!("{}: {conflict}; {}", locations[&conflict.other], PortConflict::REMEDY));
    }

    if wrong.is_empty() {
        return Ok(ParsedFiles { rules, folders: Vec::new(), tolerated });
    }

    let count = wrong.len();
    let noun = if count == 1 { "problem" } else { "problems" };
    Err(CommandFailure::configuration(format!("{count} {noun}; nothing was changed"))
        .evidence(wrong.join("\n")))
}

/// Builds the error for a file that holds the configuration of another proxy instead of rules.
pub(crate) fn of_other_proxy(name: &str, proxy: OtherProxy) -> CommandFailure {
    let cause = format!("{name} is a configuration file for {}, not a rules file", proxy.name());
    let next = match proxy.translation() {
        None => {
            let file = if name == "standard input" { "-" } else { name };
            let import = SuggestedCommand::new("import").operand(file);
            format!("to convert it, run: {import} > {}", unused_file_name())
        }
        Some(translation) => format!(
            "rewrite it as rules: {translation}. See \
             docs/guides/migrating.md#terms-of-other-proxies for the full mapping"
        ),
    };
    CommandFailure::configuration(cause).next(next)
}

/// Builds the error for an input that cannot be read. An input that is too large counts as invalid
/// configuration.
pub(crate) fn unreadable(name: &str, error: &std::io::Error) -> CommandFailure {
    let cause = format!("failed to read {name}: {error}");
    match error.kind() {
        std::io::ErrorKind::FileTooLarge => CommandFailure::configuration(cause),
        _ => CommandFailure::failed(cause),
    }
}

/// Finds a name for a new rules file in the current directory. A shell would empty an existing file.
fn unused_file_name() -> String {
    let mut name = "rules.yaml".to_owned();
    let mut number = 1;
    while Path::new(&name).symlink_metadata().is_ok() {
        number += 1;
        name = format!("rules-{number}.yaml");
    }
    name
}

impl ParsedFiles {
    /// Prints the tolerated problems to standard error.
    fn warn(&self) {
        for (id, problems) in &self.tolerated {
            for problem in problems.list() {
                let text =
                    format!("unchanged rule accepted, but its next update must fix {problem}");
                eprintln!("warning: {id}: {}", one_line(&text));
            }
        }
    }

    /// Prints the warnings and returns the rules.
    fn warned(self) -> Vec<ParsedRule> {
        self.warn();
        self.rules
    }
}

impl RuleFileText {
    /// Reads a file, or standard input for `-`.
    fn read(path: &Path) -> Result<RuleFileText, CommandFailure> {
        if path.as_os_str() != "-" {
            return RuleFileText::of_file(path, text_file::read(path, RULE_TEXT_BYTES));
        }

        let read = text_file::read_from(std::io::stdin(), RULE_TEXT_BYTES);
        RuleFileText::new("standard input".to_string(), Path::new(""), read)
    }

    fn of_file(path: &Path, read: std::io::Result<String>) -> Result<RuleFileText, CommandFailure> {
        RuleFileText::new(path.display().to_string(), path.parent().unwrap_or(Path::new("")), read)
    }

    fn new(
        name: String,
        folder: &Path,
        read: std::io::Result<String>,
    ) -> Result<RuleFileText, CommandFailure> {
        match read {
            Ok(text) => Ok(RuleFileText { name, text, folder: folder.to_owned() }),
            Err(error) => Err(unreadable(&name, &error)),
        }
    }

    /// Whether the text has only comments and YAML document separators.
    fn is_blank(&self) -> bool {
        let is_blank = |line: &str| matches!(line, "" | "---" | "...") || line.starts_with('#');
        self.text.lines().all(|line| is_blank(line.trim()))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tradewind_test_support::saved_forms;

    use super::*;
    use crate::cli::rules::rule_folders::has_rules;

    fn rule(id: &str) -> String {
        format!("id: {id}\ndata: {{ respond: {{}} }}\n")
    }

    fn ids(path: &Path) -> Result<Vec<String>, String> {
        ids_of_all(&[path], false)
    }

    fn ids_of_all(paths: &[&Path], recursive: bool) -> Result<Vec<String>, String> {
        let paths = paths.iter().map(|path| path.display().to_string()).collect();
        let paths = RulePaths { paths, files: Vec::new(), recursive };
        let (rules, _) = read_to_validate(&paths).map_err(|failure| failure.to_string())?;
        Ok(rules.iter().map(|rule| rule.id.to_string()).collect())
    }

    #[test]
    fn rule_file_is_independent_of_encoding_and_line_endings() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let paths = vec![file.path().display().to_string()];
        let paths = RulePaths { paths, files: Vec::new(), recursive: false };
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_to_validate(&paths).map(|(rules, _)| rules).map_err(|failure| failure.to_string())
        };

        for text in [
            "id: a\ndata:\n  respond:\n    body: |\n      caf\u{e9}\n      closed\n",
            "{\"id\": \"a\",\n \"data\": {\"respond\": {\"body\": \"caf\u{e9}\"}}}\n",
        ] {
            let clean = read(text.as_bytes()).unwrap();
            for bytes in saved_forms(text) {
                assert_eq!(read(&bytes).unwrap(), clean);
            }
        }

        let refusal = read(b"id: a\ndata: { respond: { body: caf\xe9 } }\n").unwrap_err();
        assert!(refusal.contains("line 2 is not valid UTF-8"), "{refusal}");
    }

    #[test]
    fn rule_directory_is_limited_by_its_total_length() {
        let directory = tempfile::tempdir().unwrap();
        for number in 0..5 {
            let file = std::fs::File::create(directory.path().join(format!("{number}.yaml")));
            file.unwrap().set_len(RULE_TEXT_BYTES as u64).unwrap();
        }

        let refusal = ids(directory.path()).unwrap_err();

        assert!(refusal.contains("together must not exceed 256 MiB"), "{refusal}");
    }

    #[test]
    fn recursive_scan_reads_each_visible_file_once() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (folder, id) in
            [("", "outside"), ("rules", "a"), ("rules/shop/admin", "b"), ("rules/.git", "c")]
        {
            std::fs::create_dir_all(at(folder)).unwrap();
            std::fs::write(at(folder).join("rule.yaml"), rule(id)).unwrap();
        }
        symlink("shop", at("rules/current")).unwrap();
        symlink("../..", at("rules/shop/up")).unwrap();

        let ids = ids_of_all(&[&at("rules"), &at("rules/shop")], true);

        assert_eq!(ids.unwrap(), ["a", "b"]);
    }

    #[test]
    fn rule_directory_ignores_editor_and_system_files() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (name, text) in [
            ("a.yaml", rule("a")),
            ("B.YML", rule("b")),
            ("c.JSON", r#"{"id": "c", "data": {"respond": {}}}"#.to_string()),
            ("notes.yaml", "# rules of the shop\n---\n# none yet\n".to_string()),
            ("a.yaml~", "id: [".to_string()),
            ("._a.yaml", "\u{0}\u{5}\u{16}\u{7}".to_string()),
            (".DS_Store", "\u{0}".to_string()),
            ("README.md", "about".to_string()),
        ] {
            std::fs::write(at(name), text).unwrap();
        }
        symlink("somebody@elsewhere.1", at(".#a.yaml")).unwrap();
        std::fs::create_dir_all(at("old/older")).unwrap();
        std::fs::write(at("old/older/a.yaml"), rule("a")).unwrap();
        std::fs::create_dir(at("images")).unwrap();

        assert_eq!(ids(directory.path()).unwrap(), ["b", "a", "c"]);
        symlink("..", at("old/up")).unwrap();
        assert!(has_rules(&at("old")) && !has_rules(&at("images")));

        std::fs::write(at("d.yaml"), rule("a")).unwrap();
        let failure = ids(directory.path()).unwrap_err();
        assert!(failure.contains("d.yaml: rule a is also defined in "), "{failure}");
        let blank = ids(&at("notes.yaml")).unwrap_err();
        assert!(blank.contains("no rules found"), "{blank}");
    }
}
