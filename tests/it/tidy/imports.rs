//! Which file of `src/` names items of which other file.
//!
//! Reads words, not types: `use` declarations are spread out and re-exports are followed to the
//! file that defines the item. Test code is left out. What a macro makes is not seen.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::words::words;

/// The path of a module or an item below `src/`, such as `["node", "options"]`.
pub(crate) type ItemPath = Vec<String>;

/// One file.
#[derive(Default)]
pub(crate) struct Module {
    /// Relative to `src/`.
    pub(crate) file: String,
    pub(crate) text: String,
    uses: Vec<Use>,
    /// Every path outside `use` declarations.
    paths: Vec<Vec<String>>,
    /// Modules that are declared for tests only.
    test_modules: Vec<String>,
}

/// One name of a `use` declaration.
struct Use {
    path: Vec<String>,
    /// How this file calls it.
    name: String,
    is_public: bool,
}

/// All files by the path of their module.
pub(crate) struct Modules(BTreeMap<ItemPath, Module>);

/// An item that a file names: whose it is, and how it is written there.
pub(crate) struct Import {
    pub(crate) from: ItemPath,
    pub(crate) to: ItemPath,
    pub(crate) written: String,
}

impl Modules {
    /// Those in `src/`.
    pub(crate) fn of_the_workspace() -> Modules {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut files = Vec::new();
        walk(&root, &mut files);
        let relative = |path: &Path| path.strip_prefix(&root).unwrap().display().to_string();
        Modules::new(files.iter().map(|path| (relative(path), fs::read_to_string(path).unwrap())))
    }

    /// From the names of files below `src/` and their texts.
    pub(crate) fn new(files: impl IntoIterator<Item = (String, String)>) -> Modules {
        let mut modules = BTreeMap::new();
        for (file, text) in files {
            let (words, test_modules) = without_tests(words(&text));
            let mut module = Module { file, text, test_modules, ..Module::default() };
            module.read(&words);
            modules.insert(module_path(&module.file), module);
        }
        let in_folder = |(path, module): (&ItemPath, &Module)| -> Vec<ItemPath> {
            let names = module.test_modules.iter();
            names.map(|name| [path.as_slice(), std::slice::from_ref(name)].concat()).collect()
        };
        let tests: Vec<ItemPath> = modules.iter().flat_map(in_folder).collect();
        modules.retain(|path, _| !tests.iter().any(|test| path.starts_with(test)));
        Modules(modules)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ItemPath, &Module)> {
        self.0.iter()
    }

    pub(crate) fn file(&self, path: &[String]) -> &str {
        &self.0[path].file
    }

    /// Every path that a module names, other crates' included, with local names replaced by what
    /// they stand for.
    pub(crate) fn named(&self, path: &[String]) -> Vec<Vec<String>> {
        let module = &self.0[path];
        let full = |path: &Vec<String>| match module.uses.iter().find(|one| one.name == path[0]) {
            Some(one) => [&one.path, &path[1..]].concat(),
            None => path.clone(),
        };
        let used = module.uses.iter().map(|one| one.path.clone());
        used.chain(module.paths.iter().map(full)).collect()
    }

    /// Every item of another module that a module names. A folder's `mod.rs` may re-export what is
    /// inside, which does not count as an import.
    pub(crate) fn imports(&self, from: &ItemPath) -> Vec<Import> {
        let reexports: BTreeSet<&Vec<String>> =
            self.0[from].uses.iter().filter(|one| one.is_public).map(|one| &one.path).collect();
        let mut imports = Vec::new();
        for path in self.named(from) {
            let Some(item) = self.absolute(from, &path) else { continue };
            let to = self.definition(&item, 0);
            let is_reexport = reexports.contains(&path) && to.starts_with(from);
            if to != *from && !to.is_empty() && !is_reexport {
                imports.push(Import { from: from.clone(), to, written: path.join("::") });
            }
        }
        imports
    }

    /// A path from the top of `src/`; `None` for one that leads out of it.
    fn absolute(&self, module: &[String], path: &[String]) -> Option<ItemPath> {
        let ups = path.iter().take_while(|part| *part == "super").count();
        if let Some(member) = path[0].strip_prefix("tradewind_") {
            return Some([&[member.to_owned()], &path[1..]].concat());
        }
        match path[0].as_str() {
            "crate" if self.is_in_member(module) => Some([&module[..1], &path[1..]].concat()),
            "crate" => Some(path[1..].to_vec()),
            "self" => Some([module, &path[1..]].concat()),
            "super" => Some([&module[..module.len().checked_sub(ups)?], &path[ups..]].concat()),
            _ => {
                let inside = [module, &path[..1]].concat();
                self.0.contains_key(&inside).then(|| [module, path].concat())
            }
        }
    }

    /// Whether the first folder of a module is a crate. The samples of the tests may have none.
    fn is_in_member(&self, module: &[String]) -> bool {
        let top = module.get(..1).and_then(|top| self.0.get(top));
        top.is_some_and(|top| top.file.ends_with("/lib.rs"))
    }

