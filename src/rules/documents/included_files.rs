//! Inlines the files that rules refer to: an error page's `file` becomes its `html`.
//!
//! This applies only to rules that are read from a file. Stored and transmitted rules contain the
//! text itself.

use crate::syntax::problems::{Findings, ProblemCode, quoted};
use crate::syntax::tree::Tree;

/// Returns the contents of the file at a path, or an error message.
pub(crate) type FileReader<'r> = &'r dyn Fn(&str) -> Result<String, String>;

/// Replaces each error page's `file` with the file's contents. `at` is the JSON pointer to `data`.
pub(crate) fn include(data: &mut Tree, at: &str, read: FileReader<'_>, findings: &mut Findings) {
    for (filter, at) in items(data, "filters", at) {
        let Some(errors) = entry(filter, "errors") else { continue };
        for (page, at) in items(errors, "pages", &format!("{at}/errors")) {
            let Tree::Map(entries) = page else { continue };
            let Some((key, value)) = entries.iter_mut().find(|(key, _)| key == "file") else {
                continue;
            };
            let Tree::Text(path) = value else { continue };

            match read(path) {
                Ok(text) => {
                    *key = String::from("html");
                    *value = Tree::Text(text);
                }
                Err(why) => {
                    let detail = format!("failed to read {}: {why}", quoted(path));
                    findings.note(&format!("{at}/file"), ProblemCode::Invalid, detail);
                }
            }
        }
    }
}

fn entry<'t>(tree: &'t mut Tree, key: &str) -> Option<&'t mut Tree> {
    let Tree::Map(entries) = tree else { return None };
    entries.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
}

/// The items of a list under a key, each with its pointer.
fn items<'t>(tree: &'t mut Tree, key: &str, at: &str) -> Vec<(&'t mut Tree, String)> {
    let Some(Tree::List(items)) = entry(tree, key) else { return Vec::new() };
    let with_pointer = |(index, item)| (item, format!("{at}/{key}/{index}"));
    items.iter_mut().enumerate().map(with_pointer).collect()
}

#[cfg(test)]
mod tests {
    use crate::documents::document::{read_file, rules_from_yaml_or_json};
    use crate::syntax::read_state::ReadState;

    #[test]
    fn error_page_can_be_loaded_from_file() {
        let rule = |page: &str| {
            let errors = format!("errors: {{ pages: [{{ statuses: ['404'], {page} }}] }}");
            format!("id: a\ndata: {{ respond: {{}}, filters: [{{ {errors} }}] }}\n")
        };
        let read = |path: &str| match path {
            "404.html" => Ok("<p>gone".to_owned()),
            _ => Err("there is no such file".to_owned()),
        };
        let state = &mut ReadState::of_new_rules();
        let included = read_file(&rule("file: 404.html"), &read, state).unwrap();
        assert_eq!(included, rules_from_yaml_or_json(&rule("html: '<p>gone'")).unwrap());
        let problems = read_file(&rule("file: 500.html"), &read, state).unwrap_err().to_string();
        assert!(problems.starts_with("/data/filters/0/errors/pages/0/file: "), "{problems}");
        assert!(rules_from_yaml_or_json(&rule("file: 404.html")).is_err(), "nobody reads it there");
    }
}
