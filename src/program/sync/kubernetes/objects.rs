//! What `sync` knows of a cluster: the objects that its watches report, and the contents that those
//! refer to.

use std::collections::BTreeSet;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::Key;
use tradewind_import::kubernetes::{Cluster, Published, is_of_controller, needed_contents};

use super::contents::Contents;
use super::outcome::Outcome;
use super::resources::{Resource, is_fetched};
use super::translator::{Due, Translator};
use super::watch::Change;
use crate::sync::api::{Api, Refused};

pub(super) struct Objects {
    pub(super) cluster: Cluster,
    /// The kinds of which nothing has been reported yet.
    awaited: BTreeSet<&'static str>,
    contents: Contents,
    /// The ConfigMaps and Secrets that the last translation would read.
    needed: BTreeSet<Key>,
    /// Whether the contents that were needed at the start have been read or forbidden.
    has_contents: bool,
    translator: Translator,
}

impl Objects {
    pub(super) fn new(cluster: Cluster, watched: &[Resource]) -> Objects {
        let awaited = watched.iter().map(|resource| resource.kind).collect();
        Objects {
            cluster,
            awaited,
            contents: Contents::default(),
            needed: BTreeSet::new(),
            has_contents: false,
            translator: Translator::default(),
        }
    }

    /// Whether all kinds were reported. Half of the objects would delete the rules of the others.
    pub(super) fn are_listed(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Applies what a watch has reported.
    pub(super) fn apply(&mut self, change: Change) -> Due {
        self.awaited.retain(|kind| change.kind() != Some(kind));
        if !change.kind().is_some_and(is_fetched) || matches!(change, Change::Forbidden(_)) {
            return self.change_cluster(change);
        }
        let matters = change.key().is_none_or(|key| self.needed.contains(key))
            || matches!(&change, Change::Put(it) if it.typed().is_some_and(is_of_controller));
        if let Change::Listed(kind, _) = change
            && self.cluster.unreadable.remove(kind)
        {
            self.translator = Translator::default();
        }
        change.apply(&mut self.contents.index);
        if matters { Due::Everything } else { Due::Nothing }
    }

    fn change_cluster(&mut self, change: Change) -> Due {
        let due = self.translator.note(&change, &self.cluster);
        change.apply(&mut self.cluster);
        due
    }

    /// The translation that was written last, with the present endpoints, if it still holds otherwise.
    pub(super) fn refresh(&mut self) -> Option<&mut Outcome> {
        self.translator.refresh(&self.cluster).filter(|outcome| outcome.unwritten.is_some())
    }

    pub(super) fn set_published(&mut self, published: Published) {
        if self.cluster.published != published {
            self.cluster.published = published;
            self.translator = Translator::default();
        }
    }

    /// Reads the ConfigMaps and Secrets that the translation needs, and returns why one is missing.
    pub(super) async fn fetch(&mut self, api: &Api, choices: &Choices) -> Option<Refused> {
        self.needed = needed_contents(&self.cluster, &self.contents.index, choices);
        for change in self.contents.changes(api, &self.needed).await {
            self.change_cluster(change);
        }
        let is_unread = |(kind, namespace, name): &Key| {
            kind == "ConfigMap"
                && self.contents.index.get(kind, namespace, name).is_some()
                && self.cluster.get(kind, namespace, name).is_none()
        };
        let has_unread_config_map = self.needed.iter().any(is_unread);
        if self.cluster.has_unread_config_map != has_unread_config_map {
            self.cluster.has_unread_config_map = has_unread_config_map;
            self.translator = Translator::default();
        }
        let failure = self.contents.failure();
        self.has_contents |= failure.is_none_or(Refused::is_forbidden);
        failure.cloned()
    }

    /// None until the first contents were read: without them, working routes would be closed.
    pub(super) fn translate(
        &mut self,
        choices: &Choices,
        ids: &str,
    ) -> Option<(&Cluster, &mut Outcome)> {
        let outcome =
            self.has_contents.then(|| self.translator.update(&self.cluster, choices, ids))?;
        self.cluster.published.input.clone_from(&outcome.import.input.stored);
        Some((&self.cluster, outcome))
    }
}
