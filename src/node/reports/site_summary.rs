//! Summarises a node's sites, for the fleet document that it builds without an orchestrator.

use std::sync::{Arc, Mutex, Weak};

use tradewind_control::messages::fleet::protection::SiteSummary;
use tradewind_model::lock::Locked;
use tradewind_model::rule::Action;
use tradewind_model::rule::ports::RulePorts;
use tradewind_proxy::routes::sites::Routes;
use tradewind_replication::protection::scope::Scope;

/// Caches the site summary of the most recently used route table.
#[derive(Default)]
pub(super) struct LastSiteSummary(Mutex<(Weak<Routes>, Arc<SiteSummary>)>);

impl LastSiteSummary {
    /// Returns the summary of `routes`. It is recomputed only if the route table has changed.
    pub(super) fn of(&self, routes: &Arc<Routes>) -> Arc<SiteSummary> {
        let (summarized, summary) = &mut *self.0.locked();
        if summarized.as_ptr() != Arc::as_ptr(routes) {
            let sites = routes.routes().filter(|route| route.is_site());
            let rules = routes.routes().filter(|route| !route.is_site() && !route.is_maintenance());
            let rules = rules
                .filter(|route| !matches!(route.rule.action, Action::Ready(_) | Action::Drain(_)));
            *summary = Arc::new(SiteSummary::new(
                sites.map(|site| (site.created, &site.id, &*site.rule)),
                rules.map(|route| (Scope::of_rule(&route.rule), RulePorts::of(&route.rule))),
            ));
            *summarized = Arc::downgrade(routes);
        }
        summary.clone()
    }
}
