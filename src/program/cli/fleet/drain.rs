//! `drain` and `undrain`: a region is drained by writing a rule. The module `nodes` drains single
//! nodes.
//!
//! The rule makes the `ready` rules of the region return 503. It also applies to nodes that restart
//! or join later, and can be written at a node while no orchestrator is reachable.

use std::time::Duration;

use http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FleetStatus, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::{Http, read};
use tradewind_client::output::{Format, say};
use tradewind_control::messages::fleet::document::FleetDocument;
use tradewind_control::messages::fleet::document::nodes::Drained;
use tradewind_control::messages::fleet::region_drain::RegionStates;
use tradewind_control::messages::rules::readiness;
use tradewind_model::ids::RuleId;
use tradewind_model::readiness::drain_rule_id;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_rules::documents::version::RuleVersion;

use super::drain_arguments::{DrainArguments, SubjectArguments};
use super::nodes;
use crate::cli::rules::apply::print_written;
use crate::cli::rules::commit::{CommitOptions, Wait, commit};
use crate::cli::rules::held_rules::HeldRules;
use crate::cli::suggestions::addressed;

/// How long to wait for the rule to become active on all nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a node to refresh its view of the fleet. A node does so once a second, and
/// only while the view is being read.
const NODE_REFRESH_TIME: Duration = Duration::from_millis(1_500);

/// Where the rule of a drain is written.
enum DrainDestination {
    Orchestrator(Box<OrchestratorClient>),
    Node(Box<Http>),
}

/// A drained region in `status -o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DrainStatus {
    #[serde(flatten)]
    drained: Drained,
    region: String,
    requests_per_second: Option<f64>,
}

pub(crate) async fn drain(arguments: &DrainArguments) -> Result<(), CommandFailure> {
    let DrainArguments { subject, force, keep } = arguments;
    let Some(region) = &subject.region else { return subject.set_node_draining(true, *keep).await };

    let destination = DrainDestination::connect(subject).await?;
    let held = destination.rules().await?;
    let regions =
        RegionStates::new(&read(&destination.fleet_document().await?)?, &drained_regions(&held));

    // Look the region up. At a node, `--force` accepts an unknown name, because a node without an
    // orchestrator may know only the regions of its neighbours.
    let is_at_node = matches!(destination, DrainDestination::Node(_));
    let found = regions.find(region).map_err(|it| {
        CommandFailure::usage(it.cause).evidence(it.evidence).next("tradewind status")
    });
    let region = match found {
        Ok(known) => known,
        Err(_) if is_at_node && *force => region,
        Err(unknown) if is_at_node => {
            return Err(unknown.next(
                "check the region name, or add --force to drain a region that this node has not \
                 discovered",
            ));
        }
        Err(unknown) => return Err(unknown),
    };

    if !force {
        regions.check_another_serves(region).map_err(|refused| {
            CommandFailure::failed(refused.cause)
                .evidence(refused.evidence)
                .next("put another region in service first, or add --force")
        })?;
    }

    // Build and write the drain rule.
    let mut data = json!({ "drain": { "region": region } });
    let note = subject.note.note();
    if !note.message().is_empty() {
        data["drain"]["message"] = note.message().into();
    }

    let written = destination.write(rule_id(region)?, Some(data), subject).await;

    // Warn even if the write has failed.
    let has_ready_rule = warn_without_ready_rule(&held, region);
    written?;

    if subject.client.fleet.output == Format::Table {
        let effect = ": its `ready` rules now return 503, and keep-alive connections will close \
                      within a minute";
        say!("region {region} is drained{}", if has_ready_rule { effect } else { "" });
        let undo = SuggestedCommand::new("undrain").option("--region", region);
        say!("to see the remaining traffic, run: {}", addressed("tradewind status"));
        say!("to undo this, run: {}", addressed(&undo.to_string()));
    }
    Ok(())
}

pub(crate) async fn undrain(subject: &SubjectArguments) -> Result<(), CommandFailure> {
    let Some(region) = &subject.region else {
        return subject.set_node_draining(false, false).await;
    };

    let destination = DrainDestination::connect(subject).await?;
    let drained = drained_regions(&destination.rules().await?);
    if !drained.iter().any(|name| name.eq_ignore_ascii_case(region)) {
        let list = if drained.is_empty() { "none".to_owned() } else { drained.join(", ") };
        return Err(CommandFailure::failed(format!("region {region} is not drained"))
            .evidence(format!("drained regions: {list}")));
    }

    destination.write(rule_id(region)?, None, subject).await?;
    if subject.client.fleet.output == Format::Table {
        say!("region {region} is in service");
    }
    Ok(())
}

