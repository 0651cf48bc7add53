//! A request from its head to its response: everything that the phases know about it.
//!
//! An `Exchange` borrows nothing, so a sub-request can outlive the request that it was made from.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Uri, request};
use http_body::Body;
use tokio::time::Instant;
use tradewind_balancer::pick::ChosenSet;
use tradewind_balancer::sticky::{ReplicaTag, Visit};
use tradewind_matching::matcher::MatchInput;
use tradewind_model::moment::Moment;
use tradewind_rules::filters::delegation::ReplayHeaders;
use tradewind_rules::filters::entity_tag::CompressedTag;
use tradewind_rules::filters::{
    ActiveFilters, Coding, EditHead, FilterInput, FilterStage, ReceivedRequest, TemplateHeaders,
};
use tradewind_rules::identity_items::Items;

use super::client::{Client, Gateway};
use super::forwarded;
use super::grpc::{self, Call};
use super::instance::Instance;
use super::parent::ParentRequest;
use super::recorder::RequestRecorder;
use super::replaying::Replaying;
use super::template_headers::HeaderSources;
use super::trace::RequestTrace;
use super::upgrade::UpgradeRequest;
use super::url::{RequestUrl, StoredUrl};
use super::worker::Worker;
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::body_copy::BodyCopy;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::bodies::replay::Replay;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers::{REQUEST_ID, TrustedForwarding};
use crate::transport::received_stream::Interim;

/// One request. The first group of fields is known from the start; phases fill in the others.
pub(crate) struct Exchange {
    pub(crate) worker: Rc<Worker>,
    pub(crate) client: Rc<Client>,
    pub(crate) recorder: Rc<RequestRecorder>,
    pub(crate) parts: request::Parts,
    /// The request body. `None` once it is being sent to a target.
    pub(crate) body: Option<ClientBody>,
    pub(crate) presence: HeaderPresence,
    /// The client's details from the forwarding headers of a trusted proxy.
    pub(crate) trusted: Option<Box<TrustedForwarding>>,
    pub(crate) upgrade: UpgradeRequest,
    pub(crate) call: Option<Call>,
    /// Where interim responses go, if the client can receive any.
    pub(crate) interim: Option<Rc<Interim>>,
    /// Whether this node has made the request itself, see `subrequest`.
    pub(crate) is_subrequest: bool,
    /// Whether the cache has made the request, see `for_fetch`.
    pub(crate) is_fetch: bool,

    /// The headers and the body of the original, if this is a mirrored request. See `for_mirror`.
    pub(crate) mirrored: Option<Rc<Mirrored>>,
    /// The copies of the request body that mirrored requests wait for.
    pub(crate) body_copies: Vec<BodyCopy>,
    /// Set if the rule has a `replay` filter.
    pub(crate) replaying: Option<Box<Replaying>>,
    /// The request id that this node generated, because the client sent none.
    pub(crate) generated_id: Option<HeaderValue>,
    pub(crate) trace: Option<Rc<RequestTrace>>,
    /// The parsed URL, which is read with `url`.
    pub(crate) stored_url: StoredUrl,
    /// The rule that matched, combined with the sites of the host.
    pub(crate) route: Option<Arc<ActiveRoute>>,
    /// How many bytes of the path the rule's prefix matched.
    pub(crate) prefix: Option<usize>,
    /// Which conditional filters of the rule apply, and what its conditions captured.
    pub(crate) input: FilterInput,
    pub(crate) outgoing: OutgoingUrl,
    /// The ETags of compressed responses that the client sent in `If-None-Match`. The target
    /// receives them in their uncompressed form.
    pub(crate) restored_tags: Vec<CompressedTag>,
    /// Header fields for the target that do not come from the client, such as the user's name.
    pub(crate) added_headers: Vec<(HeaderName, HeaderValue)>,
    /// The items of the claims that `jwt` filters have copied, each with the name of its header.
    pub(crate) copied_claims: Vec<(HeaderName, Items)>,
    /// The value of `WWW-Authenticate` for a client that has to authenticate.
    pub(crate) challenge: Option<HeaderValue>,
    /// The `Set-Cookie` values from auth services that have approved the request.
    pub(crate) auth_cookies: Vec<HeaderValue>,
    /// The compressed response body and its coding, if the cache has provided it.
    pub(crate) precompressed: Option<Box<(Coding, Bytes)>>,
    /// The key by which a hash policy selects the target.
    pub(crate) hash_key: Option<u64>,
    /// The result of reading the request's sticky cookies.
    pub(crate) sticky: Cell<Visit>,
    /// The replica that the sticky cookies name.
    pub(crate) replica_tag: Cell<ReplicaTag>,
    /// The set of targets, if it was chosen ahead of target selection.
    pub(crate) chosen_set: Cell<Option<ChosenSet>>,
    /// The target to try first, provided that it is available.
    pub(crate) preferred_target: Cell<Option<usize>>,
    /// What to send to the parent (a caching node near the target), if this cache fetch tries one
    /// first.
    pub(crate) parent: Option<Box<ParentRequest>>,
    /// How many earlier attempts of a gRPC call a server may have processed.
    pub(crate) previous_attempts: Cell<u8>,
    /// When the request head was complete, or when the request was last replayed or left a queue.
    pub(crate) begun: Instant,
    /// How long to wait for the response head: the rule's timeout, or a shorter `grpc-timeout`.
    pub(crate) head_timeout: Duration,
    /// By when the whole response has to be complete.
    pub(crate) deadline: Option<Instant>,
}

