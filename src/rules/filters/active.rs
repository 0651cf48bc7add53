//! What the filters of an active rule do, by stage, and which of them apply to a request.
//!
//! The conditions in `when` are checked once, when the rule is chosen: a filter applies to a request as
//! a whole or not at all. A rule without conditional filters costs a look at an empty list.

use std::fmt::Debug;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Alternative, Filter, Redirect, Rewrite};
use tradewind_routing::cache::settings::CacheFilter;
use tradewind_routing::matching::captures::{Captured, FilterGroups};
use tradewind_routing::matching::condition::Conditions;
use tradewind_routing::matching::matcher::MatchInput;
use tradewind_routing::matching::preflight::Preflight;
use tradewind_routing::matching::protection::conditions::{
    Expressions, ProtectingConditions, Sense,
};

use super::active_limit::{self, ActiveLimit};
use super::auth::AuthMethod;
use super::coding::CompressResponse;
use super::error_response::ReplaceError;
use super::filter_input::FilterInput;
use super::header_spelling::is_read_as;
use super::mirror::Mirror;
use super::received_request::ReceivedRequest;
use super::source::FilterSource;
use super::vary::{headers_in, vary_by};

/// What the filters of an active rule do, by stage.
#[derive(Debug, Default)]
pub struct ActiveFilters {
    /// The `when` of each conditional filter, by its number.
    pub(super) conditions: Vec<Arc<When>>,
    /// May respond before a target is looked for.
    pub answer: Stage<dyn AnswerRequest>,
    /// Limit how many requests are let in.
    pub limits: Stage<ActiveLimit>,
    /// Ask who the client is.
    pub auth: Stage<AuthMethod>,
    /// Change URL and Host when the rule is chosen: the first that applies.
    pub rewrite: Stage<Rewrite>,
    /// The share of the requests that fails: the first that applies.
    pub abort: Stage<f64>,
    /// Send copies of requests elsewhere.
    pub mirrors: Stage<Mirror>,
    /// Edit the head that a target receives, once it is complete.
    pub request: Stage<dyn EditHead>,
    /// Store responses and answer from the store: the first that applies.
    pub cache: Stage<CacheFilter>,
    /// Edit the head of a response for the client: of a target, or of the rule itself.
    pub response: Stage<dyn EditHead>,
    /// Edit the head of the proxy's own errors: filters of sites.
    pub own_errors: Stage<dyn EditHead>,
    /// Edit the head of every response, the proxy's own errors included: the first that applies.
    pub cors: Stage<dyn CrossOrigin>,
    /// Whether `Origin` decides if a `cors` filter applies, so that every response depends on it.
    pub cors_depends_on_origin: bool,
    /// Replace errors: the first that applies and has a page.
    pub errors: Stage<dyn ReplaceError>,
    /// Compress responses: the first that applies.
    pub compression: Stage<dyn CompressResponse>,
    /// Whether requests are in the access log: the first that applies decides.
    pub access_log: Stage<bool>,
}

/// The conditions of one filter.
#[derive(Debug)]
pub(super) enum When {
    Plain(Conditions),
    /// They are compared with every reading of the request, and doubt counts against the request.
    Protecting(ProtectingConditions),
    /// Templates of the filter use their groups.
    Capturing(Box<When>, FilterGroups),
}

/// What filters do at one stage, in order.
#[derive(Debug)]
pub struct Stage<T: ?Sized>(pub(super) Vec<Step<T>>);

#[derive(Debug)]
pub(super) struct Step<T: ?Sized> {
    /// The number of its conditions; none where it applies to every request.
    pub(super) when: Option<usize>,
    /// The index of its kind among all.
    pub(super) order: usize,
    pub(super) source: FilterSource,
    pub(super) does: Arc<T>,
}

