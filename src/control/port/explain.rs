//! The interface through which an orchestrator calls the node's `explain`, without depending on the
//! node's code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_matching::pools::Pools;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::explanation::ExplanationDocument;

/// A function that explains how the rules in a ledger would handle a request. `query` describes the
/// request, as for `GET /v1/explain`. An error says what is wrong with the query.
pub type Explain = fn(query: &str, &Ledger, &Pools) -> Result<ExplainedRequest, String>;

/// An explanation, and the rules behind it.
pub struct ExplainedRequest {
    /// The part of the response that nodes and orchestrators have in common.
    pub document: ExplanationDocument,
    /// The rule whose targets get the request, or that answers it.
    pub rule: Option<RuleId>,
    /// The matched rule, its sites, and the rules that protect the request.
    pub involved: BTreeSet<RuleId>,
    /// The activated rules of the request's host, with the targets of their pools.
    pub active: ActiveRules,
}

/// Rules by id, in the form in which a node uses them for requests.
pub type ActiveRules = BTreeMap<RuleId, Arc<Rule>>;
