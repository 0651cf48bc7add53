//! The filters of an active rule, grouped by the stage of a request at which they run.
//!
//! The conditions in `when` are checked once, when the rule is chosen, so a filter applies to a
//! request at all stages or at none. A rule without conditional filters pays only for checking an
//! empty list.

use std::fmt::Debug;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use tradewind_matching::captures::{Captured, FilterGroups};
use tradewind_matching::condition::Conditions;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::preflight::Preflight;
use tradewind_matching::protection::conditions::{ProtectingConditions, RegexMode, Sense};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_model::rule::{Alternative, Filter, Redirect, Rewrite};

use super::active_limit::{self, ActiveLimit};
use super::auth::AuthMethod;
use super::coding::CompressResponse;
use super::delegation::Delegation;
use super::error_response::ReplaceError;
use super::filter_input::FilterInput;
use super::header_spelling::is_read_as;
use super::mirror::Mirror;
use super::received_request::ReceivedRequest;
use super::request_key::TenantKey;
use super::source::FilterSource;
use super::vary::{headers_in, vary_by};

/// The compiled filters of an active rule, grouped by stage.
#[derive(Clone, Debug, Default)]
pub struct ActiveFilters {
    /// The `when` of each conditional filter. `FilterStep::when` is an index into this list.
    pub(super) conditions: Vec<Arc<When>>,
    /// Filters that may respond before a target is chosen.
    pub answer: FilterStage<dyn AnswerRequest>,
    pub limits: FilterStage<ActiveLimit>,
    pub auth: FilterStage<AuthMethod>,
    /// The headers that the authentication of other rules sets on the request's host.
    pub headers_of_host: Vec<HeaderName>,
    /// The `tenant` filters, of which the first is used.
    pub tenant: FilterStage<TenantKey>,
    /// The `dispatch` or `replay` filter.
    pub delegation: Option<Arc<Delegation>>,
    /// Rewrites of the URL and `Host`. The first that applies runs when the rule is chosen.
    pub rewrite: FilterStage<Rewrite>,
    /// The share of requests that each `abort` filter fails. The first that applies is used.
    pub abort: FilterStage<f64>,
    pub mirrors: FilterStage<Mirror>,
    /// Header edits for the request to the target, which run once its head is complete.
    pub request: FilterStage<dyn EditHead>,
    /// The `cache` filters. The first that applies is used.
    pub cache: FilterStage<CacheFilter>,
    /// Header edits for responses that come from a target or from the rule itself.
    pub response: FilterStage<dyn EditHead>,
    /// Header edits for the proxy's own error responses. Only sites contribute these edits.
    pub own_errors: FilterStage<dyn EditHead>,
    /// The `cors` filters. The first that applies edits every response, including the proxy's own
    /// errors.
    pub cors: FilterStage<dyn CrossOrigin>,
    /// Whether the `when` of a `cors` filter reads `Origin`, so that all responses vary by it.
    pub cors_depends_on_origin: bool,
    /// The error page filters. The first that applies and has a page for the error is used.
    pub errors: FilterStage<dyn ReplaceError>,
    /// The `compression` filters. The first that applies is used.
    pub compression: FilterStage<dyn CompressResponse>,
    /// Whether requests are written to the access log. The first filter that applies decides.
    pub access_log: FilterStage<bool>,
}

/// The conditions of one filter.
#[derive(Debug)]
pub(super) enum When {
    Plain(Conditions),
    /// Conditions that fail closed. Targets may decode or normalise a path differently, so these
    /// are checked against every possible reading.
    Protecting(ProtectingConditions),
    /// Conditions with capture groups that the filter's templates use.
    Capturing(Box<When>, FilterGroups),
}

/// The filters that run at one stage of a request, in order.
#[derive(Debug)]
pub struct FilterStage<T: ?Sized>(pub(super) Vec<FilterStep<T>>);

#[derive(Debug)]
pub(super) struct FilterStep<T: ?Sized> {
    /// An index into `ActiveFilters::conditions`, or `None` if the step always applies.
    pub(super) when: Option<usize>,
    /// The index of the filter's kind in `KINDS`.
    pub(super) order: usize,
    pub(super) source: FilterSource,
    pub(super) does: Arc<T>,
}

