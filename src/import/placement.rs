//! The region and the zones of a source's targets, and whether they share pools with the targets
//! of other sources.

use serde_json::{Value, json};

use super::alternative::PathCondition;
use super::draft::Draft;
use super::missing::Note;
use super::weights::TargetSet;

/// The flags `--pools`, `--region`, `--via` and `--zones` of `sync`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetPlacement {
    /// The prefix of pool names. Without it, routes list their own targets.
    pub pools: Option<String>,
    pub region: Option<String>,
    /// Whether only the nodes in `region` can reach the targets. Invariant: if true, `region` is
    /// set.
    pub is_relayed: bool,
    /// The Services whose targets get a `zone`. It has no effect without `region`, because a zone
    /// is only valid in a region.
    pub zones: Option<ZoneScope>,
}

/// The Kubernetes Services for which `sync` writes zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZoneScope {
    /// The Services that ask for traffic to stay in its zone.
    Requested,
    All,
}

/// The regions to which a node may send requests. The variants are ordered from least to most
/// strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AllowedRegions {
    #[default]
    Any,
    /// Other regions are used only while the node's own region has no available target.
    OwnFirst,
    Own,
}

impl TargetPlacement {
    pub fn has_pools(&self) -> bool {
        self.pools.is_some()
    }

    /// Sets `region`, `via` and `zone` on the targets of a service.
    pub(super) fn locate(&self, set: &mut TargetSet) {
        let Some(region) = &self.region else { return };
        let writes_zones = match self.zones {
            None => false,
            Some(ZoneScope::Requested) => set.origin.as_ref().is_some_and(|it| it.requests_zones),
            Some(ZoneScope::All) => true,
        };

        for target in set.targets.iter_mut().chain(&mut set.leaving) {
            target["region"] = json!(region);
            if self.is_relayed {
                target["via"] = json!("region");
            }
            if writes_zones
                && let Some(zone) = target["url"].as_str().and_then(|url| set.zones.get(url))
            {
                target["zone"] = json!(zone);
            }
        }
    }

    /// Writes the region-dependent fields of a draft: `targets`, `balance.regions` and `home`.
    pub(super) fn apply(&self, draft: &mut Draft) {
        if self.has_pools()
            && !is_acme_solver(draft)
            && let Some(region) = &self.region
        {
            draft.set("home", json!(region));
        }
        if !draft.has_targets() {
            return;
        }

        for set in &mut draft.sets {
            self.locate(set);
        }
        if !draft.sets.is_empty() {
            draft.write_targets();
        }

        if self.region.is_none() {
            return note_missing_region(draft);
        }
        let Some(steps) = draft.regions.steps() else { return };
        if self.has_pools() || draft.has_endpoints() {
            draft.set_in("balance", "regions", json!([{ "use": steps }]));
        } else {
            // Without a pool or an endpoint, there are no targets to restrict.
            draft.remove_in("balance", "regions");
        }
    }
}

impl AllowedRegions {
    fn steps(self) -> Option<Value> {
        match self {
            AllowedRegions::Any => None,
            AllowedRegions::OwnFirst => Some(json!([["own"], ["any"]])),
            AllowedRegions::Own => Some(json!([["own"]])),
        }
    }
}

/// Notes that a route's region restriction cannot be written. The note closes the route if its
/// requests must stay in their region.
fn note_missing_region(draft: &mut Draft) {
    if draft.regions == AllowedRegions::Any {
        return;
    }

    let what = "tradewind.dev/regions: the region of the targets is unknown";
    let note = Note::new(what, "start sync with --region REGION");
    draft.note(Note { closes: draft.regions == AllowedRegions::Own, ..note });
}

/// Whether a route matches only ACME HTTP challenges, like a solver of cert-manager.
///
/// Such a route gets no `home` region. It exists in only one cluster, but every node must use it,
/// because the CA may connect to any node.
fn is_acme_solver(draft: &Draft) -> bool {
    draft.all_alternatives().iter().all(|alternative| match PathCondition::of(alternative) {
        PathCondition::Any => false,
        PathCondition::Prefix(path) | PathCondition::Exact(path) => {
            path.starts_with("/.well-known/acme-challenge/")
        }
        // On a host with `use-regex`, the solver's path is an expression, too.
        PathCondition::Regex(regex) => {
            let path = regex.trim_start_matches("(?i)").replace(['^', '(', '?', ':', '\\'], "");
            path.starts_with("/.well-known/acme-challenge/") && !path.contains('|')
        }
    })
}
