//! A change to a document that may correct a mistake, and the hint that describes it.
//!
//! Invariant: an edit overwrites no value except the mistaken one.

use super::location::ProblemLocation;
use crate::syntax::section::pointer_to;
use crate::syntax::tree::Tree;

/// A proposed correction of a document.
#[derive(Clone)]
pub(super) struct Edit {
    /// The pointer to the mapping with the mistake.
    from: String,
    /// The keys that are removed from the mapping at `from`.
    removed: Vec<String>,
    /// The pointer to the value into which `patch` is merged.
    to: String,
    patch: Tree,
    placement: MergeMode,
    wording: Wording,
}

/// How a patch is merged with the existing value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum MergeMode {
    /// The patch replaces the existing value.
    Replace,
    /// Mappings are merged, and list items are appended.
    Append,
    /// Mappings are merged. If a list in the patch has one item, it is merged into the existing
    /// items.
    IntoItems,
}

/// How the hint for an edit is worded.
#[derive(Clone)]
pub(super) enum Wording {
    /// The problem's existing hint already describes the edit.
    Unchanged,
    Fixed(String),
    /// The hint shows the patch at the JSON pointer `part`, between `before` and `after`.
    Around {
        before: String,
        part: String,
        after: String,
    },
}

impl Wording {
    /// The wording "use …", for a patch that is built from the document's own values.
    pub(super) fn write() -> Wording {
        Wording::after("use ")
    }

    /// The wording "for example …", for a patch with example values.
    pub(super) fn example() -> Wording {
        Wording::after("for example ")
    }

    fn after(words: &str) -> Wording {
        Wording::Around { before: words.to_owned(), part: String::new(), after: String::new() }
    }
}

impl Edit {
    /// Creates an edit that replaces the value at the location.
    pub(super) fn replace(location: &ProblemLocation, value: Tree, wording: Wording) -> Edit {
        let removal = Edit::remove(location, wording);
        match location.index {
            None => Edit { patch: Tree::entry(&location.key, value), ..removal },
            Some(index) => Edit {
                removed: Vec::new(),
                to: format!("{}/{index}", pointer_to(&removal.from, &location.key)),
                patch: value,
                placement: MergeMode::Replace,
                ..removal
            },
        }
    }

    /// Creates an edit that removes the key at the location.
    pub(super) fn remove(location: &ProblemLocation, wording: Wording) -> Edit {
        let at = &location.mapping().at;
        Edit {
            from: at.clone(),
            removed: vec![location.key.clone()],
            to: at.clone(),
            patch: Tree::Map(Vec::new()),
            placement: MergeMode::Append,
            wording,
        }
    }

    /// Makes the edit also add the entries of `patch` to the mapping at `to`.
    pub(super) fn adding(self, to: &str, patch: Tree, placement: MergeMode) -> Edit {
        Edit { to: to.to_owned(), patch, placement, ..self }
    }

    /// Makes the edit also remove these keys from the mapping with the mistake.
    pub(super) fn removing(mut self, keys: &[String]) -> Edit {
        self.removed.extend_from_slice(keys);
        self
    }

    /// Returns an edited copy of the document, or `None` if the edit would overwrite a value.
    pub(super) fn applied(&self, document: &Tree) -> Option<Tree> {
        let mut document = document.clone();
        let Tree::Map(entries) = document.at_mut(&self.from)? else { return None };
        entries.retain(|(key, _)| !self.removed.contains(key));
        merge(document.at_mut(&self.to)?, &self.patch, self.placement)?;
        Some(document)
    }

    /// Replaces every text `written` in the patch with `meant`.
    pub(super) fn respell(&mut self, written: &str, meant: &str) {
        replace_text(&mut self.patch, written, meant);
        if matches!(self.wording, Wording::Unchanged) {
            self.wording = Wording::write();
        }
    }

    /// Returns the hint that describes the edit, or `None` to keep the problem's own hint.
    pub(super) fn hint(&self) -> Option<String> {
        match &self.wording {
            Wording::Unchanged => None,
            Wording::Fixed(words) => Some(words.clone()),
            Wording::Around { before, part, after } => {
                let shown = self.patch.at(part)?.inline();

                // The braces are dropped, because the entries are added to an existing mapping.
                let entries = shown.strip_circumfix("{ ", " }");
                let shown = match entries {
                    Some(entries) if self.placement != MergeMode::Replace => entries,
                    _ => &shown,
                };
                Some(format!("{before}{shown}{after}"))
            }
        }
    }
}

fn merge(target: &mut Tree, patch: &Tree, placement: MergeMode) -> Option<()> {
    if placement == MergeMode::Replace || *target == Tree::Null {
        *target = patch.clone();
        return Some(());
    }

    match (target, patch) {
        (Tree::Map(entries), Tree::Map(added)) => {
            for (key, value) in added {
                match entries.iter_mut().find(|(name, _)| name == key) {
                    Some((_, present)) => merge(present, value, placement)?,
                    None => entries.push((key.clone(), value.clone())),
                }
            }
        }
        (Tree::List(items), Tree::List(added)) => match &added[..] {
            [item @ Tree::Map(entries)] if placement == MergeMode::IntoItems => {
                // Merge into the items that already have one of the patch's keys, or else into all.
                // A setting of `cors`, for example, belongs only in the `cors` entries of
                // `filters`.
                let has_key = |it: &Tree| entries.iter().any(|(key, _)| it.get(key).is_some());
                let is_for_all = !items.iter().any(has_key);
                for present in items.iter_mut().filter(|it| is_for_all || has_key(it)) {
                    merge(present, item, placement)?;
                }
            }
            _ => items.extend(added.iter().cloned()),
        },
        _ => return None,
    }

    Some(())
}

fn replace_text(tree: &mut Tree, written: &str, meant: &str) {
    match tree {
        Tree::Text(text) if text == written => meant.clone_into(text),
        Tree::List(items) => {
            for item in items {
                replace_text(item, written, meant);
            }
        }
        Tree::Map(entries) => {
            for (_, value) in entries {
                replace_text(value, written, meant);
            }
        }
        _ => {}
    }
}
