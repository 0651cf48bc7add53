//! The current rules of an orchestrator or a node, with which commands compare what they would write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;
use tradewind_client::api::{ClientWrite, FetchedRule, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::Http;
use tradewind_control::messages::rules::maintenance;
use tradewind_control::messages::rules::safety::write_check::{ExistingRules, Hosts, Sort};
use tradewind_model::ids::RuleId;
use tradewind_model::limits::PULL_RULES;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::sync_source::Marker;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json};
use tradewind_rules::documents::secrets::{hide_json, is_hidden};

use super::differences::{PruneArguments, data_by_id, difference};
use super::other_writers::SyncPrefixes;
use super::rule_files;
use super::site_effects::SiteEffects;
use crate::cli::connection::ClientArguments;

/// The rules of an orchestrator or a node.
#[derive(Default)]
pub(crate) struct HeldRules {
    rules: BTreeMap<RuleId, HeldRule>,
    /// The versions of the rules that have fields of a later release. `rules` has the part that this
    /// program can read, if there is one.
    later: BTreeMap<RuleId, u64>,
}

struct HeldRule {
    version: u64,
    data: Bytes,
    /// The new version during a rollout, while `data` is the old one.
    next: Option<Bytes>,
    /// When the rule was created. Nodes do not report this time.
    created: Option<WallTime>,
}

impl HeldRules {
    /// Fetches the rules from the node given by `--node`, or else from the orchestrator.
    pub(super) async fn read(
        client: &ClientArguments,
        prune: &PruneArguments,
    ) -> Result<HeldRules, CommandFailure> {
        if let Some(node) = client.node().await? {
            prune.refuse_at_node()?;
            return HeldRules::of_node(&node).await;
        }
        HeldRules::of_orchestrator(&client.connect_or_suggest_node("diff PATH").await?).await
    }

    pub(crate) async fn of_orchestrator(
        client: &OrchestratorClient,
    ) -> Result<HeldRules, CommandFailure> {
        Ok(HeldRules::of_listed(client.list("").await?))
    }

    pub(super) fn of_listed(listed: Vec<FetchedRule>) -> HeldRules {
        let mut held = HeldRules::default();
        for rule in listed {
            let Some(id) = RuleId::parse(&rule.id) else { continue };
            if rule.is_of_later_release() {
                held.later.insert(id.clone(), rule.version);
            }
            if let Some(data) = rule.data {
                let created = Some(WallTime(rule.created_ms));
                let next = rule.rollout.map(|rollout| rollout.next);
                held.rules.insert(id, HeldRule { version: rule.version, data, next, created });
            }
        }
        held
    }

    pub(crate) async fn of_node(node: &Http) -> Result<HeldRules, CommandFailure> {
        HeldRules::fetch(node, "").await
    }

    /// Fetches the node's versions of `rules`, and the markers of any `sync` that owns them. The result
    /// may have further rules.
    pub(super) async fn concerning(
        node: &Http,
        rules: &[ParsedRule],
    ) -> Result<HeldRules, CommandFailure> {
        let with_markers = |id: &RuleId| {
            // `sync` also owns a rule whose id equals its prefix.
            let markers = Marker::Owner.ids_above(id).chain(Marker::Owner.id(id.as_str()));
            Vec::from_iter(markers.chain([id.clone()]))
        };
        let ids = BTreeSet::from_iter(rules.iter().flat_map(|rule| with_markers(&rule.id)));
        if ids.len() > PULL_RULES {
            return HeldRules::of_node(node).await;
        }

        let parameters = Vec::from_iter(ids.iter().map(|id| format!("rule={id}")));
        HeldRules::fetch(node, &format!("?{}", parameters.join("&"))).await
    }

    async fn fetch(node: &Http, query: &str) -> Result<HeldRules, CommandFailure> {
        let response = node.get(&format!("/v1/configuration{query}")).await?;

        let mut held = HeldRules::default();
        for (id, entry) in response.as_object().into_iter().flatten() {
            // A rule that exists only as an overlay has no version.
            let Some(version) = entry["version"].as_u64() else { continue };
            match rule_data_from_json(id, &entry["data"]) {
                Ok(ParsedRule { id, data, .. }) => {
                    let next = entry["rollout"].get("data");
                    let next = next
                        .and_then(|next| Some(rule_data_from_json(id.as_str(), next).ok()?.data));
                    held.rules.insert(id, HeldRule { version, data, next, created: None });
                }
                Err(_) => held.later.extend(RuleId::parse(id).map(|id| (id, version))),
            }
        }
        Ok(held)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&RuleId, &Bytes)> {
        self.rules.iter().map(|(id, held)| (id, &held.data))
    }

    /// The data of each rule, and when the rule was created.
    pub(super) fn with_ages(&self) -> impl Iterator<Item = (&RuleId, &Bytes, Option<WallTime>)> {
        self.rules.iter().map(|(id, held)| (id, &held.data, held.created))
    }

    /// Whether writing these rules restores an export to an empty fleet.
    pub(super) fn is_recovered_by(&self, rules: &[ParsedRule]) -> bool {
        self.rules.is_empty() && rule_files::is_export(rules)
    }

