//! The life of a request: the only file that knows the order of the phases.
//!
//! A phase before the target is a function of the `Exchange` that returns `Ok` to continue, or a
//! `LocalReply` that ends the request. A phase after the target changes the response, and runs for local
//! responses and errors too. The phases are plain calls, without a chain of trait objects, so a
//! phase that a rule does not use costs one branch.

use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{Response, request};
use tradewind_model::rule::passthrough::{Carried, Passthrough};

use crate::cache;
use crate::cache::Cache;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::body::tunnel::Tunnel;
use crate::exchange::client::Client;
use crate::exchange::reply::LocalReply;
use crate::exchange::upgrade::UpgradeRequest;
use crate::exchange::worker::Worker;
use crate::exchange::{Exchange, reply, spliced};
use crate::exchange::{grpc, outcome};
use crate::forward::attempts;
use crate::phases::acme::Challenges;
use crate::phases::alt_svc::AltSvc;
use crate::phases::auth::state::AuthState;
use crate::phases::rate_limit::limiter::RateLimiter;
use crate::phases::{
    access, acme, admission, affinity, auth, compress, delegation, edit_response, error_page,
    keep_alive, local, mirror, observe, passthrough, preconditions, purge, rate_limit, ready,
    redirect, refusal, relayed, replay, rewrite, route, sticky, tenant,
};
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::failure::RequestFailure;

/// Runs the phases for one traffic thread, and holds their state.
pub(crate) struct Pipeline {
    /// What all phases and connections of the thread share.
    pub(crate) worker: Rc<Worker>,
    pub(crate) challenges: Arc<ArcSwap<Challenges>>,
    /// The port to which requests over plain HTTP are redirected, with `--redirect-https`.
    pub(crate) https_port: Option<u16>,
    pub(crate) limiter: Arc<RateLimiter>,
    pub(crate) auth: Arc<AuthState>,
    pub(crate) cache: Arc<Cache>,
    /// Adds `Alt-Svc` to responses, if the node serves HTTP/3.
    pub(crate) alt_svc: Option<AltSvc>,
}

impl Pipeline {
    /// Responds to a request, turning any failure into an error response. The request is logged and
    /// measured when the last byte of the response has been sent (`exchange/recorder.rs`).
    pub(crate) async fn serve(
        self: Rc<Self>,
        client: Rc<Client>,
        parts: request::Parts,
        body: ClientBody,
    ) -> Response<ProxyBody> {
        let exchange = &mut Exchange::begin(self.worker.clone(), client, parts, body);
        if exchange.client.node().is_some() {
            // Skip the phases for a request from another node, which has already run them.
            return Box::pin(relayed::serve(&self.cache, exchange)).await;
        }
        observe::begin(exchange);

        let admitted = self.before_target(exchange).await;
        let result = match admitted {
            // The future is boxed because few rules replay.
            Ok(()) if exchange.replaying.is_some() => {
                Box::pin(replay::serve(&self.cache, exchange)).await
            }
            // The cache forwards what it cannot answer.
            Ok(()) if cache::phase::is_configured(exchange) => {
                cache::phase::serve(&self.cache, exchange).await
            }
            // Forwarding covers the queue, `maxInFlight`, target selection, timeouts and retries.
            Ok(()) => attempts::forward(exchange).await,
            Err(reply) => local::deliver(exchange, reply),
        };
        let failure = result.as_ref().err().copied();
        let mut response = self.after_target(exchange, result);

        // Decide whether the connection stays open, and how the body is sent.
        let is_local = failure.is_some() || exchange.body.is_some();
        keep_alive::discard_body(exchange, failure).await;
        keep_alive::decide(exchange, &mut response, failure, is_local);
        spliced::download(exchange, &mut response);
        response
    }

