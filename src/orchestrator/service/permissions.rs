//! Checks that a call reads and changes only the rule prefixes and hosts that its caller is limited
//! to.
//!
//! `authorize` has already checked the caller's role. A call without a caller comes from this
//! process, and is trusted.

use tonic::{Request, Status};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::host_permissions::RuleChange;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::rule::HostPattern;
use tradewind_proto::v1 as proto;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::secrets::hide;
use tradewind_rules::documents::version::RuleVersion;

use crate::host_claim::{HostClaim, refuse_certificates};
use crate::records::LedgerRecords;
use crate::rules_by_host::RulesByHost;

/// The permissions of a call's caller.
pub(crate) struct CallerPermissions(Caller);

impl CallerPermissions {
    pub(crate) fn new(caller: Option<Caller>) -> CallerPermissions {
        CallerPermissions(caller.unwrap_or(Caller::Trusted))
    }

    pub(super) fn of<T>(request: &Request<T>) -> CallerPermissions {
        CallerPermissions::new(request.extensions().get::<Caller>().cloned())
    }

    /// Replaces the secrets in a rule that the caller may not see.
    pub(super) fn hide(&self, rule: &mut proto::StoredRule) {
        hide(rule, |id, data| self.0.sees(id, data));
    }

    /// Refuses a caller who could not change the rule with this id. Unlike `check_write`, it reads no
    /// other rule.
    pub(super) fn check_access(&self, ledger: &Ledger, id: &RuleId) -> Result<(), Status> {
        let CallerPermissions(caller) = self;
        let data = ledger.record(id).and_then(|record| record.body.data());
        if caller.may_write(id.as_str()) && data.is_none_or(|data| caller.sees(id.as_str(), data)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!("{caller} may not write rule {id}")))
    }

    /// Refuses a write to rules or hosts that are not the caller's. The driver checks the returned claim
    /// again, because another write may take the hosts first.
    pub(crate) async fn check_write(
        &self,
        records: &ErasedArc<LedgerRecords>,
        intents: &[Intent],
    ) -> Result<Option<Box<HostClaim>>, Status> {
        let change = |intent: &Intent| (intent.id.clone(), intent.body.data().cloned());
        self.check_changes(records, intents.iter().map(change).collect()).await
    }

    /// Checks that the caller may roll a rule back, like `check_write`. If the rollback keeps the
    /// rule's current hosts, the caller needs no right to take those hosts anew. This exception
    /// does not apply if the earlier version names pools.
    pub(crate) async fn check_rollback(
        &self,
        records: &ErasedArc<LedgerRecords>,
        id: &RuleId,
        earlier: &Body,
    ) -> Result<Option<Box<HostClaim>>, Status> {
        let hosts = |body: &Body| {
            let named = NamedHosts::of_newest(body.data()?);
            // These two settings require no permission, so they are left out of the comparison.
            Some(NamedHosts { is_sticky: false, terminates_tls: false, ..named })
        };

        let current = records.view().ledger.record(id).and_then(|record| hosts(&record.body));
        let has_pools =
            earlier.data().is_some_and(|data| !RuleVersion::newest(data).named_pools().is_empty());
        let data =
            if current == hosts(earlier) && !has_pools { None } else { earlier.data().cloned() };

        self.check_changes(records, vec![(id.clone(), data)]).await
    }

    /// Checks a write like `check_write`, given as pairs of a rule id and its new data.
    pub(super) async fn check_changes(
        &self,
        records: &ErasedArc<LedgerRecords>,
        changes: Vec<RuleChange>,
    ) -> Result<Option<Box<HostClaim>>, Status> {
        let CallerPermissions(caller) = self;
        if let Some((id, _)) = changes.iter().find(|(id, _)| !caller.may_write(id.as_str())) {
            return Err(Status::permission_denied(format!("{caller} may not write rule {id}")));
        }
        let Some(identity) = caller.limited_to_hosts().cloned() else { return Ok(None) };

        let claim = Box::new(HostClaim { identity, changes });
        check_hosts(records, move |rules| match claim.refusal(rules) {
            Some(why) => Err(why),
            None if claim.identity.has_all_hosts() => Ok(None),
            None => Ok(Some(claim)),
        })
        .await
    }

    /// Refuses to change certificates for hosts that the caller may not write rules for.
    pub(super) async fn check_certificates(
        &self,
        records: &ErasedArc<LedgerRecords>,
        names: Vec<HostPattern>,
    ) -> Result<(), Status> {
        let Some(identity) = self.0.limited_to_hosts().cloned() else { return Ok(()) };
        check_hosts(records, move |rules| {
            refuse_certificates(&identity, &names, rules).map_or(Ok(()), Err)
        })
        .await
    }
}

/// Runs a check against the published rules. It uses a blocking thread, because a large write takes
/// long to check.
async fn check_hosts<T: Send + 'static>(
    records: &LedgerRecords,
    check: impl FnOnce(&RulesByHost) -> Result<T, String> + Send + 'static,
) -> Result<T, Status> {
    let view = records.view();
    match tokio::task::spawn_blocking(move || check(&view.hosts)).await {
        Ok(checked) => checked.map_err(Status::permission_denied),
        Err(_) => Err(Status::internal("failed to check host permissions for the rules")),
    }
}
