//! Client of RuleService.

use bytes::Bytes;
use serde::Serialize;
use tonic::Streaming;
use tradewind_control::messages::fleet::document::changes::VersionChange;
use tradewind_control::messages::grpc_status::was_not_sent;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_model::rule::rollout::Rollout;
use tradewind_proto::convert::Field;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::rule_service_client::RuleServiceClient;
use tradewind_proto::v1::rule_write;
use tradewind_replication::commits::history_entry::HistoryKind;
use tradewind_replication::commits::write::Outcome;
use tradewind_rules::documents::document::{
    ParsedRule, accepted_rule_from_proto, rule_to_proto, rules_from_yaml_or_json,
};
use tradewind_rules::word::Word;

use super::encoded_page::{PageEntry, RuleQuery};
use super::{OrchestratorClient, all_pages, position};
use crate::failure::CommandFailure;

const GET: RuleQuery = RuleQuery { path: "/tradewind.v1.RuleService/GetRule", entry: "StoredRule" };
const LIST: RuleQuery =
    RuleQuery { path: "/tradewind.v1.RuleService/ListRules", entry: "StoredRule" };
const HISTORY: RuleQuery =
    RuleQuery { path: "/tradewind.v1.RuleService/GetRuleHistory", entry: "HistoricRule" };
const CHANGED_SINCE: RuleQuery =
    RuleQuery { path: "/tradewind.v1.RuleService/ListRulesChangedSince", entry: "EarlierRule" };

/// A request to create, change or delete one rule.
pub struct ClientWrite {
    pub id: RuleId,
    /// The encoded rule, or `None` to delete the rule.
    pub data: Option<Bytes>,
    pub expected: Option<u64>,
    /// The version number that the rule is to get, if it should jump beyond the next one.
    pub version: Option<u64>,
    /// The rule's previous id. A separate write deletes the rule with that id.
    pub renamed_from: Option<RuleId>,
}

impl ClientWrite {
    /// Creates a write without preconditions.
    pub fn new(id: RuleId, data: Option<Bytes>) -> ClientWrite {
        ClientWrite { id, data, expected: None, version: None, renamed_from: None }
    }

    /// Parses YAML or JSON into one write for each rule, without preconditions.
    pub fn all_of(text: &str) -> Result<Vec<ClientWrite>, CommandFailure> {
        let rules = rules_from_yaml_or_json(text)
            .map_err(|problems| CommandFailure::failed(problems.to_string()))?;
        let put = |rule: ParsedRule| ClientWrite::new(rule.id, Some(rule.data));
        Ok(rules.into_iter().map(put).collect())
    }
}

/// The result of a commit, or of a dry run.
pub struct AppliedCommit {
    pub position: Option<Position>,
    pub rules: Vec<AppliedRule>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedRule {
    pub id: String,
    pub version: u64,
    pub previous_version: u64,
    pub outcome: Word<Outcome>,
    /// Whether this write has ended a rollout of the rule.
    pub ended_rollout: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A current or earlier version of a rule, as fetched from the orchestrator.
#[derive(Default)]
pub struct FetchedRule {
    pub id: String,
    pub data: Option<Bytes>,
    pub version: u64,
    pub revision: u64,
    pub created_ms: u64,
    pub changed_ms: u64,
    pub retired: bool,
    /// How the version came about, such as `written` or `conflict`. Only set for an entry of the
    /// rule's history.
    pub kind: Word<HistoryKind>,
    /// The node at which the version was written without an orchestrator (an override). Only set
    /// for an entry of the rule's history.
    pub node: String,
    pub author: String,
    pub message: String,
    /// The ongoing rollout of a new version, during which `data` holds the old version.
    pub rollout: Option<Rollout>,
    /// Whether the rule has fields of a later release, which are missing from `data`.
    pub has_later_fields: bool,
}

impl FetchedRule {
    /// Whether this program or the orchestrator is too old to read all of the rule.
    pub fn is_of_later_release(&self) -> bool {
        self.has_later_fields || self.data.is_none() && !self.retired
    }

    /// Fails for a rule that would lose settings if it were exported or written again.
    pub fn check_complete(&self) -> Result<(), CommandFailure> {
        if self.is_of_later_release() { Err(of_later_release(&self.id)) } else { Ok(()) }
    }
}

/// The failure for a rule that this program or its server cannot read completely.
pub fn of_later_release(id: &str) -> CommandFailure {
    CommandFailure::failed(format!("rule {id} has fields of a later release, which would be lost"))
        .next("upgrade this program, and the orchestrator or node that it queries")
}

/// A rule that has changed since a revision.
pub struct RuleChangedSince {
    pub id: String,
    /// The rule's current version, or 0 if it is deleted.
    pub version: u64,
    /// The revision that last changed the rule.
    pub revision: u64,
    /// The rule at the requested revision. `None` if it did not exist.
    pub then: Option<FetchedRule>,
    /// Whether the history does not reach back to the requested revision.
    pub is_forgotten: bool,
}

/// A commit in the list of recent changes.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedCommit {
    pub epoch: Option<u64>,
    pub revision: Option<u64>,
    pub changed_ms: u64,
    pub author: String,
    pub message: String,
    /// The changed rules. The list may be truncated, and `rules_total` has the full count.
    pub rules: Vec<VersionChange>,
    pub rules_total: u64,
}

impl OrchestratorClient {
    fn rules(&self) -> RuleServiceClient<tonic::transport::Channel> {
        RuleServiceClient::new(self.channel())
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    /// Commits all `writes` together.
    pub async fn apply(
        &self,
        writes: &[ClientWrite],
        dry_run: bool,
    ) -> Result<AppliedCommit, CommandFailure> {
        let request = write_messages(writes, dry_run)?;
        let send = || async { self.rules().apply_rules(self.write_request(request.clone())).await };
        let answer = self.write_once(send).await.map_err(|failed| self.not_applied(&failed))?;
        Ok(AppliedCommit::from(answer))
    }

    /// Sends a write, and retries it at another orchestrator if no response arrives. The retry has
    /// the same write id, so the cluster applies the write only once.
    pub(super) async fn write_once<T, F>(&self, send: impl Fn() -> F) -> Result<T, FailedWrite>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let cluster = if self.others.is_empty() { None } else { self.cluster().await };
        let failed = match send().await {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(status) => FailedWrite::first(status),
        };

        match cluster {
            Some(cluster) if is_lost(&failed.status) && self.fail_over(&cluster).await => {
                let answer = send().await.map(tonic::Response::into_inner);
                answer.map_err(|status| failed.repeated(status))
            }
            _ => Err(failed),
        }
    }

