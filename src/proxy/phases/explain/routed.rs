//! The request to explain, with its rule and its sites. It is the counterpart of `Exchange` in an
//! explanation.

use std::sync::Arc;

use http::request;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::evidence;
use tradewind_matching::protection::evidence::MatchEvidence;
use tradewind_model::rule::Filter;
use tradewind_platform::tls::store::Certificates;
use tradewind_rules::documents::explanation::StepResult;
use tradewind_rules::filters;
use tradewind_rules::filters::{
    ActiveFilters, FilterInput, FilterSource, SourcedStep, condition_text,
};
use tradewind_telemetry::clock::Clock;

use super::explanation::{ExplainedStep, Trace};
use super::request::DescribedHeaders;
use crate::cache::store::CacheStore;
use crate::exchange::url::RequestUrl;
use crate::phases::rate_limit::limiter::RateLimiter;
use crate::phases::url_template::Filler;
use crate::routes::active::ActiveRoute;
use crate::routes::sites::Routes;
use crate::upstream::parents::Parents;

/// The run-time state of a node that an explanation can use. Without it, an explanation follows
/// from the rules alone.
#[derive(Clone, Copy)]
pub struct ExplainingNode<'n> {
    pub limiter: &'n RateLimiter,
    pub cache: &'n CacheStore,
    pub parents: &'n Parents,
    pub region: &'n str,
    pub is_provisional: bool,
    pub clock: Clock,
    /// The port of `--redirect-https`.
    pub https_port: Option<u16>,
    /// The certificates that the node presents to clients, if it serves HTTPS.
    pub certificates: Option<&'n Certificates>,
}

/// A request for which a rule or a site was found.
pub(super) struct RoutedRequest<'r> {
    pub(super) routes: &'r Routes,
    pub(super) node: Option<ExplainingNode<'r>>,
    pub(super) parts: &'r request::Parts,
    pub(super) url: &'r RequestUrl<'r>,
    pub(super) asked: &'r MatchInput<'r>,
    /// The rule combined with its sites, and with the protecting filters of other rules and sites
    /// that cover the request.
    pub(super) route: &'r Arc<ActiveRoute>,
    /// The rule, its sites and the further protecting routes, indexed by `FilterSource::level`.
    pub(super) levels: Vec<&'r Arc<ActiveRoute>>,
    pub(super) prefix: Option<usize>,
    pub(super) input: FilterInput,
}

impl<'r> RoutedRequest<'r> {
    pub(super) fn filters(&self) -> &'r ActiveFilters {
        &self.route.payload.policy.filters
    }

    /// The request after it was delegated to `internal`.
    pub(super) fn delegated(&self, internal: &'r Arc<ActiveRoute>) -> RoutedRequest<'r> {
        let levels = self.levels.iter().copied().chain([internal]).collect();
        RoutedRequest { route: internal, levels, input: self.input.clone(), ..*self }
    }

    /// The settings of a filter, as written in its rule or site.
    pub(super) fn filter(&self, source: FilterSource) -> &'r Filter {
        &self.levels[source.level].rule.filters[source.index]
    }

    /// The headers for templates before authentication.
    pub(super) fn received_headers(&self) -> DescribedHeaders<'r> {
        DescribedHeaders::new(&self.parts.headers, self.filters(), std::iter::empty())
    }

    /// The headers for templates after authentication has succeeded.
    pub(super) fn authenticated_headers(&self) -> DescribedHeaders<'r> {
        let filters = self.filters();
        DescribedHeaders::new(&self.parts.headers, filters, filters.auth.applying(&self.input))
    }

    pub(super) fn filler<'f>(&'f self, headers: &'f DescribedHeaders<'_>) -> Filler<'f> {
        Filler { url: self.url, asked: self.asked, input: &self.input, headers }
    }

    /// The step of a filter, with the filter's description as its text.
    pub(super) fn described(&self, source: FilterSource) -> ExplainedStep {
        let (phase, text) = filters::describe(self.filter(source));
        ExplainedStep::new(phase, Some(self.levels[source.level]), text)
    }

    /// Builds the step of a filter with this text. Appends a remark if the filter applies only
    /// because a target might interpret the path differently.
    pub(super) fn step(&self, source: FilterSource, text: impl Into<String>) -> ExplainedStep {
        let mut text = text.into();
        let (filter, when) = self.filter(source).parts();
        if filter.protects()
            && let MatchEvidence::Met { reading: Some(path), .. } =
                evidence::possibly(when, self.asked)
        {
            text.push_str(&format!(" (`when` matches if the path is interpreted as `{path}`)"));
        }

        ExplainedStep { text, ..self.described(source) }
    }

    /// Whether a filter applies to the request. If not, adds a skipped step to the trace.
    pub(super) fn applies<T: ?Sized>(&self, step: &SourcedStep<'_, T>, trace: &mut Trace) -> bool {
        if !step.applies {
            let when = condition_text::any_of(self.filter(step.source).parts().1);
            let text = format!("applies only to {when}");
            let skipped = ExplainedStep { text, ..self.described(step.source) };
            trace.steps.push(skipped.with_result(StepResult::Skipped));
        }

        step.applies
    }
}
