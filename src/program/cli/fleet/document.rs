//! Reads the fleet document (the JSON of `/v1/fleet`) from the node given by `--node`, or else from
//! an orchestrator.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::{Http, read};
use tradewind_control::messages::fleet::selection::{FleetList, FleetSelection};

use crate::cli::connection::ClientArguments;

pub(super) enum DocumentSource {
    Node(Box<Http>),
    Orchestrator(Box<OrchestratorClient>),
}

impl DocumentSource {
    pub(super) async fn connect(
        client: &ClientArguments,
        command: &str,
    ) -> Result<Self, CommandFailure> {
        Ok(match client.node().await? {
            Some(node) => DocumentSource::Node(Box::new(node)),
            None => DocumentSource::Orchestrator(Box::new(
                client.connect_or_suggest_node(command).await?,
            )),
        })
    }

    pub(super) async fn read(&self, selection: &FleetSelection) -> Result<Value, CommandFailure> {
        match self {
            DocumentSource::Node(node) => node.get(&path(selection)).await,
            DocumentSource::Orchestrator(client) => client.fleet_selection(selection).await,
        }
    }

    /// Fetches one rule with its targets and flows, as a list with a single entry.
    pub(super) async fn rule(&self, id: &str) -> Result<FleetList, CommandFailure> {
        let selection =
            FleetSelection { list: "rules".to_owned(), name: id.to_owned(), ..Default::default() };
        let list: FleetList = read(&self.read(&selection).await?)?;

        if list.rules.first().is_none_or(|rule| rule.id != id) {
            return Err(
                CommandFailure::failed(format!("rule {id} not found")).next("tradewind rule list")
            );
        }
        Ok(list)
    }
}

fn path(selection: &FleetSelection) -> String {
    let fields = json!(selection);
    let pairs = fields.as_object().into_iter().flatten().map(|(key, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{key}={}", utf8_percent_encode(&text, NON_ALPHANUMERIC))
    });
    format!("/v1/fleet?{}", pairs.collect::<Vec<_>>().join("&"))
}
