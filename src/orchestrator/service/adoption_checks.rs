//! Checks whether the orchestrator may adopt overrides, which are rule versions that were written
//! at a node.

use tonic::{Code, Status};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::name::Identity;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::writer::may_write;
use tradewind_model::protocol::follow::{Settled, SettledOutcome};
use tradewind_model::protocol::group::GroupName;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_model::record_kind::RecordKind;
use tradewind_rules::documents::document::rule_to_proto;

use super::permissions::CallerPermissions;
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// Whether an override is a deletion, or decodes as a rule of this or a later release. Other bytes
/// must stay out of the ledger, because they could not be displayed or edited.
pub(super) fn has_valid_body(offered: &Override) -> bool {
    offered.body.data().is_none_or(|data| rule_to_proto(&offered.id, data).is_ok())
}

/// Whether the certificate of the node `author` allows it to write this rule. A node without a
/// certificate may write any rule. The author need not be connected, because another node may hand
/// in its overrides.
pub(super) fn is_allowed_at(shared: &OrchestratorContext, author: &NodeId, id: &RuleId) -> bool {
    let is_allowed = match shared.fleet.followers().get(author) {
        Some(author) => may_write(&author.hello.writes, id.as_str()),
        // Refuse an unknown author whose name looks like that of a group member. Such a node can
        // have itself forgotten, and must not escape its limits that way.
        None => shared.cluster.authority.is_none() || GroupName::suggested_by(author).is_none(),
    };
    is_allowed && id.kind() == RecordKind::Rule
}

/// Checks that the token holder who wrote an override may write rules for its hosts. Returns the
/// reason for a refusal, or `None` if the write is allowed.
pub(super) async fn refused_hosts(
    records: &ErasedArc<LedgerRecords>,
    offered: &Override,
) -> Result<Option<String>, Status> {
    let Some(writer) = &offered.writer else { return Ok(None) };
    let identity = Identity::from(&writer.certificate);

    // Accept a drain from an unlimited writer. Drains require an operator, but a writer's
    // certificate has no role. The node that signed the override has already checked it.
    if is_drain_rule_id(offered.id.as_str()) && !identity.is_limited() {
        return Ok(None);
    }

    let permissions = CallerPermissions::new(Some(Caller::Known(identity)));
    let change = (offered.id.clone(), offered.body.data().cloned());
    match permissions.check_changes(records, vec![change]).await {
        Ok(_) => Ok(None),
        Err(status) if status.code() == Code::PermissionDenied => {
            Ok(Some(status.message().to_owned()))
        }
        Err(status) => Err(status),
    }
}

pub(super) fn refuse_invalid_body(offered: &Override) -> Settled {
    let why = "the override does not contain a valid rule".to_owned();
    Settled { mark: offered.mark(), outcome: SettledOutcome::Refused, why }
}

#[cfg(test)]
mod tests {
    use tradewind_model::protocol::follow::Hello;
    use tradewind_model::samples::hello;

    use super::*;
    use crate::{Orchestrator, OrchestratorOptions};

    /// Nodes refuse such writes themselves, but a stolen node may not.
    #[tokio::test(flavor = "multi_thread")]
    async fn adopts_only_rules_within_allowed_prefixes_of_node() {
        let home = tempfile::tempdir().unwrap();
        let options = OrchestratorOptions::local(home.path());
        let orchestrator = Orchestrator::start(options).await.unwrap();
        let shared = orchestrator.shared();
        let limited = Hello { writes: vec!["shop-".to_owned()], ..hello("fra1") };
        let node = limited.node.clone();
        shared.fleet.followers().hello(limited, shared.clock.now());
        let is_allowed = |id| is_allowed_at(shared, &node, &RuleId::parse(id).unwrap());

        assert!(is_allowed("shop-a"));
        assert!(!is_allowed("blog"));
        assert!(!is_allowed("tradewind.drain.sin"));
        orchestrator.shutdown().await;
    }
}