    pub(super) fn not_applied(&self, failed: &FailedWrite) -> CommandFailure {
        let what = if failed.may_be_made {
            "outcome unknown: the rules may have been applied"
        } else {
            "the rules were not applied"
        };
        self.failed(what, &failed.status)
    }

    pub async fn get(&self, id: &str) -> Result<FetchedRule, CommandFailure> {
        let request = proto::GetRuleRequest { id: id.to_string() };
        let (mut entries, _) = self.rule_entries("failed to fetch the rule", &GET, request).await?;
        entries
            .pop()
            .map(FetchedRule::from)
            .ok_or_else(|| CommandFailure::failed("the response does not contain a rule"))
    }

    /// Lists the live rules whose ids start with `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Vec<FetchedRule>, CommandFailure> {
        self.list_selected(prefix_request(prefix)).await
    }

    /// Lists at least the live rules whose hosts overlap `host`.
    pub async fn list_for_host(&self, host: &str) -> Result<Vec<FetchedRule>, CommandFailure> {
        self.list_selected(proto::ListRulesRequest { host: host.to_owned(), ..Default::default() })
            .await
    }

    async fn list_selected(
        &self,
        selection: proto::ListRulesRequest,
    ) -> Result<Vec<FetchedRule>, CommandFailure> {
        all_pages(async |page_token| {
            let request = proto::ListRulesRequest { page_token, ..selection.clone() };
            let (entries, next) = self.rule_entries(NOT_LISTED, &LIST, request).await?;
            Ok((entries.into_iter().map(FetchedRule::from).collect(), next))
        })
        .await
    }

    /// Lists the first page of the rule ids that start with `prefix`.
    pub async fn rule_ids(&self, prefix: &str) -> Result<Vec<String>, CommandFailure> {
        let request = self.request(prefix_request(prefix));
        let page = self.ask(NOT_LISTED, self.rules().list_rules(request)).await?;
        Ok(page.rules.into_iter().filter_map(|stored| Some(stored.rule?.id)).collect())
    }

    /// Returns those of `rules` that can never match, each with a rule that takes all its requests.
    pub async fn never_matching(
        &self,
        rules: Vec<String>,
    ) -> Result<Vec<(String, String)>, CommandFailure> {
        let request = self.request(proto::FindNeverMatchingRequest { rules });
        let mut client = self.rules();
        let found = client.find_never_matching(request);
        let found = self.ask("failed to compare the rules", found).await?;
        Ok(found.rules.into_iter().map(|one| (one.id, one.by)).collect())
    }

    /// Subscribes to future changes of rules.
    pub async fn watch(&self) -> Result<RuleChangeStream, CommandFailure> {
        let mut request = self.request(proto::WatchRulesRequest::default());
        request.metadata_mut().remove("grpc-timeout");
        let mut client = self.rules();
        let stream = self.ask("failed to watch rules", client.watch_rules(request)).await?;
        Ok(RuleChangeStream { client: self.clone(), stream })
    }