/// A filter that edits the headers of a request or a response.
pub trait EditHead: Debug + Send + Sync {
    /// Edits the headers in `head`. `request` is the request as the client sent it.
    fn edit(&self, head: &mut HeaderMap, request: &ReceivedRequest<'_>);

    /// Returns a group of targets, and edits that apply only to requests for that group. These
    /// edits run after all others.
    fn for_group(&self) -> Option<(&str, &dyn EditHead)> {
        None
    }

    /// The names of the headers that the filter edits.
    fn names(&self) -> Vec<HeaderName> {
        Vec::new()
    }

    /// Visits the headers that belong in the cache key. These are the values that the filter writes
    /// for this request, without the client's address.
    ///
    /// If the filter has a `when` (`is_conditional`), every edit is visited. The key must then tell
    /// this request from those that do not get the edits.
    fn keyed_fields(
        &self,
        _request: &ReceivedRequest<'_>,
        _is_conditional: bool,
        _visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
    }

    /// Returns a copy of the filter that leaves these headers alone, or `None` if it edits none of
    /// them.
    fn without(&self, _names: &[HeaderName]) -> Option<Arc<dyn EditHead>> {
        None
    }
}

/// A filter that may respond to a request before a target receives it.
pub trait AnswerRequest: Debug + Send + Sync {
    /// Returns a response, or `None` to let the request pass.
    fn answer(&self, request: &MatchInput<'_>) -> Option<FilterAnswer<'_>>;

    /// Whether the filter may respond to this method. If not, `answer` need not be called.
    fn may_answer(&self, _method: &Method) -> bool {
        true
    }

    /// Whether the filter refuses requests. Agrees with `FilterSettings::protects`.
    fn protects(&self) -> bool {
        false
    }
}

/// Adds request headers to the `Vary` of a response.
#[derive(Debug)]
struct VaryBy(Vec<HeaderName>);

/// A CORS policy, which decides which other origins may use responses.
pub trait CrossOrigin: Debug + Send + Sync {
    /// Whether a browser would send the actual request after the response to this preflight.
    fn allows(&self, preflight: &Preflight<'_>) -> bool;

    /// Sets the CORS headers of the response to a request with these headers.
    fn edit(&self, head: &mut HeaderMap, request: &HeaderMap);
}

#[derive(Debug)]
pub enum FilterAnswer<'f> {
    /// Responds with this error status.
    Refuse(StatusCode),
    /// Closes the connection without a response.
    Close,
    /// Redirects the client, unless the new URL equals the requested URL.
    Redirect(&'f Redirect),
    /// Responds with this head and no body.
    Head(Response<()>),
}

/// The function that adds filters of one kind to their stages. It ignores other kinds.
pub(super) type Activate = fn(&Filter, &mut Activation<'_>);

/// The context in which one filter adds its steps to the stages of `ActiveFilters`.
pub(super) struct Activation<'a> {
    filters: &'a mut ActiveFilters,
    pub(super) rule: &'a RuleId,
    /// The filter's `when`, which is empty if the filter always applies.
    conditions: &'a [Alternative],
    /// The index of the compiled `when` in `ActiveFilters::conditions`.
    when: Option<usize>,
    order: usize,
    source: FilterSource,
}

impl ActiveFilters {
    /// Compiles the filters of a rule. `kinds` yields the activation function of each kind, in the
    /// order in which requests pass the kinds.
    pub(super) fn of(
        rule: &RuleId,
        filters: &[Filter],
        kinds: impl Iterator<Item = Activate>,
    ) -> ActiveFilters {
        let mut active = ActiveFilters::default();

        let mut numbered = Vec::with_capacity(filters.len());
        for filter in filters {
            let (filter, when) = filter.parts();
            let mut number = None;
            if !when.is_empty() {
                number = Some(active.conditions.len());
                active.conditions.push(Arc::new(When::of(filter, when)));
            }
            numbered.push((filter, when, number));
        }

        for (order, activate) in kinds.enumerate() {
            for (index, &(filter, conditions, when)) in numbered.iter().enumerate() {
                let source = FilterSource { level: 0, index };
                let mut activation =
                    Activation { filters: &mut active, rule, conditions, when, order, source };
                activate(filter, &mut activation);
            }
        }

        active
    }

