//! Writes pools at a node while no orchestrator answers.
//!
//! Routes wait for an orchestrator, which checks them against the whole fleet. A pool that is
//! written at a node is an *override*, which an orchestrator later adopts into its ledger.
//!
//! Invariant: every write has a higher version than all earlier overrides. This includes the first
//! write at the orchestrator after the outage. An override that is adopted late therefore never
//! undoes a newer state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, Method};
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::Http;
use tradewind_import::translation::Import;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::VERSION_JUMP;
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json, rule_data_to_json};

use super::fallbacks::without_addresses;

const PATH: &str = "/v1/configuration";
/// How long a node may take to list its rules.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a write may take. A node first tries its orchestrators, and responds only when the
/// rules are active.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the node's rules are read again: a replica or a person may have changed them.
const READ_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between attempts to reach an orchestrator.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

/// The data of rules in JSON form, by their ids.
pub(super) type Documents = BTreeMap<String, Value>;

/// Writes the pools of one prefix at the nodes of `--node`.
pub struct NodeWriter {
    /// The clients of the nodes. The first is used until it fails. Invariant: never empty.
    nodes: Vec<Http>,
    /// The request headers that carry the author and the message of a write.
    headers: Vec<(HeaderName, String)>,
    prefix: String,
    /// The task that tries to reach an orchestrator again. The set is empty outside an outage.
    reconnecting: JoinSet<()>,
    /// The rules of the prefix at the first node.
    held: Option<RulesAtNode>,
    /// The highest known version of each pool that was written at a node, and that an orchestrator
    /// may not have stored yet.
    overrides: BTreeMap<RuleId, u64>,
    /// The rules that the token did not allow before the outage.
    refused: BTreeSet<RuleId>,
}

struct RulesAtNode {
    read_at: Instant,
    /// The data of the marker rule that names the owner of the prefix.
    mark: Option<Bytes>,
    pools: BTreeMap<RuleId, HeldPool>,
}

struct HeldPool {
    data: Bytes,
    version: u64,
}

impl NodeWriter {
    /// Creates a writer, or returns `None` if `nodes` is empty.
    pub fn new(
        nodes: Vec<Http>,
        headers: Vec<(HeaderName, String)>,
        prefix: &str,
    ) -> Option<NodeWriter> {
        if nodes.is_empty() {
            return None;
        }

        Some(NodeWriter {
            nodes,
            headers,
            prefix: prefix.to_owned(),
            reconnecting: JoinSet::new(),
            held: None,
            overrides: BTreeMap::new(),
            refused: BTreeSet::new(),
        })
    }

    /// Switches to writing at the nodes until `client` reaches an orchestrator again.
    pub(super) fn begin_outage(&mut self, client: &OrchestratorClient, refused: BTreeSet<RuleId>) {
        tracing::warn!(
            "no orchestrator reachable; writing pools directly to a node and postponing route \
             changes"
        );
        self.held = None;
        self.refused = refused;

        let client = client.clone();
        self.reconnecting.spawn(async move {
            while !client.reconnect().await {
                sleep(RECONNECT_INTERVAL).await;
            }
        });
    }

    /// Ends the outage if an orchestrator has answered, and returns whether it did so.
    pub(super) fn end_outage(&mut self) -> bool {
        let has_ended = self.reconnecting.try_join_next().is_some();
        if has_ended {
            tracing::info!("orchestrator connection restored");
        }
        has_ended
    }

    pub(super) fn is_in_outage(&self) -> bool {
        !self.reconnecting.is_empty()
    }

    /// The version that a write at the orchestrator needs in order to supersede a pool that was
    /// written at a node.
    ///
    /// `in_ledger` is the orchestrator's version. Returns `None` if that is already high enough, or
    /// is too far behind to catch up in one write.
    pub(super) fn overtaking_version(&self, id: &RuleId, in_ledger: u64) -> Option<u64> {
        let version = self.overrides.get(id)? + 1;
        (2..=VERSION_JUMP).contains(&version.saturating_sub(in_ledger)).then_some(version)
    }

    /// Reads the rules of the prefix from the first node that answers, and returns them.
    pub(super) async fn read(&mut self, mark: &RuleId) -> Result<Documents, CommandFailure> {
        let mut remaining = self.nodes.len();
        loop {
            remaining -= 1;
            match self.read_first(mark).await {
                Ok(documents) => return Ok(documents),
                Err(failure) => {
                    self.change_node();
                    if remaining == 0 {
                        return Err(failure);
                    }
                }
            }
        }
    }

    /// Writes the pools of `import` that differ at a node, and tries the next node after a failure.
    pub(super) async fn write(
        &mut self,
        import: &Import,
        mark: &ParsedRule,
    ) -> Result<(), CommandFailure> {
        // Try one time more than there are nodes. A write can fail merely because a replica has
        // raised a version, and then succeeds after the rules are read again.
        let mut remaining = self.nodes.len();
        loop {
            if self.held.as_ref().is_none_or(|held| held.read_at.elapsed() > READ_INTERVAL) {
                self.read(&mark.id).await?;
            }

            let Err(failure) = self.write_first(import, mark).await else {
                return Ok(());
            };
            self.change_node();
            if remaining == 0 {
                return Err(failure);
            }
            remaining -= 1;
        }
    }

    fn change_node(&mut self) {
        self.nodes.rotate_left(1);
        self.held = None;
    }