/// The parts that a mirrored request takes from the original request.
pub(crate) struct Mirrored {
    /// The headers that the original request's targets receive, without `Host`.
    pub(crate) fields: HeaderMap,
    pub(crate) body: Option<Replay>,
}

/// The path, query and Host that a target receives.
#[derive(Clone, Default)]
pub(crate) struct OutgoingUrl {
    pub(crate) uri: Uri,
    /// The `Host` header. `None` means the target's own authority.
    pub(crate) host: Option<HeaderValue>,
    /// X-Forwarded-Prefix: the prefix that the rule removed from the path.
    pub(crate) removed_prefix: Option<Box<HeaderValue>>,
}

impl Exchange {
    /// Begins the exchange for a request whose head has arrived.
    #[inline]
    pub(crate) fn begin(
        worker: Rc<Worker>,
        client: Rc<Client>,
        parts: request::Parts,
        body: ClientBody,
    ) -> Exchange {
        let recorder =
            RequestRecorder::begin(&worker, &client.activity, &parts, body.is_end_stream());
        Exchange::new(worker, client, recorder, parts, body)
    }

    /// Derives the client's details and the protocol from the request head, and leaves the other
    /// fields empty.
    #[inline]
    fn new(
        worker: Rc<Worker>,
        client: Rc<Client>,
        recorder: Rc<RequestRecorder>,
        mut parts: request::Parts,
        body: ClientBody,
    ) -> Exchange {
        let presence = HeaderPresence::of_request(&mut parts);
        let trusted = forwarded::read(&parts, &client, &worker.trusted_proxies);
        let upgrade = UpgradeRequest::by(&mut parts, presence, &body);
        // A WebSocket request is never treated as gRPC: a gRPC error has the status 200, which
        // would open the tunnel.
        let call = if upgrade.is_stream() { None } else { Call::of(&parts) };

        Exchange {
            worker,
            client,
            begun: recorder.begun,
            recorder,
            parts,
            interim: body.interim(),
            body: Some(body),
            presence,
            trusted,
            upgrade,
            call,
            is_subrequest: false,
            is_fetch: false,
            mirrored: None,
            body_copies: Vec::new(),
            replaying: None,
            generated_id: None,
            trace: None,
            stored_url: StoredUrl::default(),
            route: None,
            prefix: None,
            input: FilterInput::default(),
            outgoing: OutgoingUrl::default(),
            restored_tags: Vec::new(),
            added_headers: Vec::new(),
            copied_claims: Vec::new(),
            challenge: None,
            auth_cookies: Vec::new(),
            precompressed: None,
            hash_key: None,
            sticky: Cell::default(),
            replica_tag: Cell::default(),
            chosen_set: Cell::default(),
            preferred_target: Cell::default(),
            parent: None,
            previous_attempts: Cell::new(0),
            head_timeout: Duration::ZERO,
            deadline: None,
        }
    }

