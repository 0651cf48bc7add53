//! What `sync` knows of a cluster: the objects that its watches report, and the contents that those
//! refer to.

use std::collections::BTreeSet;

use http::StatusCode;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::{Cluster, Key, Published, needed_contents};

use super::contents::Contents;
use super::resources::{Resource, is_fetched};
use super::status::Outcome;
use super::translator::Translator;
use super::watch::Change;
use crate::sync::api::{Api, Refused};

pub(super) struct Objects {
    pub(super) cluster: Cluster,
    /// The kinds of which nothing has been reported yet.
    awaited: BTreeSet<&'static str>,
    contents: Contents,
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
            has_contents: false,
            translator: Translator::default(),
        }
    }

    /// Whether all kinds were reported. Half of the objects would delete the rules of the others.
    pub(super) fn are_listed(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Applies what a watch has reported.
    pub(super) fn apply(&mut self, change: Change) {
        self.awaited.retain(|kind| change.kind() != Some(kind));
        if !change.kind().is_some_and(is_fetched) || matches!(change, Change::Forbidden(_)) {
            return self.change_cluster(change);
        }
        if let Change::Listed(kind, _) = change
            && self.cluster.unreadable.remove(kind)
        {
            self.translator = Translator::default();
        }
        change.apply(&mut self.contents.index);
    }

    fn change_cluster(&mut self, change: Change) {
        self.translator.note(&change, &self.cluster);
        change.apply(&mut self.cluster);
    }

    pub(super) fn set_published(&mut self, published: Published) {
        if self.cluster.published != published {
            self.cluster.published = published;
            self.translator = Translator::default();
        }
    }

    /// Reads the ConfigMaps and Secrets that the translation needs, and returns why one is missing.
    pub(super) async fn fetch(&mut self, api: &Api, choices: &Choices) -> Option<Refused> {
        let needed = needed_contents(&self.cluster, &self.contents.index, choices);
        for change in self.contents.changes(api, &needed).await {
            self.change_cluster(change);
        }
        let is_unread = |(kind, namespace, name): &Key| {
            kind == "ConfigMap"
                && self.contents.index.get(kind, namespace, name).is_some()
                && self.cluster.get(kind, namespace, name).is_none()
        };
        let has_unread_config_map = needed.iter().any(is_unread);
        if self.cluster.has_unread_config_map != has_unread_config_map {
            self.cluster.has_unread_config_map = has_unread_config_map;
            self.translator = Translator::default();
        }
        let failure = self.contents.failure();
        self.has_contents |= failure.is_none_or(|it| it.status == Some(StatusCode::FORBIDDEN));
        failure.cloned()
    }

    /// None until the first contents were read: without them, working routes would be closed.
    pub(super) fn translate(
        &mut self,
        choices: &Choices,
        ids: &str,
    ) -> Option<(&Cluster, &mut Outcome)> {
        self.has_contents
            .then(|| (&self.cluster, self.translator.update(&self.cluster, choices, ids)))
    }
}