    async fn read_first(&mut self, mark: &RuleId) -> Result<Documents, CommandFailure> {
        let rules = in_time(READ_TIMEOUT, self.nodes[0].get(PATH)).await?;

        let mut held = RulesAtNode { read_at: Instant::now(), mark: None, pools: BTreeMap::new() };
        let mut documents = Documents::new();
        let entries = rules.as_object().into_iter().flatten();
        for (id, entry) in entries.filter(|(id, _)| id.starts_with(&self.prefix)) {
            documents.insert(id.clone(), entry["data"].clone());
            let pool = &entry["data"]["pool"];
            if pool.is_null() && id != mark.as_str() {
                continue;
            }

            let Ok(rule) = rule_data_from_json(id, &entry["data"]) else { continue };
            if rule.id == *mark {
                held.mark = Some(rule.data);
                continue;
            }

            let version = entry["version"].as_u64().unwrap_or_default();
            if entry["origin"].as_str().is_some_and(|origin| origin.starts_with("override")) {
                let known = self.overrides.entry(rule.id.clone()).or_default();
                *known = version.max(*known);
            }
            held.pools.insert(rule.id, HeldPool { data: rule.data, version });
        }

        self.held = Some(held);
        Ok(documents)
    }

    async fn write_first(
        &mut self,
        import: &Import,
        mark: &ParsedRule,
    ) -> Result<(), CommandFailure> {
        // Write only if the node's rules show that this source owns the prefix.
        let is_owned = |held: &&mut RulesAtNode| held.mark.as_ref() == Some(&mark.data);
        let Some(held) = self.held.as_mut().filter(is_owned) else {
            return Err(CommandFailure::failed(format!(
                "this source does not own the prefix {}, and claiming it requires an orchestrator",
                self.prefix
            )));
        };

        let mut changed = held.changed_pools(import);
        changed.retain(|rule| !self.refused.contains(&rule.id));
        if changed.is_empty() {
            return Ok(());
        }

        // Send each changed pool with a version above all that are known.
        let mut body = Map::new();
        for rule in &changed {
            let data = rule_data_to_json(&rule.data)
                .map_err(|problems| CommandFailure::configuration(problems.to_string()))?;
            let mut entry = json!({ "data": data });
            if let Some(pool) = held.pools.get(&rule.id) {
                let version = pool.version.max(self.overrides.get(&rule.id).copied().unwrap_or(0));
                entry["version"] = json!(version + 1);
            }
            body.insert(rule.id.to_string(), entry);
        }

        let body = Value::Object(body);
        let sent = self.nodes[0].json_with(Method::POST, PATH, Some(&body), self.headers.clone());
        let response = in_time(WRITE_TIMEOUT, sent).await?;

        // Remember the versions, which later writes must exceed.
        for ParsedRule { id, data, .. } in changed {
            let version = response["results"][id.as_str()]["version"].as_u64().unwrap_or_default();
            tracing::info!(rule = id.as_str(), version, "wrote a pool directly to a node");
            self.overrides.insert(id.clone(), version);
            held.pools.insert(id, HeldPool { data, version });
        }
        Ok(())
    }
}

impl RulesAtNode {
    /// Returns the pools that must be written at the node.
    ///
    /// The pool of a deleted service is not deleted, but loses its addresses. Its routes stay until
    /// an orchestrator answers, and one request cannot both write and delete rules.
    fn changed_pools(&self, import: &Import) -> Vec<ParsedRule> {
        let pools = import.rules.iter().filter(|one| one.is_pool());
        let wanted: BTreeMap<&RuleId, &ParsedRule> =
            pools.map(|one| (&one.rule.id, &one.rule)).collect();

        let differs =
            |rule: &ParsedRule| self.pools.get(&rule.id).is_none_or(|pool| pool.data != rule.data);
        let gone = self.pools.iter().filter(|(id, _)| !wanted.contains_key(id));
        let emptied = gone.filter_map(|(id, held)| without_addresses(id, &held.data));
        let changed = wanted.values().copied().filter(|rule| differs(rule)).cloned();
        changed.chain(emptied.filter(differs)).collect()
    }
}

async fn in_time(
    limit: Duration,
    request: impl Future<Output = Result<Value, CommandFailure>>,
) -> Result<Value, CommandFailure> {
    let response = timeout(limit, request).await;
    response.unwrap_or_else(|_| Err(CommandFailure::failed("timed out waiting for the node")))
}

#[cfg(test)]
mod tests {
    use tradewind_import::translation::Imported;

    use super::*;

    fn pool(target: &Value) -> ParsedRule {
        let data = json!({ "pool": { "name": "shop" }, "targets": [target] });
        rule_data_from_json("shop", &data).unwrap()
    }

    #[test]
    fn changed_pool_is_written_at_node_with_its_zones() {
        let held = pool(&json!({ "url": "http://10.1.0.1", "region": "fra" }));
        let pools = [(held.id, HeldPool { data: held.data, version: 1 })].into();
        let node = RulesAtNode { read_at: Instant::now(), mark: None, pools };
        let zoned = pool(&json!({ "url": "http://10.1.0.2", "region": "fra", "zone": "fra-a" }));
        let mut import = Import::default();
        import.rules.push(Imported::new(zoned.clone(), String::new(), Vec::new()));

        let changed = node.changed_pools(&import);

        assert_eq!(changed.len(), 1);
        assert_eq!(changed[0].data, zoned.data);
    }
}