    /// The module that defines an item, behind all re-exports.
    fn definition(&self, item: &[String], depth: usize) -> ItemPath {
        let lengths = (0..=item.len()).rev();
        let deepest = lengths.map(|len| &item[..len]).find(|path| self.0.contains_key(*path));
        let Some(module) = deepest else { return Vec::new() };
        let Some(name) = item.get(module.len()) else { return module.to_vec() };
        let reexport = self.0[module].uses.iter().find(|one| one.is_public && one.name == *name);
        let behind = reexport.and_then(|one| self.absolute(module, &one.path));
        match behind {
            Some(path) if depth < REEXPORTS => {
                self.definition(&[&path, &item[module.len() + 1..]].concat(), depth + 1)
            }
            _ => module.to_vec(),
        }
    }
}

impl Module {
    fn read(&mut self, words: &[String]) {
        let mut at = 0;
        while at < words.len() {
            // `use<'a>` is a part of a type.
            if words[at] == "use" && words.get(at + 1).is_some_and(|next| next != "<") {
                let is_public = at > 0 && matches!(words[at - 1].as_str(), "pub" | ")");
                at = self.read_use(words, at + 1, &[], is_public);
                continue;
            }
            let mut path = vec![words[at].clone()];
            while words.get(at + 1).is_some_and(|word| word == "::")
                && words.get(at + 2).is_some_and(|word| is_name(word))
            {
                path.push(words[at + 2].clone());
                at += 2;
            }
            if path.len() > 1 && is_name(&path[0]) {
                self.paths.push(path);
            }
            at += 1;
        }
    }

    /// Reads one branch of a `use` tree; returns the place after it.
    fn read_use(
        &mut self,
        words: &[String],
        mut at: usize,
        before: &[String],
        public: bool,
    ) -> usize {
        let mut path = before.to_vec();
        let mut name = None;
        while let Some(word) = words.get(at) {
            at += 1;
            match word.as_str() {
                "{" => {
                    while words[at] != "}" {
                        at = self.read_use(words, at, &path, public);
                        at += usize::from(words[at] != "}");
                    }
                    return at + 1;
                }
                "," | "}" | ";" => {
                    at -= 1;
                    break;
                }
                "as" => {
                    name = words.get(at).cloned();
                    at += 1;
                }
                "::" | "self" if !path.is_empty() => {}
                _ => path.push(word.clone()),
            }
        }
        if let Some(last) = path.last().cloned() {
            self.uses.push(Use { path, name: name.unwrap_or(last), is_public: public });
        }
        at
    }
}

/// Takes out what `#[cfg(test)]` stands before; returns the names of modules among it.
fn without_tests(words: Vec<String>) -> (Vec<String>, Vec<String>) {
    let (mut kept, mut modules) = (Vec::new(), Vec::new());
    let mut at = 0;
    while at < words.len() {
        let Some(item) = test_item(&words[at..]) else {
            kept.push(words[at].clone());
            at += 1;
            continue;
        };
        let declared = item.iter().position(|word| word == "mod").map(|mod_at| mod_at + 1);
        modules.extend(declared.and_then(|name| item.get(name).cloned()));
        at += item.len();
    }
    (kept, modules)
}

/// The item with its attribute, if one for tests begins here; it ends with `;`, `,` or its body.
fn test_item(words: &[String]) -> Option<&[String]> {
    if ["#", "[", "cfg", "("].iter().ne(words.iter().take(4)) {
        return None;
    }

    let attribute = &words[..=words.iter().position(|word| word == "]")?];
    let names = |name: &str| attribute.iter().any(|word| word == name);
    if !names("test") || names("not") {
        return None;
    }
    let mut depth = 0usize;
    for (at, word) in words.iter().enumerate().skip(attribute.len()) {
        match word.as_str() {
            "{" | "(" | "[" => depth += 1,
            "}" if depth <= 1 => return Some(&words[..=at]),
            "}" | ")" | "]" => depth = depth.saturating_sub(1),
            ";" | "," if depth == 0 => return Some(&words[..=at]),
            _ => {}
        }
    }
    Some(words)
}

fn is_name(word: &str) -> bool {
    word == "*" || word.starts_with(|c: char| c.is_alphabetic() || c == '_')
}

/// `node/disk.rs` is `node::disk`, `node/lib.rs` is `node`.
fn module_path(file: &str) -> ItemPath {
    let mut path: ItemPath = file.trim_end_matches(".rs").split('/').map(str::to_string).collect();
    if matches!(path.last().map(String::as_str), Some("mod" | "lib")) {
        path.pop();
    }
    path
}

pub(crate) fn walk(folder: &Path, files: &mut Vec<std::path::PathBuf>) {
    for entry in fs::read_dir(folder).unwrap().flatten() {
        match entry.path() {
            path if path.is_dir() => walk(&path, files),
            path if path.extension().is_some_and(|ending| ending == "rs") => files.push(path),
            _ => {}
        }
    }
}

/// Re-exports of re-exports that are followed; the compiler finds those that go in a circle.
const REEXPORTS: usize = 8;
