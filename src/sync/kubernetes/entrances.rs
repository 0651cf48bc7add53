//! Decides which entrances (Gateways and ingress classes) `sync` serves.
//!
//! The flags take precedence. Without flags, or if a flag matches nothing, the entrances that are
//! already published stay in service. Without flags, a sole entrance is served too.
//!
//! Invariant: nothing new is published because an entrance is added, the served entrance is
//! deleted, or a listener is removed.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::{Gateway, IngressClass};
use tradewind_import::kubernetes::{Cluster, Gateways, ServedObjects, is_named};

use super::gateway_choice::{has_private_mark, was_not_chosen};
use super::gateway_classes;

/// The Gateways and ingress classes that this process serves.
pub(super) struct Entrances {
    flags: Choices,
    gateways: EntranceSelection,
    classes: EntranceSelection,
    /// The Gateways that have had port 80 or 443 beside another, possibly private, port
    /// (`Choices::mixed_gateways`). A Gateway stays in this set even if it is deleted and created
    /// again.
    mixed_gateways: BTreeSet<String>,
}

/// The choice among either the Gateways or the ingress classes.
#[derive(Default)]
struct EntranceSelection {
    served: BTreeSet<String>,
    /// The entrances that the last update did not serve. They are not chosen automatically when
    /// they become the only entrance.
    excluded: BTreeSet<String>,
}

impl Entrances {
    pub(super) fn new(flags: Choices) -> Entrances {
        Entrances {
            flags,
            gateways: EntranceSelection::default(),
            classes: EntranceSelection::default(),
            mixed_gateways: BTreeSet::new(),
        }
    }

    /// Updates the selection from the current objects, and returns the resulting choices.
    pub(super) fn update(&mut self, cluster: &Cluster) -> Choices {
        self.update_mixed_gateways(cluster);
        let candidates = self.candidates(cluster);
        let Entrances { flags, gateways, classes, mixed_gateways } = self;

        // With `--gateway-services`, only a flag puts a Gateway at the shared address.
        let marked =
            cluster.all::<Gateway>().filter(|it| flags.has_gateway_services || was_not_chosen(it));
        let marked = marked.map(|it| it.full_name()).collect();
        let ours =
            cluster.all::<IngressClass>().filter(|it| it.spec.controller == cluster.controller);
        let class_names = ours.map(|it| it.name().to_owned());

        Choices {
            gateways: gateways.update(&candidates, &marked, &flags.gateways, || {
                Gateways::published(cluster, BTreeSet::new())
            }),
            ingress_classes: classes.update(
                &class_names.collect(),
                &BTreeSet::new(),
                &flags.ingress_classes,
                || ServedObjects::published_classes(cluster),
            ),
            are_final: true,
            mixed_gateways: mixed_gateways.clone(),
            ..flags.clone()
        }
    }

    /// Whether Gateways or ingress classes exist but none is served. The published rules should
    /// then be read again, because another replica may have chosen one in the meantime.
    pub(super) fn is_undecided(&self) -> bool {
        let is_open = |it: &EntranceSelection| it.served.is_empty() && !it.excluded.is_empty();
        is_open(&self.classes) || is_open(&self.gateways) && !self.flags.has_gateway_services
    }

    /// Returns the Gateways that may be served at the shared address. A Gateway of an unlisted
    /// class qualifies only if a flag names it, or if it is already served there.
    fn candidates(&self, cluster: &Cluster) -> BTreeSet<String> {
        let published = LazyCell::new(|| Gateways::published(cluster, BTreeSet::new()));
        let mut names = Gateways::of(cluster, &self.flags).names;
        for gateway in cluster.gateways() {
            let Some(class) = cluster.class_of(gateway) else { continue };
            let name = gateway.full_name();
            if gateway_classes::is_served(class, cluster, &self.flags)
                || self.flags.gateways.iter().any(|flag| is_named(&name, flag))
            {
                continue;
            }

            let is_there = self.gateways.served.contains(&name) || published.contains(&name);
            if !is_there || gateway_classes::is_from_chart(class) {
                names.remove(&name);
            }
        }
        names
    }

    fn update_mixed_gateways(&mut self, cluster: &Cluster) {
        for gateway in cluster.gateways() {
            let listeners = &gateway.spec.listeners;
            if !listeners.iter().any(|it| it.is_supported() && !it.has_default_port()) {
                self.mixed_gateways.remove(&gateway.full_name());
            } else if listeners.iter().any(|it| it.has_default_port())
                || has_private_mark(gateway)
                || self.flags.maps_gateway(&gateway.full_name())
            {
                self.mixed_gateways.insert(gateway.full_name());
            }
        }
    }
}

impl EntranceSelection {
    /// Updates the selection among `names`. Returns the served names, followed by the flags that
    /// match no name. An entrance in `marked` can be chosen only by a flag.
    fn update(
        &mut self,
        names: &BTreeSet<String>,
        marked: &BTreeSet<String>,
        flags: &[String],
        published: impl Fn() -> BTreeSet<String>,
    ) -> Vec<String> {
        // Serve each entrance that a flag names unambiguously.
        let is_first = self.served.is_empty();
        let mut unknown = Vec::new();
        let mut is_clear = !flags.is_empty();
        for flag in flags {
            let named: Vec<&String> = names.iter().filter(|name| is_named(name, flag)).collect();
            is_clear &= named.len() == 1;
            match named[..] {
                [] => unknown.push(flag.clone()),
                // A flag without a namespace keeps referring to the first Gateway that it matched.
                [name] if !self.served.iter().any(|it| is_named(it, flag)) => {
                    self.served.insert(name.clone());
                }
                _ => {}
            }
        }

        // At the start, keep what is already published, unless the flags are unambiguous.
        if is_first && !is_clear && !names.is_empty() {
            self.served.extend(&(&published() & names) - marked);
        }

        // Without flags, serve a sole entrance, unless it was left out before.
        if flags.is_empty() && names.len() == 1 {
            self.served.extend(&(names - &self.excluded) - marked);
        }

        self.excluded = names - &self.served;
        self.served.intersection(names).cloned().chain(unknown).collect()
    }
}
