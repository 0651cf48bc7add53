//! Compares rule files with the current rules, for `diff` and for the preview of `apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use tradewind_control::wire::rules::maintenance;
use tradewind_control::wire::rules::safety::write_check::{
    ExistingRules, Hosts, Sort, check_write,
};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_model::text::plural::plural;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_rules::schema::read_state::IsStored;
use tradewind_rules::wire::document::{ParsedRule, rule_data_from_json, rule_data_to_json};
use tradewind_rules::wire::port_claims::{PortClaim, PortConflict};
use tradewind_rules::wire::secrets::{hide_json, is_hidden};
use tradewind_rules::wire::version::RuleVersion;
use tradewind_rules::wire::yaml::to_yaml;

use super::other_writers::{self, SyncPrefixes};
use super::rule_files::{ParsedFiles, RulePaths};
use super::site_effects::SiteEffects;
use super::{lost_protection, never_matching, rule_files, rule_folders, traffic_shares};
use crate::cli::connection::ClientArguments;
use crate::console::client::{ClientWrite, FetchedRule, OrchestratorClient};
use crate::console::escape::one_line;
use crate::console::failure::CommandFailure;
use crate::console::http::Http;
use crate::console::output::{self, Format, say};
use crate::console::yaml_diff::changed_lines;

