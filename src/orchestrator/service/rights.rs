//! Compares what a call reads or changes with the prefixes and hosts of its caller.
//!
//! `authorize` has checked the role before. A call without a caller comes from this process.

use std::sync::Arc;

use bytes::Bytes;
use tonic::{Request, Status};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::host_rights::{RuleChange, refuse_changes, refuse_hosts};
use tradewind_engine::commits::write::Intent;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::rule::HostPattern;
use tradewind_platform::identity::name::Identity;
use tradewind_proto::v1 as proto;
use tradewind_rules::wire::named_hosts::NamedHosts;
use tradewind_rules::wire::pools::named_pools;
use tradewind_rules::wire::protection::newest;
use tradewind_rules::wire::secrets::hide;

use crate::records::Records;

/// The caller of one call.
pub(crate) struct Rights(Caller);

impl Rights {
    pub(crate) fn new(caller: Option<Caller>) -> Rights {
        Rights(caller.unwrap_or(Caller::Trusted))
    }

    pub(super) fn of<T>(request: &Request<T>) -> Rights {
        Rights::new(request.extensions().get::<Caller>().cloned())
    }

    /// Replaces the password hashes in a rule that the caller may not see.
    pub(super) fn hide(&self, rule: &mut proto::StoredRule) {
        hide(rule, |id, data| self.0.sees(id, data));
    }

    /// Refuses a caller who could not change the rule with this id. Unlike `check_write`, it reads no
    /// other rule.
    pub(super) fn check_access(&self, ledger: &Ledger, id: &RuleId) -> Result<(), Status> {
        let Rights(caller) = self;
        let data = ledger.record(id).and_then(|record| record.body.data());
        if caller.may_write(id.as_str()) && data.is_none_or(|data| caller.sees(id.as_str(), data)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!("{caller} may not write rule {id}")))
    }

    /// Refuses a write to rules or hosts that are not the caller's.
    pub(crate) async fn check_write(
        &self,
        records: &Arc<Records>,
        intents: &[Intent],
    ) -> Result<(), Status> {
        let change = |intent: &Intent| (intent.id.clone(), intent.body.data().cloned());
        self.check_changes(records, intents.iter().map(change).collect()).await
    }

    /// The same for a return to an earlier version of a rule. It takes no host if the rule has the same
    /// hosts now, even if the caller could not have written them. Pools are always checked.
    pub(crate) async fn check_rollback(
        &self,
        records: &Arc<Records>,
        id: &RuleId,
        earlier: &Body,
    ) -> Result<(), Status> {
        let hosts = |body: &Body| body.data().and_then(|data| NamedHosts::of_versions(data).pop());
        let current = records.view().ledger.record(id).and_then(|record| hosts(&record.body));
        let has_pools = earlier.data().is_some_and(|data| !named_pools(&newest(data)).is_empty());
        let data =
            if current == hosts(earlier) && !has_pools { None } else { earlier.data().cloned() };
        self.check_changes(records, vec![(id.clone(), data)]).await
    }

    /// The same for changes that are no intents.
    pub(super) async fn check_changes(
        &self,
        records: &Arc<Records>,
        changes: Vec<RuleChange>,
    ) -> Result<(), Status> {
        let Rights(caller) = self;
        if let Some((id, _)) = changes.iter().find(|(id, _)| !caller.may_write(id.as_str())) {
            return Err(Status::permission_denied(format!("{caller} may not write rule {id}")));
        }
        self.check_hosts(records, move |identity, ledger| {
            refuse_changes(identity, &changes, live_rules(ledger))
        })
        .await
    }

    /// Refuses to change certificates for hosts that the caller may not write rules for.
    pub(super) async fn check_certificates(
        &self,
        records: &Arc<Records>,
        names: Vec<HostPattern>,
    ) -> Result<(), Status> {
        self.check_hosts(records, move |identity, ledger| {
            refuse_hosts(identity, &names, "manage certificates", live_rules(ledger))
        })
        .await
    }

    /// Asks `refuse` if the caller is limited to hosts, on a thread on which it may read all rules.
    async fn check_hosts(
        &self,
        records: &Arc<Records>,
        refuse: impl FnOnce(&Identity, &Ledger) -> Option<String> + Send + 'static,
    ) -> Result<(), Status> {
        let Some(identity) = self.0.limited_to_hosts().cloned() else { return Ok(()) };
        let ledger = records.view().ledger.clone();
        match tokio::task::spawn_blocking(move || refuse(&identity, &ledger)).await {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(Status::permission_denied(why)),
            Err(_) => Err(Status::internal("the hosts of the rules cannot be compared")),
        }
    }
}

fn live_rules(ledger: &Ledger) -> impl Iterator<Item = (RuleId, Bytes)> {
    let rules = ledger.records().filter(|record| record.is_live_rule());
    rules.filter_map(|record| Some((record.id.clone(), record.body.data()?.clone())))
}