    /// The remembered versions of a rule, newest first.
    pub async fn history(&self, id: &str) -> Result<Vec<FetchedRule>, CommandFailure> {
        all_pages(async |page_token| {
            let request = proto::GetRuleHistoryRequest {
                id: id.to_string(),
                page_size: HISTORY_PAGE,
                page_token,
            };
            let what = format!("failed to fetch the history of rule {id}");
            let (entries, next) = self.rule_entries(&what, &HISTORY, request).await?;
            let version = |PageEntry { message, has_later_fields }| {
                Some(FetchedRule { has_later_fields, ..historic(message)? })
            };
            Ok((entries.into_iter().filter_map(version).collect(), next))
        })
        .await
    }

    /// Lists the rules that have changed since `revision`, with their contents at that revision.
    /// With `next_only`, lists only the rules that the following revision changed.
    pub async fn changed_since(
        &self,
        revision: u64,
        prefix: &str,
        next_only: bool,
    ) -> Result<Vec<RuleChangedSince>, CommandFailure> {
        all_pages(async |page_token| {
            let prefix = prefix.to_string();
            let request =
                proto::ListRulesChangedSinceRequest { revision, prefix, next_only, page_token };
            let what = "failed to list earlier rule versions";
            let (entries, next) = self.rule_entries(what, &CHANGED_SINCE, request).await?;
            Ok((entries.into_iter().map(RuleChangedSince::from).collect(), next))
        })
        .await
    }

    /// The commits since a time, or of the last hour, newest first.
    pub async fn changes(
        &self,
        since_ms: Option<u64>,
    ) -> Result<Vec<ListedCommit>, CommandFailure> {
        all_pages(async |page_token| {
            let mut client = self.rules();
            let request = self.request(proto::ListRecentChangesRequest { since_ms, page_token });
            let page = client.list_recent_changes(request);
            let page = self.ask("failed to list changes", page).await?;

            let changes = page.changes.into_iter().map(ListedCommit::from).collect();
            Ok((changes, page.next_page_token.unwrap_or_default()))
        })
        .await
    }
}

fn prefix_request(prefix: &str) -> proto::ListRulesRequest {
    proto::ListRulesRequest { prefix: prefix.to_owned(), ..Default::default() }
}

impl From<PageEntry<proto::StoredRule>> for FetchedRule {
    fn from(entry: PageEntry<proto::StoredRule>) -> FetchedRule {
        FetchedRule { has_later_fields: entry.has_later_fields, ..stored(entry.message) }
    }
}

impl From<PageEntry<proto::EarlierRule>> for RuleChangedSince {
    fn from(entry: PageEntry<proto::EarlierRule>) -> RuleChangedSince {
        let PageEntry { message: one, has_later_fields } = entry;
        RuleChangedSince {
            id: one.id,
            version: one.version,
            revision: one.revision,
            then: one.earlier.map(|earlier| FetchedRule { has_later_fields, ..stored(earlier) }),
            is_forgotten: one.is_forgotten,
        }
    }
}

impl From<proto::RecentChange> for ListedCommit {
    fn from(one: proto::RecentChange) -> ListedCommit {
        let at = position(one.position.as_ref());
        let rules = one.rules.into_iter();
        let change = |rule: proto::ChangedRule| VersionChange {
            id: rule.id,
            from: rule.previous_version,
            to: rule.version,
        };

        ListedCommit {
            epoch: at.map(|at| at.epoch.0),
            revision: at.map(|at| at.revision.0),
            changed_ms: one.changed_ms,
            author: one.author,
            message: one.message,
            rules: rules.map(change).collect(),
            rules_total: one.rules_total,
        }
    }
}

/// Why a write failed.
pub(super) struct FailedWrite {
    pub(super) status: tonic::Status,
    /// Whether the write may have been applied, or may still be.
    may_be_made: bool,
}

impl FailedWrite {
    fn first(status: tonic::Status) -> FailedWrite {
        use tonic::Code::{Cancelled, DeadlineExceeded, Unknown};
        let may_be_made = match std::error::Error::source(&status) {
            // The connection broke, or was never established.
            Some(_) => !was_not_sent(&status),
            None => matches!(status.code(), Cancelled | DeadlineExceeded | Unknown),
        };
        FailedWrite { status, may_be_made }
    }

    /// Combines this failure with the `status` of a failed retry at another orchestrator.
    fn repeated(&self, status: tonic::Status) -> FailedWrite {
        use tonic::Code::{Aborted, InvalidArgument, NotFound, OutOfRange};
        // If the retry was refused for its content, the first attempt cannot succeed either,
        // because both are judged against the newest rules.
        let is_judged = matches!(status.code(), Aborted | InvalidArgument | NotFound | OutOfRange);
        let again = FailedWrite::first(status);
        let may_be_made = again.may_be_made || self.may_be_made && !is_judged;
        FailedWrite { may_be_made, ..again }
    }
}