    /// A request without a body that this node makes for the same client and URL, to the targets
    /// of `route`. It has a record of its own, and does not keep the client's connection busy.
    pub(crate) fn subrequest(&self, parts: request::Parts, route: Arc<ActiveRoute>) -> Exchange {
        let recorder = self.recorder.for_subrequest(&parts);
        let worker = self.worker.clone();
        let client = self.client.clone();

        let mut subrequest = Exchange {
            trusted: self.trusted.clone(),
            is_subrequest: true,
            generated_id: self.generated_id.clone(),
            stored_url: self.stored_url.clone(),
            ..Exchange::new(worker, client, recorder, parts, ClientBody::Empty)
        };
        subrequest.set_route(route);
        subrequest
    }

    /// Creates a mirrored request with the head `parts`, for the targets of `route`. The copy
    /// shares nothing with the client's connection, and its timeouts begin now.
    pub(crate) fn for_mirror(&self, parts: request::Parts, route: Arc<ActiveRoute>) -> Exchange {
        let recorder = self.recorder.for_mirror(&parts);
        let gateway =
            Gateway { ended_tls: self.scheme() == "https", ..self.client.gateway().clone() };
        let client = Rc::new(Client::new(self.client.address(), None, gateway));

        let mut copy = Exchange {
            trusted: self.trusted.clone(),
            is_subrequest: true,
            generated_id: self.generated_id.clone(),
            stored_url: self.stored_url.clone(),
            outgoing: self.outgoing.clone(),
            added_headers: self.added_headers.clone(),
            input: route.payload.policy.filters.input(&self.match_input(&self.url()), None),
            ..Exchange::new(self.worker.clone(), client, recorder, parts, ClientBody::Empty)
        };
        copy.set_route(route);
        copy
    }

    /// Copies the request for a cache fetch. The copy may outlive the original, and has a fresh
    /// timeout for the response head.
    ///
    /// The request must have no body, and must have passed all phases that precede forwarding.
    pub(crate) fn for_fetch(&self) -> Exchange {
        Exchange { is_fetch: true, ..self.duplicate(self.recorder.for_fetch(&self.parts)) }
    }

    /// Copies the request for one hedged attempt. The copy keeps the request's deadlines.
    pub(crate) fn for_attempt(&self) -> Exchange {
        Exchange { begun: self.begun, ..self.duplicate(self.recorder.for_attempt(&self.parts)) }
    }

    fn duplicate(&self, recorder: Rc<RequestRecorder>) -> Exchange {
        let worker = self.worker.clone();
        let client = self.client.clone();

        Exchange {
            trusted: self.trusted.clone(),
            generated_id: self.generated_id.clone(),
            trace: self.trace.clone(),
            mirrored: self.mirrored.clone(),
            stored_url: self.stored_url.clone(),
            route: self.route.clone(),
            prefix: self.prefix,
            input: self.input.clone(),
            outgoing: self.outgoing.clone(),
            added_headers: self.added_headers.clone(),
            copied_claims: self.copied_claims.clone(),
            hash_key: self.hash_key,
            chosen_set: self.chosen_set.clone(),
            preferred_target: self.preferred_target.clone(),
            sticky: self.sticky.clone(),
            replica_tag: self.replica_tag.clone(),
            head_timeout: self.head_timeout,
            deadline: self.deadline,
            ..Exchange::new(worker, client, recorder, self.parts.clone(), ClientBody::Empty)
        }
    }

    /// Assigns the request to a rule, whose timeouts apply from the beginning of the request.
    pub(crate) fn set_route(&mut self, route: Arc<ActiveRoute>) {
        self.set_timeouts(&route);

        let access_log = &route.payload.policy.filters.access_log;
        if access_log.applying(&self.input).next().is_some_and(|is_on| !is_on) {
            self.recorder.keep_out_of_log();
        }

        self.recorder.matched(route.clone());
        self.route = Some(route);
    }