/// What a filter does with the head of a request or of a response.
pub trait EditHead: Debug + Send + Sync {
    /// Edits the fields of this head; `request` is what the client sent.
    fn edit(&self, head: &mut HeaderMap, request: &ReceivedRequest<'_>);

    /// A group of targets, and the edits that follow all others if one of these gets the request.
    fn for_group(&self) -> Option<(&str, &dyn EditHead)> {
        None
    }

    /// The fields that it edits by their names.
    fn names(&self) -> Vec<HeaderName> {
        Vec::new()
    }

    /// Visits what belongs in a cache key: the values that it writes for this request, without the
    /// client's address. If it `is_conditional`, every edit is visited, because other requests lack it.
    fn keyed_fields(
        &self,
        _request: &ReceivedRequest<'_>,
        _is_conditional: bool,
        _visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
    }

    /// A copy without its edits of these fields; none where it has no such edit.
    fn without(&self, _names: &[HeaderName]) -> Option<Arc<dyn EditHead>> {
        None
    }
}

/// What a filter does with a request that no target has seen.
pub trait AnswerRequest: Debug + Send + Sync {
    /// Responds, or lets the request pass.
    fn answer(&self, request: &MatchInput<'_>) -> Option<Answer<'_>>;

    /// Whether it may respond to a request with this method; if not, `answer` need not be called.
    fn may_answer(&self, _method: &Method) -> bool {
        true
    }

    /// Whether it keeps requests out, as `FilterSettings::protects` says of its settings.
    fn protects(&self) -> bool {
        false
    }
}

/// Adds request headers to the `Vary` of a response.
#[derive(Debug)]
struct VaryBy(Vec<HeaderName>);

/// Decides which pages of other origins may use responses.
pub trait CrossOrigin: Debug + Send + Sync {
    /// Whether a browser goes on with its request after the response to this preflight.
    fn allows(&self, preflight: &Preflight<'_>) -> bool;

    /// Edits the head of the response to a request with these headers.
    fn edit(&self, head: &mut HeaderMap, request: &HeaderMap);
}

/// A response of a filter.
#[derive(Debug)]
pub enum Answer<'f> {
    /// An error with this status.
    Refuse(StatusCode),
    /// None: the connection is closed.
    Close,
    /// The client is sent elsewhere, unless that is the URL that it asked for.
    Redirect(&'f Redirect),
    /// This head, without content.
    Head(Response<()>),
}

/// Adds what a filter does to the stages; passes over filters of other kinds.
pub(super) type Activate = fn(&Filter, &mut Activation<'_>);

/// A filter that is being added to the stages.
pub(super) struct Activation<'a> {
    filters: &'a mut ActiveFilters,
    /// The rule that has it.
    pub(super) rule: &'a RuleId,
    /// Its `when`, and the number of that; empty and none if it always applies.
    conditions: &'a [Alternative],
    when: Option<usize>,
    order: usize,
    source: FilterSource,
}

impl ActiveFilters {
    /// Those of a rule; `kinds` is what each kind does, in the order in which requests pass them.
    pub(super) fn of(
        rule: &RuleId,
        filters: &[Filter],
        kinds: impl Iterator<Item = Activate>,
    ) -> ActiveFilters {
        let mut active = ActiveFilters::default();
        let numbered: Vec<(&Filter, &[Alternative], Option<usize>)> = filters
            .iter()
            .map(|filter| {
                let (filter, when) = filter.parts();
                let number = (!when.is_empty()).then(|| {
                    active.conditions.push(Arc::new(When::of(filter, when)));
                    active.conditions.len() - 1
                });
                (filter, when, number)
            })
            .collect();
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

    /// What they have to know of a request.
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
        self.0.iter().for_each(|header| vary_by(head, header));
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
            // If targets differ in how they read a path, its response is not stored.
            Some(cache) => Some(if cache.off { Sense::Possibly } else { Sense::Certainly }),
            None => filter.protects().then_some(Sense::Possibly),
        };
        if let Some(sense) = sense {
            return When::Protecting(ProtectingConditions::new(when, sense, Expressions::Compiled));
        }
        // `Route::compile` has looked at the size of every expression of the rule.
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
    fn step<T: ?Sized>(&self, does: Arc<T>) -> Step<T> {
        Step { when: self.when, order: self.order, source: self.source, does }
    }

    /// It may respond before a target is looked for.
    pub(super) fn answer(&mut self, does: Arc<impl AnswerRequest + 'static>) {
        let step = self.step::<dyn AnswerRequest>(does);
        self.filters.answer.0.push(step);
    }

