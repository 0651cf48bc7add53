//! Compares rule files with the current rules, for `diff` and for the preview of `apply`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::ClientWrite;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_client::yaml_diff::changed_lines;
use tradewind_control::messages::rules::safety::write_check::check_write;
use tradewind_model::ids::RuleId;
use tradewind_model::text::plural::plural;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_rules::documents::document::{ParsedRule, rule_data_to_json};
use tradewind_rules::documents::port_claims::{PortClaim, PortConflict};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::documents::yaml::to_yaml;
use tradewind_rules::syntax::read_state::IsStored;

use super::held_rules::HeldRules;
use super::rule_files::{ParsedFiles, RulePaths};
use super::{
    lost_protection, never_matching, other_writers, rule_files, rule_folders, traffic_shares,
};
use crate::cli::connection::ClientArguments;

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

pub(crate) async fn diff(arguments: &DiffArguments) -> Result<(), CommandFailure> {
    let paths = arguments.what.paths.all()?;
    let ParsedFiles { rules, folders, .. } = arguments.what.rules().await?;
    let held = HeldRules::read(&arguments.what.client, &arguments.prune).await?;
    let gone = held.surplus(&rules, &arguments.prune);
    rule_folders::check_deletions(&folders, &gone)?;

    // Warn about rules that would never match.
    let left = held.with_ages().filter(|(id, ..)| gone.iter().all(|write| write.id != **id));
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
    let is_recovery = held.is_recovered_by(&rules);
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
pub(super) fn data_by_id<'w>(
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
            let held = HeldRules::read(&self.client, &PruneArguments::default()).await?;
            let is_recovery = held.is_recovered_by(rules);
            let is_stored: IsStored =
                Arc::new(move |id, data| is_recovery || held.data(id) == Some(data));
            Ok(is_stored)
        };
        rule_files::read_for_write(&self.paths, stored).await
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
