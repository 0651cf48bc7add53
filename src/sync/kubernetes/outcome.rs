//! The result of translating a cluster and writing its rules, from which statuses and warnings are
//! computed.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::choices::gateway_verdict::GatewayObstacle;
use tradewind_import::kubernetes::{Gateways, RouteCondition, RouteState, TlsReference};
use tradewind_import::missing::Note;
use tradewind_import::translation::{Import, Imported, SourceAtPort};

use super::certificates::CheckedSecrets;
use crate::fallbacks::RuleRefusal;

pub(super) struct SyncOutcome {
    pub(super) gateways: Gateways,
    pub(super) routes: Vec<RouteState>,
    pub(super) import: Import,
    /// The indices of the rules whose endpoints have changed since the last write. `None` means
    /// that all rules have to be compared.
    pub(super) unwritten: Option<BTreeSet<usize>>,
    pub(super) tls_references: Vec<TlsReference>,
    /// The result of checking the TLS Secrets, or `None` without `--secrets`.
    pub(super) secrets: Option<CheckedSecrets>,
    /// The sources whose rules were refused.
    pub(super) refused: BTreeMap<SourceAtPort, RuleRefusal>,
    /// The Gateways whose own address does not work yet, with their condition `Programmed`.
    pub(super) unreachable: BTreeMap<String, RouteCondition>,
    /// Warnings about Gateways whose Service works, but is not in its desired state.
    pub(super) service_notes: BTreeMap<String, Note>,
}

impl SyncOutcome {
    /// The condition `Programmed` of a Gateway that has an obstacle, or whose address does not work.
    pub(super) fn address_problem(&self, gateway: &str) -> Option<RouteCondition> {
        let obstacle = self.gateways.choices.verdict(gateway).obstacle.as_ref();
        self.unreachable.get(gateway).cloned().or(obstacle.map(GatewayObstacle::condition))
    }

    /// Returns the reason if every rule for a named port was refused.
    pub(super) fn port_refusal(&self, port: &String) -> Option<String> {
        let SyncOutcome { import, refused, .. } = self;
        let is_here = |(_, own): &SourceAtPort| own.as_ref() == Some(port);
        let (_, first) = refused.iter().find(|(key, _)| is_here(key))?;

        let mut sources = import.rules.iter().map(Imported::source_at_port).filter(is_here);
        let is_unused = sources.all(|key| refused.get(&key).is_some_and(RuleRefusal::is_excluded));
        is_unused.then(|| format!("all rules for port {port} were rejected: {first}"))
    }
}