    /// Evaluates the `when` of each filter for a request, and collects the captured groups.
    pub fn input(&self, request: &MatchInput<'_>, captured: Option<Captured>) -> FilterInput {
        let mut input = FilterInput::of_captured(captured);
        if self.conditions.is_empty() {
            return input;
        }

        let hold = self.conditions.iter().map(|conditions| {
            let holds = conditions.hold(request);
            if holds && let When::Capturing(_, groups) = &**conditions {
                groups.capture(request, input.captured.get_or_insert_default());
            }
            holds
        });

        input.applying = Some(hold.collect());
        input
    }

    /// The headers that the authentication of this rule, or of another on its host, can set.
    pub fn authenticated_headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.auth.all().flat_map(AuthMethod::headers).chain(&self.headers_of_host)
    }

    /// Whether this header is reserved for authentication, so that the client's own value must not
    /// be used. That is so if authentication can set it, even in another spelling such as `_` for
    /// `-`. `Authorization` is not reserved, because it carries the client's credentials.
    pub fn reserves(&self, name: &HeaderName) -> bool {
        let mut set = self.authenticated_headers();
        *name != AUTHORIZATION && set.any(|header| is_read_as(name.as_str(), header.as_str()))
    }

    /// The `cache` filter of a request: the most specific one that applies, unless that is `off`.
    pub fn cache_for(&self, input: &FilterInput) -> Option<&Arc<CacheFilter>> {
        let step = self.cache.0.iter().find(|step| input.includes(step.when))?;
        (!step.does.off).then_some(&step.does)
    }

    /// The `cors` filter that responds to this preflight, if there is one.
    pub fn cors_for(&self, preflight: &MatchInput<'_>) -> Option<&dyn CrossOrigin> {
        let applies =
            |when: Option<usize>| when.is_none_or(|it| self.conditions[it].hold(preflight));
        self.cors.0.iter().find(|step| applies(step.when)).map(|step| &*step.does)
    }
}

impl EditHead for VaryBy {
    fn edit(&self, head: &mut HeaderMap, _: &ReceivedRequest<'_>) {
        for header in &self.0 {
            vary_by(head, header);
        }
    }
}

impl When {
    fn of(filter: &Filter, when: &[Alternative]) -> When {
        let conditions = When::without_groups(filter, when);
        let Some(scope) = filter.template_parts().find_map(|part| part.scope()) else {
            return conditions;
        };

        let groups = FilterGroups::compile(when, scope).expect("it was compiled for its names");
        When::Capturing(Box::new(conditions), groups)
    }

    fn without_groups(filter: &Filter, when: &[Alternative]) -> When {
        let sense = match filter.settings::<CacheFilter>() {
            // Err on the side of not caching. The cache is on only if the condition holds however a
            // target reads the path, and off if it holds for any reading.
            Some(cache) => Some(if cache.off { Sense::Possibly } else { Sense::Certainly }),
            None => filter.protects().then_some(Sense::Possibly),
        };

        if let Some(sense) = sense {
            return When::Protecting(ProtectingConditions::new(when, sense, RegexMode::Compiled));
        }

        // `Route::compile` has already checked the size of every expression in the rule.
        When::Plain(Conditions::compile(when).expect("an expression that has a size compiles"))
    }

    fn hold(&self, request: &MatchInput<'_>) -> bool {
        match self {
            When::Plain(conditions) => conditions.are_met_by(request),
            When::Protecting(conditions) => conditions.hold(request),
            When::Capturing(conditions, _) => conditions.hold(request),
        }
    }
}

impl Activation<'_> {
    fn step<T: ?Sized>(&self, does: Arc<T>) -> FilterStep<T> {
        FilterStep { when: self.when, order: self.order, source: self.source, does }
    }

    pub(super) fn answer(&mut self, does: Arc<impl AnswerRequest + 'static>) {
        let step = self.step::<dyn AnswerRequest>(does);
        self.filters.answer.0.push(step);
    }

    /// Adds a rate limit. The closure receives the limit's index among the limits of the rule.
    pub(super) fn limit(&mut self, limit: impl FnOnce(usize) -> ActiveLimit) {
        let step = self.step(Arc::new(limit(self.filters.limits.0.len())));
        self.filters.limits.0.push(step);
    }

    pub(super) fn authenticate(&mut self, method: AuthMethod) {
        let does = Arc::new(method);
        let step = self.step(does);
        self.filters.auth.0.push(step);
    }

    pub(super) fn name_tenant(&mut self, key: TenantKey) {
        let step = self.step(Arc::new(key));
        self.filters.tenant.0.push(step);
    }