    #[inline]
    fn set_timeouts(&mut self, route: &ActiveRoute) {
        let timeouts = &route.payload.policy.timeouts;
        self.head_timeout = match self.call {
            Some(call) => call.timeout.map_or(timeouts.grpc, |own| own.min(timeouts.grpc)),
            None => timeouts.request,
        };
        self.deadline = timeouts.total.map(|total| self.begun + total);
    }

    /// Starts `timeouts.request` anew after a wait in the queue, so that a target gets no request that
    /// is about to time out. `timeouts.total` and a caller's `grpc-timeout` keep running.
    pub(crate) fn restart_timeouts(&mut self) {
        let now = Instant::now();
        if self.call.is_some() {
            grpc::shorten_timeout(&mut self.parts.headers, now - self.begun);
            self.call = Call::of(&self.parts);
            let left = self.call.and_then(|call| call.timeout);
            self.head_timeout = self.head_timeout.min(left.unwrap_or(Duration::MAX));
        }
        self.begun = now;
    }

    /// Lets the targets of `route` serve the request, with that route's timeouts.
    pub(crate) fn delegate(&mut self, route: Arc<ActiveRoute>) {
        self.set_timeouts(&route);
        self.recorder.delegate(route.clone());
        if route.payload.stats.counters.claims_sample() {
            let host = self.url().authority.host.into_owned();
            self.recorder.sample(host, self.parts.uri.path(), self.client_address());
        }
        self.route = Some(route);
    }

    /// Begins a replay at the targets of `route`, of which it may require or prefer an `instance`.
    /// The route's timeouts start now, but an earlier `timeouts.total` still applies.
    pub(crate) fn replay(&mut self, route: Arc<ActiveRoute>, instance: Option<Instance>) {
        let earlier = self.deadline;
        self.begun = Instant::now();
        self.recorder.replay();
        self.delegate(route);
        self.deadline = self.deadline.into_iter().chain(earlier).min();

        self.sticky.take();
        self.replica_tag.take();
        self.chosen_set.take();
        self.preferred_target.take();
        self.hash_key = None;

        let replaying = self.replaying.get_or_insert_default();
        replaying.count += 1;
        replaying.instance = instance;
    }

    /// The headers of the rule's `replay` filter, if it has one.
    pub(crate) fn replay_headers(&self) -> Option<&ReplayHeaders> {
        self.route.as_ref()?.payload.policy.replay_headers()
    }

    /// Whether the request is being sent again because a target has asked for that.
    #[inline]
    pub(crate) fn is_replayed(&self) -> bool {
        self.replaying.as_ref().is_some_and(|replaying| replaying.count > 0)
    }

    /// The target that the latest replay requires or prefers.
    #[inline]
    pub(crate) fn instance(&self) -> Option<&Instance> {
        self.replaying.as_ref()?.instance.as_ref()
    }

    /// The only target that may get the request, if a replay requires one.
    #[inline]
    pub(crate) fn required_instance(&self) -> Option<&Instance> {
        self.instance().filter(|it| !it.allows_other_target)
    }

    /// Whether the request changes nothing at its target. A replayed request may, whatever its
    /// method.
    #[inline]
    pub(crate) fn is_safe(&self) -> bool {
        self.parts.method.is_safe() && !self.is_replayed()
    }

    /// Resets target selection after the request has waited for a target. `route` has the same
    /// policy as before, but its targets may have other indexes.
    ///
    /// Returns the route, which the recorder keeps. The caller assigns `self.route` once the request has
    /// been forwarded.
    pub(crate) fn start_over(&self, route: Arc<ActiveRoute>) -> Option<&Arc<ActiveRoute>> {
        self.read_sticky_cookies(&route, self.worker.clock.now());
        self.chosen_set.set(None);
        self.preferred_target.set(None);
        self.recorder.start_over(route);
        self.recorder.route()
    }