    /// Connects a passthrough client to a target. Returns `None` if the client is refused, or if no
    /// target answers the bytes that `hello` returns. The connection is logged when the tunnel
    /// ends.
    pub(crate) async fn pass(
        &self,
        client: Rc<Client>,
        name: Option<&str>,
        carried: Carried,
        hello: impl FnOnce(&Passthrough) -> Bytes,
    ) -> Option<Tunnel> {
        let exchange = &mut passthrough::begin(self.worker.clone(), client, name, carried)?;
        let result = match self.before_target(exchange).await {
            Ok(()) => {
                let settings = exchange.route.as_ref()?.payload.policy.passthrough.as_ref();
                // Give up if the rule has meanwhile changed to another kind of connection.
                let settings = settings.filter(|it| it.carried == carried)?;
                exchange.upgrade = UpgradeRequest::Bytes(hello(settings));
                attempts::forward(exchange).await
            }
            Err(reply) => local::deliver(exchange, reply),
        };

        let status = match result.map(|response| response.status()) {
            Ok(status) => status,
            Err(failure) => {
                refusal::record_failure(exchange, failure);
                exchange.recorder.fails(failure);
                failure.status()
            }
        };
        exchange.recorder.respond(status);
        exchange.client.take_tunnel()
    }

    /// The phases that a request has to pass before a target receives it. `phases/explain/walk.rs`
    /// follows this list, and a test compares the two.
    pub(crate) async fn before_target(&self, exchange: &mut Exchange) -> Result<(), LocalReply> {
        // These phases apply regardless of which rule matches.
        acme::answer_challenge(&self.challenges, exchange)?;
        admission::admit(exchange)?;
        // Purges precede all redirects, because applications send PURGE over plain HTTP and do not
        // follow redirects.
        purge::answer(exchange).await?;
        redirect::require_https(self.https_port, exchange)
            .or_else(|reply| ready::exempt(exchange, reply))?;
        local::answer_last_hop(exchange).or_else(|reply| ready::exempt(exchange, reply))?;

        // The rule and the sites of the host are read once, from one snapshot.
        route::find(exchange)?;
        tenant::note(exchange);
        passthrough::check(exchange)?;
        access::check(exchange)?;
        rate_limit::count(&self.limiter, exchange)?;
        route::require_rule(exchange)?;
        auth::authenticate(&self.auth, exchange).await?;
        tenant::identify(exchange)?;
        rate_limit::count_identity(&self.limiter, exchange)?;
        delegation::prepare(exchange)?;

        // Rewrites follow authentication, because a template may use the name of the user.
        rewrite::apply(exchange)?;
        local::answer_without_targets(exchange)?;
        local::abort(exchange)?;

        mirror::send_copies(exchange);
        affinity::set_hash_key(exchange);
        sticky::read_cookie(exchange);
        preconditions::restore_tags(exchange);
        Ok(())
    }

    /// The phases that every response passes, whether it comes from a target, from this node, or
    /// from a failure.
    fn after_target(
        &self,
        exchange: &mut Exchange,
        result: Result<Response<ProxyBody>, RequestFailure>,
    ) -> Response<ProxyBody> {
        let failure = result.as_ref().err().copied();
        if let Some(failure) = failure {
            refusal::record_failure(exchange, failure);
            rate_limit::report_queue_refusal(&self.limiter, exchange, failure);
        }
        let mut response = result.unwrap_or_else(|failure| error_page::render(exchange, failure));

        edit_response::apply(exchange, &mut response, failure);
        if failure.is_none() {
            // The cookie is set after the edits, which could otherwise remove it or make the
            // response public.
            sticky::set_cookie(exchange, &mut response);
        }
        compress::apply(exchange, &mut response);
        if let Some(alt_svc) = &self.alt_svc {
            alt_svc.announce(exchange, &mut response, failure);
        }
        reply::omit_body_for_head(&exchange.parts.method, &mut response);

        // Record the HTTP status before an error is converted for gRPC, so that metrics and the
        // access log show it.
        exchange.recorder.respond(response.status());
        let is_call = grpc::is_call(&exchange.parts);
        if is_call {
            exchange.recorder.decided(outcome::of_grpc_status(response.headers()));
        }
        error_page::convert_for_streams(exchange, &mut response, failure);
        if is_call {
            exchange.recorder.answers_call(response.headers());
        }

        auth::add_response_headers(exchange, &mut response);
        observe::finish(exchange, &mut response);
        response
    }
}
