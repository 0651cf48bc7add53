//! The view that `sync` has of a cluster: the objects that its watches report, and the ConfigMaps
//! and Secrets that these objects refer to.

use std::collections::BTreeSet;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::Key;
use tradewind_import::kubernetes::{Cluster, PublishedRules, is_of_controller, needed_contents};

use super::contents::ContentFetcher;
use super::outcome::SyncOutcome;
use super::resources::{WatchedKind, is_fetched};
use super::translator::{Due, Translator};
use super::watch::ObjectChange;
use crate::api::{Api, ApiRequestError};

pub(super) struct Objects {
    pub(super) cluster: Cluster,
    /// The kinds for which the watch has not reported anything yet.
    awaited: BTreeSet<&'static str>,
    contents: ContentFetcher,
    /// The ConfigMaps and Secrets that the last translation would read.
    needed: BTreeSet<Key>,
    /// Whether the initial fetch of ConfigMaps and Secrets has finished, either successfully or
    /// with a 403.
    has_contents: bool,
    translator: Translator,
}

impl Objects {
    pub(super) fn new(cluster: Cluster, watched: &[WatchedKind]) -> Objects {
        let awaited = watched.iter().map(|resource| resource.kind).collect();
        Objects {
            cluster,
            awaited,
            contents: ContentFetcher::default(),
            needed: BTreeSet::new(),
            has_contents: false,
            translator: Translator::default(),
        }
    }

    /// Whether every kind has been reported. Translating earlier would delete the rules of the
    /// objects that are still missing.
    pub(super) fn are_listed(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Applies a change from a watch, and returns what has to be recomputed.
    pub(super) fn apply(&mut self, change: ObjectChange) -> Due {
        self.awaited.retain(|kind| change.kind() != Some(kind));
        if !change.kind().is_some_and(is_fetched) || matches!(change, ObjectChange::Forbidden(_)) {
            return self.change_cluster(change);
        }

        let matters = change.key().is_none_or(|key| self.needed.contains(key))
            || matches!(&change, ObjectChange::Put(it) if it.typed().is_some_and(is_of_controller));
        if let ObjectChange::Listed(kind, _) = change
            && self.cluster.unreadable.remove(kind)
        {
            self.translator = Translator::default();
        }

        change.apply(&mut self.contents.index);
        if matters { Due::Everything } else { Due::Nothing }
    }

    fn change_cluster(&mut self, change: ObjectChange) -> Due {
        let due = self.translator.note(&change, &self.cluster);
        change.apply(&mut self.cluster);
        due
    }

    /// Updates the endpoints in the last translation. Returns `None` if that translation has not
    /// been written, or is outdated in other ways.
    pub(super) fn refresh(&mut self) -> Option<&mut SyncOutcome> {
        self.translator.refresh(&self.cluster).filter(|outcome| outcome.unwritten.is_some())
    }

    pub(super) fn set_published(&mut self, published: PublishedRules) {
        if self.cluster.published != published {
            self.cluster.published = published;
            self.translator = Translator::default();
        }
    }

    /// Fetches the ConfigMaps and Secrets that the translation needs. Returns the error if a fetch
    /// has failed.
    pub(super) async fn fetch(&mut self, api: &Api, choices: &Choices) -> Option<ApiRequestError> {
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
        self.has_contents |= failure.is_none_or(ApiRequestError::is_forbidden);
        failure.cloned()
    }

    /// Translates the cluster. Returns `None` until the initial ConfigMaps and Secrets have been
    /// fetched, because working routes would be closed without them.
    pub(super) fn translate(
        &mut self,
        choices: &Choices,
        ids: &str,
    ) -> Option<(&Cluster, &mut SyncOutcome)> {
        if !self.has_contents {
            return None;
        }

        let outcome = self.translator.update(&self.cluster, choices, ids);
        self.cluster.published.input.clone_from(&outcome.import.input.stored);
        Some((&self.cluster, outcome))
    }
}