    pub(super) fn delegate(&mut self, settings: Delegation) {
        self.filters.delegation = Some(Arc::new(settings));
    }

    pub(super) fn rewrite(&mut self, does: Arc<Rewrite>) {
        let step = self.step(does);
        self.filters.rewrite.0.push(step);
    }

    pub(super) fn abort(&mut self, share: f64) {
        let step = self.step(Arc::new(share));
        self.filters.abort.0.push(step);
    }

    pub(super) fn mirror(&mut self, mirror: Mirror) {
        let step = self.step(Arc::new(mirror));
        self.filters.mirrors.0.push(step);
    }

    pub(super) fn edit_request(&mut self, does: Arc<impl EditHead + 'static>) {
        let step = self.step::<dyn EditHead>(does);
        self.filters.request.0.push(step);
    }

    /// Adds header edits for all responses except the proxy's own errors.
    pub(super) fn edit_response(&mut self, does: Arc<impl EditHead + 'static>) {
        let step = self.step::<dyn EditHead>(does);
        self.filters.response.0.push(step);
    }

    /// Adds a step that lists in `Vary` the request headers which the filter's templates read.
    pub(super) fn vary_by_templates(&mut self, filter: &Filter) {
        self.vary_by(headers_in(filter.template_parts()).collect());
    }

    /// Adds a step that lists these request headers in `Vary`.
    pub(super) fn vary_by(&mut self, headers: Vec<HeaderName>) {
        if !headers.is_empty() {
            self.edit_response(Arc::new(VaryBy(headers)));
        }
    }

    pub(super) fn cors(&mut self, does: Arc<impl CrossOrigin + 'static>) {
        self.filters.cors_depends_on_origin |= self.conditions.iter().any(reads_origin);
        let step = self.step::<dyn CrossOrigin>(does);
        self.filters.cors.0.push(step);
    }

    pub(super) fn cache(&mut self, does: Arc<CacheFilter>) {
        let step = self.step(does);
        self.filters.cache.0.push(step);
    }

    pub(super) fn compress(&mut self, does: Arc<impl CompressResponse + 'static>) {
        let step = self.step::<dyn CompressResponse>(does);
        self.filters.compression.0.push(step);
    }

    pub(super) fn access_log(&mut self, is_on: bool) {
        let step = self.step(Arc::new(is_on));
        self.filters.access_log.0.push(step);
    }

    pub(super) fn replace_error(&mut self, does: Arc<impl ReplaceError + 'static>) {
        let step = self.step::<dyn ReplaceError>(does);
        self.filters.errors.0.push(step);
    }
}

fn reads_origin(alternative: &Alternative) -> bool {
    let in_further = alternative.further.as_ref().is_some_and(|further| {
        further.headers.iter().any(|header| header.name == "origin")
            || further.not.iter().any(reads_origin)
    });
    in_further || alternative.headers.iter().any(|(name, _)| name == "origin")
}

impl<T: ?Sized> FilterStage<T> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All filters of the stage, regardless of their conditions.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|step| &*step.does)
    }

    /// The filters of the stage that apply to the request.
    pub fn applying<'s>(&'s self, input: &'s FilterInput) -> impl Iterator<Item = &'s T> {
        self.0.iter().filter(|step| input.includes(step.when)).map(|step| &*step.does)
    }
}

impl FilterStage<dyn EditHead> {
    /// Visits the edited headers that belong in the cache key of this request.
    pub fn keyed_fields(
        &self,
        request: &ReceivedRequest<'_>,
        visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
        for step in self.0.iter().filter(|step| request.input.includes(step.when)) {
            step.does.keyed_fields(request, step.when.is_some(), visit);
        }
    }
}

impl FilterStage<ActiveLimit> {
    /// Carries the clients' usage over from the limits of an `earlier` version of the rule.
    pub fn succeed(&self, earlier: &FilterStage<ActiveLimit>) {
        active_limit::succeed(self.all().collect(), earlier.all().collect());
    }
}

impl<T: ?Sized> Default for FilterStage<T> {
    fn default() -> Self {
        FilterStage(Vec::new())
    }
}

impl<T: ?Sized> Clone for FilterStage<T> {
    fn clone(&self) -> Self {
        FilterStage(
            self.0.iter().map(|step| FilterStep { does: step.does.clone(), ..*step }).collect(),
        )
    }
}