/// Whether `status` leaves the outcome of the request unknown.
pub(super) fn is_lost(status: &tonic::Status) -> bool {
    use tonic::Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(status.code(), Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown)
}

/// A stream of rule changes, as they are committed.
pub struct RuleChangeStream {
    client: OrchestratorClient,
    stream: Streaming<proto::WatchRulesResponse>,
}

impl RuleChangeStream {
    /// The rules of the next commit; `None` when the orchestrator ended the watch.
    pub async fn next(&mut self) -> Result<Option<Vec<FetchedRule>>, CommandFailure> {
        let message = self.stream.message().await;
        let message = message
            .map_err(|status| self.client.failed("rule watch stream interrupted", &status))?;
        Ok(message.map(|message| message.rules.into_iter().map(stored).collect()))
    }
}

impl From<proto::ApplyRulesResponse> for AppliedCommit {
    fn from(answer: proto::ApplyRulesResponse) -> AppliedCommit {
        let rules = answer.results.into_iter().map(AppliedRule::from).collect();
        AppliedCommit { position: position(answer.position.as_ref()), rules }
    }
}

/// Builds the request for `writes`, with a new random write id.
pub(super) fn write_messages(
    writes: &[ClientWrite],
    dry_run: bool,
) -> Result<proto::ApplyRulesRequest, CommandFailure> {
    let write_id = format!("{:032x}", rand::random::<u128>());
    let mut messages = Vec::new();
    for write in writes {
        let kind = match &write.data {
            Some(data) => rule_write::Kind::Put(
                rule_to_proto(&write.id, data)
                    .map_err(|problems| CommandFailure::configuration(problems.to_string()))?,
            ),
            None => rule_write::Kind::Delete(write.id.to_string()),
        };

        let previous = write.renamed_from.as_ref().map(ToString::to_string);
        messages.push(proto::RuleWrite {
            kind: Some(kind),
            expected_version: write.expected,
            version: write.version,
            renamed_from: previous.unwrap_or_default(),
        });
    }

    Ok(proto::ApplyRulesRequest { writes: messages, write_id, dry_run })
}

impl From<proto::RuleResult> for AppliedRule {
    fn from(one: proto::RuleResult) -> AppliedRule {
        AppliedRule {
            id: one.id,
            version: one.version,
            previous_version: one.previous_version,
            outcome: Word::parse(&one.outcome),
            ended_rollout: one.ended_rollout,
            warnings: one.warnings,
        }
    }
}

pub(super) fn historic(one: proto::HistoricRule) -> Option<FetchedRule> {
    let proto::HistoricRule { kind, node, author, message, .. } = one;
    let kind = Word::parse(&kind);
    one.rule.map(|rule| FetchedRule { kind, node, author, message, ..stored(rule) })
}

fn stored(rule: proto::StoredRule) -> FetchedRule {
    let (id, data) = match rule.rule {
        Some(inner) => {
            let id = inner.id.clone();
            let data = accepted_rule_from_proto(inner).ok().map(|parsed| parsed.data);
            (id, data)
        }
        None => (String::new(), None),
    };

    FetchedRule {
        id,
        data: if rule.retired { None } else { data },
        version: rule.version,
        revision: rule.revision,
        created_ms: rule.created_ms,
        changed_ms: rule.changed_ms,
        retired: rule.retired,
        kind: Word::default(),
        node: String::new(),
        author: String::new(),
        message: String::new(),
        rollout: rule.rollout.and_then(|rollout| Rollout::from_wire(&rollout, "rollout").ok()),
        has_later_fields: false,
    }
}

const NOT_LISTED: &str = "failed to list rules";
/// The page size for the history of a rule. It is the largest that the orchestrator allows.
const HISTORY_PAGE: u32 = 1_000;
/// The message size limit, which is large enough for a whole configuration.
pub(super) const MESSAGE_BYTES: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use std::io::Error;

    use tonic::{ConnectError, Status};

    use super::*;

    #[test]
    fn lost_write_stays_uncertain_until_retry_is_rejected() {
        let broken = || FailedWrite::first(Status::from_error(Box::new(Error::other("reset"))));
        assert!(broken().may_be_made);
        let refused = ConnectError(Box::new(Error::other("refused")));
        assert!(!FailedWrite::first(Status::from_error(Box::new(refused))).may_be_made);
        let unavailable = || Status::unavailable("the store does not answer");
        assert!(!FailedWrite::first(unavailable()).may_be_made);
        assert!(broken().repeated(unavailable()).may_be_made);
        assert!(!broken().repeated(Status::aborted("another version")).may_be_made);
    }
}