#[derive(Debug, Args)]
pub(crate) struct FileArguments {
    #[command(flatten)]
    pub(crate) paths: RulePaths,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArguments {
    #[command(flatten)]
    pub(crate) what: FileArguments,
    #[command(flatten)]
    pub(crate) prune: PruneArguments,
}

/// Which rules are deleted because no file has them.
#[derive(Debug, Default, Args)]
pub(crate) struct PruneArguments {
    /// Also delete rules that are not in the rule files
    #[arg(long)]
    pub(crate) prune: bool,
    /// With --prune, delete only rules with this id prefix
    #[arg(long, value_name = "TEXT", requires = "prune", default_value = "")]
    #[arg(hide_default_value = true)]
    pub(crate) prefix: String,
}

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

pub(crate) async fn diff(arguments: &DiffArguments) -> Result<(), CommandFailure> {
    let paths = arguments.what.paths.all()?;
    let ParsedFiles { rules, folders, .. } = arguments.what.rules().await?;
    let held = HeldRules::read(&arguments.what.client, &arguments.prune).await?;
    let gone = held.surplus(&rules, &arguments.prune);
    rule_folders::check_deletions(&folders, &gone)?;

    // Warn about rules that would never match.
    let left = held.rules.iter().filter(|(id, _)| gone.iter().all(|write| write.id != **id));
    let left = left.map(|(id, held)| (id, &held.data, held.created));
    never_matching::warn_before(&rules, left);

    // Collect the differences, and the effects of changed sites.
    let mut differences = held.changed_by(&rules);
    differences.extend(held.deleted(&gone));
    let effects = held.site_effects(&rules, &gone);
    effects.warn();

    // Warn about protection that would be lost, and about conflicts over ports.
    let writes = data_by_id(&rules, &gone);
    lost_protection::warn(&held.iter().collect(), &writes);
    let claims = || {
        held.iter().filter_map(|(id, data)| PortClaim::of(id, &RuleVersion::oldest(data))).collect()
    };
    if let Some(conflict) = PortConflict::of_write(&writes, claims) {
        eprintln!("warning: {conflict}; {}", PortConflict::REMEDY);
    }
    let is_recovery = held.rules.is_empty() && rule_files::is_export(&rules);
    let hazards = check_write(&writes, &held)
        .or_else(|why| if is_recovery { Ok(why.into_warnings(&writes)) } else { Err(why) });
    for (id, warning) in hazards.iter().flatten() {
        eprintln!("warning: {id}: {}", one_line(warning));
    }

    // Print the differences, and fail if there are any.
    let format = arguments.what.client.fleet.output;
    if format != Format::Table {
        for difference in &mut differences {
            effects.add_to(difference);
        }
        output::print(format, &json!({ "differences": differences }), String::new)?;
    } else if differences.is_empty() {
        say!("no differences in {}", plural(rules.len(), "rule"));
    }
    if differences.is_empty() {
        return Ok(());
    }

    if format == Format::Table {
        for difference in &differences {
            print_difference(difference, NOT_IN_FILES);
        }
        effects.print(format);
    }

    let all = plural(rules.len() + gone.len(), "rule");
    let failure = CommandFailure::not_met(format!("differences in {} of {all}", differences.len()));
    let checked = hazards.map_err(|why| {
        CommandFailure::configuration(why.to_string()).next("change the rules as described above")
    });
    Err(match checked.and_then(|_| other_writers::check(&rules, &held)) {
        Ok(_) => failure.next(arguments.apply_command(&paths, !gone.is_empty())),
        Err(refusal) => failure
            .evidence(format!("`apply` would refuse these rules:\n{}", refusal.reason()))
            .next(refusal.next_step().unwrap_or_default()),
    })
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

impl DiffArguments {
    /// The command that writes the differences.
    fn apply_command(&self, paths: &[String], has_deletions: bool) -> SuggestedCommand {
        let mut command = SuggestedCommand::new("apply");
        for path in paths {
            command = command.option("-f", path);
        }
        if self.what.paths.recursive {
            command = command.flag("--recursive");
        }
        if has_deletions {
            command = command.flag("--prune");
        }
        if has_deletions && !self.prune.prefix.is_empty() {
            command = command.option("--prefix", &self.prune.prefix);
        }
        command
    }
}

/// Maps the id of each written rule to its new data, or to `None` if the rule is deleted.
fn data_by_id<'w>(
    rules: &'w [ParsedRule],
    writes: &'w [ClientWrite],
) -> BTreeMap<&'w RuleId, Option<&'w Bytes>> {
    let written = rules.iter().map(|rule| (&rule.id, Some(&rule.data)));
    written.chain(writes.iter().map(|write| (&write.id, write.data.as_ref()))).collect()
}

impl FileArguments {
    /// Reads and parses the rule files, for a write to the orchestrator or the node.
    pub(super) async fn rules(&self) -> Result<ParsedFiles, CommandFailure> {
        let stored = async |rules: &[ParsedRule]| {
            let held = HeldRules::read(&self.client, &PruneArguments::default()).await?.rules;
            let is_recovery = held.is_empty() && rule_files::is_export(rules);
            let is_stored: IsStored = Arc::new(move |id, data| {
                is_recovery || held.get(id).is_some_and(|held| held.data == *data)
            });
            Ok(is_stored)
        };
        rule_files::read_for_write(&self.paths, stored).await
    }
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
        let response = node.get("/v1/configuration").await?;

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

/// Builds the JSON difference of a rule: its current version, and its data before and after the
/// write.
pub(super) fn difference(id: &RuleId, held: Option<(u64, &Bytes)>, after: Option<&Bytes>) -> Value {
    let shown = |data: &Bytes| rule_data_to_json(data).unwrap_or(Value::Null);
    let mut difference = json!({
        "id": id.as_str(),
        "version": held.map(|(version, _)| version),
        "before": held.map(|(_, data)| shown(data)),
        "after": after.map(shown),
    });

    if let Some(shares) = traffic_shares::changed(&difference["before"], &difference["after"]) {
        difference["shares"] = shares;
    }
    difference
}

impl PruneArguments {
    pub(super) fn refuse_at_node(&self) -> Result<(), CommandFailure> {
        if !self.prune {
            return Ok(());
        }
        let cause = "--prune requires an orchestrator, because only an orchestrator has the \
         complete set of rules";
        Err(CommandFailure::usage(cause).next("omit --node or --prune"))
    }
}

/// Prints a heading, and the removed and added lines of a rule. `gone` is the reason shown for a
/// deletion.
pub(super) fn print_difference(difference: &Value, gone: &str) {
    print_lines(difference, gone);
    if let Some(shares) = traffic_shares::text(&difference["shares"]) {
        say!("  {shares}");
    }
}

fn print_lines(difference: &Value, gone: &str) {
    let id = difference["id"].as_str().unwrap_or_default();
    let yaml = |value: &Value| to_yaml(value).unwrap_or_else(|_| format!("{value:#}"));

    let Some(version) = difference["version"].as_u64() else {
        say!("+ {id} (new)");
        for line in yaml(&difference["after"]).lines() {
            say!("  + {line}");
        }
        return;
    };
    if difference["after"].is_null() {
        say!("- {id} (v{version}, {gone})");
        return;
    }

    say!("~ {id} (v{version})");
    for line in changed_lines(&yaml(&difference["before"]), &yaml(&difference["after"])) {
        say!("  {line}");
    }
}

/// Why `--prune` deletes a rule.
pub(super) const NOT_IN_FILES: &str = "not in the rule files";