/// Returns the drained regions for `status -o json`, with the remaining request rate of each.
pub(super) async fn status(
    client: &OrchestratorClient,
    fleet: &FleetStatus,
) -> Result<Vec<DrainStatus>, CommandFailure> {
    let drained = Some(ProblemKind::RegionDrained.as_str());
    if !fleet.problems.iter().any(|problem| problem.kind.as_deref() == drained) {
        return Ok(Vec::new());
    }

    let document: FleetDocument = read(&client.fleet_document().await?)?;
    let rows = document.regions.into_iter().filter_map(|region| {
        let requests_per_second = region.stats.requests_per_second;
        Some(DrainStatus { drained: region.drained?, region: region.name, requests_per_second })
    });
    Ok(rows.collect())
}

impl SubjectArguments {
    async fn set_node_draining(&self, draining: bool, keep: bool) -> Result<(), CommandFailure> {
        let name = self.name.as_deref().unwrap_or_default();
        let node =
            if self.client.has_node_flag() { self.client.node_to_write().await? } else { None };
        nodes::drain(name, &self.client.fleet, node, draining, keep).await
    }
}

impl DrainDestination {
    async fn connect(subject: &SubjectArguments) -> Result<DrainDestination, CommandFailure> {
        if let Some(node) = subject.client.node_to_write().await? {
            return Ok(DrainDestination::Node(Box::new(node)));
        }

        let client = subject.client.fleet.connect_to_write().await.map_err(|failure| {
            if failure.is_usage() {
                return failure;
            }
            failure.next("send the change to a node instead with --node http://HOST:7500")
        })?;
        Ok(DrainDestination::Orchestrator(Box::new(client.with_note(subject.note.note()))))
    }

    async fn rules(&self) -> Result<HeldRules, CommandFailure> {
        match self {
            DrainDestination::Orchestrator(client) => HeldRules::of_orchestrator(client).await,
            DrainDestination::Node(node) => HeldRules::of_node(node).await,
        }
    }

    async fn fleet_document(&self) -> Result<Value, CommandFailure> {
        match self {
            DrainDestination::Orchestrator(client) => client.fleet_document().await,
            DrainDestination::Node(node) => {
                // The first request makes the node refresh its view, and the second reads the
                // result.
                node.get("/v1/fleet").await?;
                tokio::time::sleep(NODE_REFRESH_TIME).await;
                node.get("/v1/fleet").await
            }
        }
    }

    /// Writes the rule, or deletes it if there is no data.
    async fn write(
        &self,
        id: RuleId,
        data: Option<Value>,
        subject: &SubjectArguments,
    ) -> Result<(), CommandFailure> {
        let format = subject.client.fleet.output;
        match self {
            DrainDestination::Orchestrator(client) => {
                let rule = data.map(|data| rule_data_from_json(id.as_str(), &data)).transpose();
                let rule =
                    rule.map_err(|problems| CommandFailure::configuration(problems.to_string()))?;

                let wait = Some(Wait { share: 1.0, time: Some(PROPAGATION_TIMEOUT) });
                let options = CommitOptions { format, dry_run: false, wait, staging: None };
                commit(client, &[ClientWrite::new(id, rule.map(|rule| rule.data))], options).await
            }
            DrainDestination::Node(node) => {
                let method = if data.is_some() { Method::POST } else { Method::DELETE };
                let body = data.map(|data| json!({ "data": data }));
                let path = format!("/v1/configuration/{id}");
                let headers = subject.note.headers();
                print_written(&node.json_with(method, &path, body.as_ref(), headers).await?, format)
            }
        }
    }
}

fn rule_id(region: &str) -> Result<RuleId, CommandFailure> {
    drain_rule_id(region).ok_or_else(|| {
        CommandFailure::usage(format!("the region name {region:?} cannot be used in rules"))
            .next("drain the region's nodes individually: tradewind drain NODE")
    })
}

fn drained_regions(held: &HeldRules) -> Vec<String> {
    held.iter()
        .filter_map(|(id, data)| Some(readiness::drain(id, &RuleVersion::newest(data))?.region))
        .collect()
}

/// Warns unless a `ready` rule applies in the region, and returns whether one does.
fn warn_without_ready_rule(held: &HeldRules, region: &str) -> bool {
    let mut rules =
        held.iter().filter_map(|(id, data)| readiness::ready_rule(id, &RuleVersion::newest(data)));
    let applies = rules.any(|rule| rule.nodes.selects(region, &rule.nodes.labels));
    if !applies {
        eprintln!(
            "warning: region {region} has no `ready` rule, so draining will not divert any \
             clients; add one and point your DNS or BGP health checks at it \
             (docs/reference/rules.md#ready)"
        );
    }
    applies
}