    /// It limits how many requests are let in.
    pub(super) fn limit(&mut self, limit: impl FnOnce(usize) -> ActiveLimit) {
        let step = self.step(Arc::new(limit(self.filters.limits.0.len())));
        self.filters.limits.0.push(step);
    }

    /// It asks who the client is.
    pub(super) fn authenticate(&mut self, method: AuthMethod) {
        let does = Arc::new(method);
        let step = self.step(does);
        self.filters.auth.0.push(step);
    }

    /// It changes URL and Host for the target.
    pub(super) fn rewrite(&mut self, does: Arc<Rewrite>) {
        let step = self.step(does);
        self.filters.rewrite.0.push(step);
    }

    /// It fails this share of the requests.
    pub(super) fn abort(&mut self, share: f64) {
        let step = self.step(Arc::new(share));
        self.filters.abort.0.push(step);
    }

    /// It copies requests.
    pub(super) fn mirror(&mut self, mirror: Mirror) {
        let step = self.step(Arc::new(mirror));
        self.filters.mirrors.0.push(step);
    }

    /// It edits heads of requests.
    pub(super) fn edit_request(&mut self, does: Arc<impl EditHead + 'static>) {
        let step = self.step::<dyn EditHead>(does);
        self.filters.request.0.push(step);
    }

    /// It edits heads of responses, but for the proxy's own errors.
    pub(super) fn edit_response(&mut self, does: Arc<impl EditHead + 'static>) {
        let step = self.step::<dyn EditHead>(does);
        self.filters.response.0.push(step);
    }

    /// The response depends on the request headers that the templates of this filter read.
    pub(super) fn vary_by_templates(&mut self, filter: &Filter) {
        let headers: Vec<HeaderName> = headers_in(filter.template_parts()).collect();
        if !headers.is_empty() {
            self.edit_response(Arc::new(VaryBy(headers)));
        }
    }

    /// It sets the CORS headers of all responses.
    pub(super) fn cors(&mut self, does: Arc<impl CrossOrigin + 'static>) {
        self.filters.cors_depends_on_origin |= self.conditions.iter().any(reads_origin);
        let step = self.step::<dyn CrossOrigin>(does);
        self.filters.cors.0.push(step);
    }

    /// It turns the cache on or off.
    pub(super) fn cache(&mut self, does: Arc<CacheFilter>) {
        let step = self.step(does);
        self.filters.cache.0.push(step);
    }

    /// It compresses responses.
    pub(super) fn compress(&mut self, does: Arc<impl CompressResponse + 'static>) {
        let step = self.step::<dyn CompressResponse>(does);
        self.filters.compression.0.push(step);
    }

    /// It turns the access log off or on.
    pub(super) fn access_log(&mut self, is_on: bool) {
        let step = self.step(Arc::new(is_on));
        self.filters.access_log.0.push(step);
    }

    /// It replaces errors.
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

impl<T: ?Sized> Stage<T> {
    /// Whether no filter does anything here.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them, whatever their conditions.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|step| &*step.does)
    }

    /// Those that apply to the request.
    pub fn applying<'s>(&'s self, input: &'s FilterInput) -> impl Iterator<Item = &'s T> {
        self.0.iter().filter(|step| input.includes(step.when)).map(|step| &*step.does)
    }
}

impl Stage<dyn EditHead> {
    /// Visits what the edits that apply to this request add to its cache key.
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

impl Stage<ActiveLimit> {
    /// Takes over what clients have used of the limits of an `earlier` version of the rule.
    pub fn succeed(&self, earlier: &Stage<ActiveLimit>) {
        active_limit::succeed(self.all().collect(), earlier.all().collect());
    }
}

impl Stage<AuthMethod> {
    /// Whether one of the methods can set this header in any spelling, so that the client's own value
    /// must not be used. `Authorization` is not reserved, because it carries the client's credentials.
    pub fn reserves(&self, name: &HeaderName) -> bool {
        let mut set = self.all().flat_map(AuthMethod::headers);
        *name != AUTHORIZATION && set.any(|header| is_read_as(name.as_str(), header.as_str()))
    }
}

impl<T: ?Sized> Default for Stage<T> {
    fn default() -> Self {
        Stage(Vec::new())
    }
}