    /// Finds the target and the replica of `route` that the request's sticky cookies name.
    pub(crate) fn read_sticky_cookies(&self, route: &ActiveRoute, now: Moment) {
        let (visit, tag) = route.payload.visit(&self.parts.headers, now);
        self.sticky.set(visit);
        self.replica_tag.set(tag);
    }

    /// Stores `challenge` for `WWW-Authenticate`, and returns the 401 failure.
    pub(crate) fn unauthorized(&mut self, challenge: &str) -> RequestFailure {
        self.challenge = HeaderValue::from_bytes(challenge.as_bytes()).ok();
        RequestFailure::Denied(StatusCode::UNAUTHORIZED)
    }

    /// When the request head was complete, or when the request was last replayed or left a queue.
    pub(crate) fn begun(&self) -> Instant {
        self.begun
    }

    /// The deadline for the response head. The timeout restarts whenever the upload makes progress,
    /// which last happened at `uploaded`.
    #[inline]
    pub(crate) fn head_deadline(&self, uploaded: Instant) -> Instant {
        let due = self.begun().max(uploaded) + self.head_timeout;
        self.deadline.map_or(due, |total| total.min(due))
    }

    /// The request's URL, as parsed by the admission phase.
    pub(crate) fn url(&self) -> RequestUrl<'_> {
        self.stored_url.view(self.scheme(), &self.parts.uri)
    }

    /// The address of the real client, which may be behind trusted proxies.
    pub(crate) fn client_address(&self) -> IpAddr {
        self.trusted.as_ref().map_or(self.client.address(), |trusted| trusted.client_address)
    }

    /// The address of the real client as text.
    pub(crate) fn client_text(&self) -> &HeaderValue {
        self.trusted.as_ref().map_or(self.client.text(), |trusted| &trusted.client)
    }

    /// The scheme that the real client used.
    pub(crate) fn scheme(&self) -> &'static str {
        match &self.trusted {
            Some(trusted) => trusted.scheme,
            None => self.client.scheme(&self.parts.uri),
        }
    }

    /// The request id: the client's, or the generated one.
    pub(crate) fn request_id(&self) -> Option<&HeaderValue> {
        self.generated_id.as_ref().or_else(|| self.parts.headers.get(REQUEST_ID))
    }

    /// The filters of the rule and its sites; `None` where no rule has matched.
    pub(crate) fn filters(&self) -> Option<&ActiveFilters> {
        self.route.as_ref().map(|route| &route.payload.policy.filters)
    }

    /// The request as the conditions of rules see it.
    pub(crate) fn match_input<'r>(&'r self, url: &'r RequestUrl<'r>) -> MatchInput<'r> {
        MatchInput {
            client: Some(self.client_address()),
            peer: Some(self.client.address()),
            port: self.client.port,
            headers: Some(&self.parts.headers),
            ..url.match_input(&self.parts.method)
        }
    }

    /// The request as filters see it.
    pub(crate) fn received(&self) -> ReceivedRequest<'_> {
        ReceivedRequest {
            parts: &self.parts,
            client: self.client_text(),
            scheme: self.scheme(),
            input: &self.input,
            template_headers: self,
        }
    }

    /// Applies the filters of a stage to the headers of the outgoing request or of the response.
    pub(crate) fn edit(&self, stage: &FilterStage<dyn EditHead>, head: &mut HeaderMap) {
        if stage.is_empty() {
            return;
        }

        let request = self.received();
        for filter in stage.applying(&self.input) {
            filter.edit(head, &request);
        }
    }
}

impl TemplateHeaders for Exchange {
    fn first(&self, name: &str) -> &[u8] {
        let sources = HeaderSources {
            received: &self.parts.headers,
            added: &self.added_headers,
            generated_id: self.generated_id.as_ref(),
            filters: self.filters(),
            is_from_trusted_proxy: self.client.gateway().is_trusted,
        };
        sources.first(name).map_or(&[], HeaderValue::as_bytes)
    }

    fn identity(&self) -> &[(HeaderName, HeaderValue)] {
        &self.added_headers
    }

    fn copied_claims(&self) -> &[(HeaderName, Items)] {
        &self.copied_claims
    }
}