    pub(super) fn data(&self, id: &RuleId) -> Option<&Bytes> {
        self.rules.get(id).map(|held| &held.data)
    }

    pub(super) fn version(&self, id: &RuleId) -> Option<u64> {
        self.rules.get(id).map(|held| held.version).or_else(|| self.later.get(id).copied())
    }

    /// Whether a rollout is replacing the version of a rule that `get` prints.
    pub(super) fn is_changing_in_rollout(&self, id: &RuleId) -> bool {
        self.rules.get(id).is_some_and(|held| held.next.as_ref().is_some_and(|it| *it != held.data))
    }

    /// Whether a rule equals the version that was written last.
    pub(super) fn is_newest(&self, rule: &ParsedRule) -> bool {
        let Some(held) = self.rules.get(&rule.id) else { return false };
        let newest = held.next.as_ref().unwrap_or(&held.data);
        !self.later.contains_key(&rule.id) && *newest == rule.data
    }

    /// Returns the deletions of `--prune`: one for each rule that is not in the files, conditional
    /// on its current version.
    ///
    /// The rules of `drain` and `maintenance on` are kept, because a deployment must not send clients
    /// back to a drained region or a closed host. So are the rules of `sync`, unless `--prefix` is
    /// its prefix.
    pub(super) fn surplus(&self, rules: &[ParsedRule], prune: &PruneArguments) -> Vec<ClientWrite> {
        if !prune.prune {
            return Vec::new();
        }

        let kept: BTreeSet<&RuleId> = rules.iter().map(|rule| &rule.id).collect();
        let owners = SyncPrefixes::of(self.iter());
        let held = self.rules.iter().filter(|(id, _)| id.as_str().starts_with(&prune.prefix));
        held.filter(|(id, _)| !kept.contains(id) && !is_drain_rule_id(id.as_str()))
            .filter(|(id, _)| owners.owning(id).is_none_or(|prefix| prefix == prune.prefix))
            .filter(|(id, held)| !maintenance::is_of_command(id.as_str(), &held.data))
            .map(|(id, held)| ClientWrite {
                expected: Some(held.version),
                ..ClientWrite::new(id.clone(), None)
            })
            .collect()
    }

    /// Returns a JSON difference for each rule that is new or changed.
    pub(super) fn changed_by(&self, rules: &[ParsedRule]) -> Vec<Value> {
        let changed = rules.iter().filter_map(|rule| match self.rules.get(&rule.id) {
            _ if self.later.contains_key(&rule.id) => Some(self.difference_from_later(rule)),
            Some(held) if *held.compared_with(Some(&rule.data)) == rule.data => None,
            Some(held) if is_hidden(&held.data) => self.visible_difference(rule),
            _ => Some(self.difference(&rule.id, Some(&rule.data))),
        });
        changed.collect()
    }

    /// Determines how the sites that are written or deleted affect other rules.
    pub(super) fn site_effects(&self, rules: &[ParsedRule], writes: &[ClientWrite]) -> SiteEffects {
        SiteEffects::of(&self.iter().collect(), &data_by_id(rules, writes))
    }

    /// Returns a JSON difference for each deleted rule.
    pub(super) fn deleted(&self, gone: &[ClientWrite]) -> Vec<Value> {
        gone.iter().map(|write| self.difference(&write.id, None)).collect()
    }

    /// Compares a rule with one of a later release, whose unknown fields a write would remove.
    fn difference_from_later(&self, rule: &ParsedRule) -> Value {
        let mut difference = self.difference(&rule.id, Some(&rule.data));
        difference["version"] = self.later[&rule.id].into();
        difference["before"]["(unknown)"] = "fields of a later release".into();
        difference
    }

    /// Compares a rule without the values that are hidden from this token. Returns `None` if nothing
    /// else differs.
    fn visible_difference(&self, rule: &ParsedRule) -> Option<Value> {
        eprintln!(
            "note: {}: cannot compare hidden values, such as passwords and header values, because \
             this token is not allowed to read them",
            rule.id
        );

        let mut difference = self.difference(&rule.id, Some(&rule.data));
        hide_json(&mut difference);
        (difference["before"] != difference["after"]).then_some(difference)
    }

    pub(super) fn difference(&self, id: &RuleId, after: Option<&Bytes>) -> Value {
        difference(
            id,
            self.rules.get(id).map(|held| (held.version, held.compared_with(after))),
            after,
        )
    }
}

impl HeldRule {
    /// The data that a write of `after` replaces. Writing the old version of a rollout is a change,
    /// because it removes the new version.
    fn compared_with(&self, after: Option<&Bytes>) -> &Bytes {
        match &self.next {
            Some(next) if after == Some(&self.data) => next,
            _ => &self.data,
        }
    }
}

impl ExistingRules for HeldRules {
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)> {
        let HeldRule { data, next, created, .. } = self.rules.get(id)?;
        Some((created.unwrap_or_default(), next.as_ref().unwrap_or(data).clone()))
    }

    fn sharing_hosts(&self, _: Sort, _: &Hosts<'_>) -> BTreeSet<RuleId> {
        self.rules.keys().cloned().collect()
    }
}
