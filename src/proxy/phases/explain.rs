//! Explains the routing of a request: the rule that matches and the cost of each target.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::LOCATION;
use http::{Method, Request, Response, uri};

use crate::model::ids::{RuleId, Version};
use crate::model::latency::AddressLatency;
use crate::model::moment::Moment;
use crate::model::rule::{Action, Balance, TargetAddress};
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::reply::Reply;
use crate::proxy::exchange::url::{self, BadRequest, RequestUrl};
use crate::proxy::phases::access;
use crate::proxy::phases::redirect;
use crate::proxy::phases::route;
use crate::proxy::phases::url_template::Filler;
use crate::proxy::routes::active::{ActiveRoute, ActiveRule, Upstream};
use crate::proxy::routes::sites::Routes;
use crate::proxy::transport::failure::Failure;
use crate::routing::explain::{self, Explained};
use crate::routing::handicap::Handicap;
use crate::routing::matcher::MatchInput;
use crate::routing::pick::{Candidate, Criteria};
use crate::routing::rejected::rejected;
use crate::routing::sets::SetName;
use crate::routing::table::{Matched, Table};

/// The address of the client, as an extension of a described request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

/// The rule that matches a request, and its targets.
pub(crate) struct Explanation {
    /// A site, where its filters respond to a request that no rule takes; or a rejected rule or site
    /// that would protect the request.
    pub(crate) rule: RuleId,
    /// The sites of the host, the most specific one first.
    pub(crate) sites: Vec<RuleId>,
    /// Further sites and rules, of which only the protecting filters apply.
    pub(crate) protecting: Vec<RuleId>,
    pub(crate) version: Option<Version>,
    pub(crate) alternative: usize,
    /// What the proxy answers itself; none where a target does.
    pub(crate) response: Option<ExplainedResponse>,
    pub(crate) targets: Vec<ExplainedTarget>,
}

/// The response of a filter, or of a rule without targets.
pub(crate) struct ExplainedResponse {
    /// `redirect`, `respond` or `maintenance`, as the field of the rule; `access`, `close` or `preflight`;
    /// `rejected` for a rule that this node cannot use.
    pub(crate) action: &'static str,
    pub(crate) status: u16,
    pub(crate) location: Option<String>,
}

/// One target in an explanation.
pub(crate) struct ExplainedTarget {
    pub(crate) address: Arc<TargetAddress>,
    pub(crate) weight: u32,
    /// The name of its set, where the rule has several.
    pub(crate) set: Option<String>,
    pub(crate) region: String,
    pub(crate) now: Explained,
    /// Why its traffic goes to a farther target.
    pub(crate) handicap: Option<Handicap>,
    /// For how long relays waited for it lately, in milliseconds; none where it is reached directly.
    pub(crate) behind_relay_ms: Option<f64>,
    /// Whether reachable relays did not forward a recent request for it.
    pub(crate) is_refused_by_relays: bool,
    /// Those that the target's name has, where they differ.
    pub(crate) addresses: Vec<AddressLatency>,
}

/// The rule that matches a request and the cost of its targets. An error says why the request would
/// be refused before routing.
pub(crate) fn explain(
    routes: &Routes,
    request: &Request<()>,
    now: Moment,
) -> Result<Option<Explanation>, &'static str> {
    let url = request_url(request)?;
    let asked = described(request, &url);
    let matched = route::rule_for(routes, &url, request.method(), &asked);
    let sites = routes.sites(&url.authority.host);
    let names = sites.iter().map(|site| site.id.clone()).collect();
    let further = routes.further_protection(&asked, matched.as_ref(), &sites);
    if let Some(rejected) = further.rejected {
        return Ok(Some(Explanation::of_rejected(rejected)));
    }
    let is_taken = matched.is_some();
    let mut held = None;
    let matched = routes.with_sites(&sites, &further.routes, matched, &mut held);
    let Some(matched) = matched else { return Ok(None) };
    let response = response(routes, &matched, &url, &asked, request.method());
    if !is_taken && response.is_none() {
        return Ok(None);
    }
    Ok(Some(Explanation {
        rule: matched.route.id.clone(),
        sites: names,
        protecting: further.routes.iter().map(|route| route.id.clone()).collect(),
        version: matched.route.payload.version,
        alternative: matched.alternative,
        response,
        targets: targets(matched.route, now),
    }))
}

impl Explanation {
    fn of_rejected(rule: RuleId) -> Explanation {
        let status = Failure::ProtectionRejected.status().as_u16();
        Explanation {
            rule,
            sites: Vec::new(),
            protecting: Vec::new(),
            version: None,
            alternative: 0,
            response: Some(ExplainedResponse { action: "rejected", status, location: None }),
            targets: Vec::new(),
        }
    }
}

fn targets(route: &ActiveRoute, now: Moment) -> Vec<ExplainedTarget> {
    let running = &route.payload;
    let candidates: Vec<Candidate<'_>> =
        running.upstreams.iter().map(Upstream::candidate).collect();
    let policy = &running.policy;
    let how = Criteria { balance: &policy.balance, outlier: &policy.outlier, key: None };
    let explained = explain::explain(how, &candidates, &running.stats.selector, now);
    let is_rival = |own: usize, other: usize| {
        let (own, other) = (&candidates[own], &candidates[other]);
        policy.balance == Balance::Latency && own.weight > 0 && own.set == other.set
    };
    let handicaps = Handicap::of_rule(&explained, is_rival);
    let has_sets = |upstream: &Upstream| {
        upstream.set.is_some() && upstream.weight > 0 && policy.balance != Balance::First
    };
    running
        .upstreams
        .iter()
        .zip(route.rule.targets())
        .zip(explained.into_iter().zip(handicaps))
        .map(|((upstream, target), (explained, handicap))| ExplainedTarget {
            address: upstream.known.endpoint.address.clone(),
            weight: upstream.weight,
            set: has_sets(upstream).then(|| SetName::of(target).to_string()),
            region: target.region.clone(),
            now: explained,
            handicap,
            behind_relay_ms: upstream.known.endpoint.learned.behind_relay.milliseconds(),
            is_refused_by_relays: upstream.known.endpoint.learned.relay_outcome.is_refused(now),
            addresses: upstream.known.endpoint.learned.addresses.differences(now),
        })
        .collect()
}

fn response(
    routes: &Routes,
    matched: &Matched<'_, ActiveRule>,
    url: &RequestUrl<'_>,
    asked: &MatchInput<'_>,
    method: &Method,
) -> Option<ExplainedResponse> {
    let fixed = |action, status| ExplainedResponse { action, status, location: None };
    let captured = matched.route.captured(matched.alternative, asked);
    let input = matched.route.payload.policy.filters.input(asked, captured);
    let filler = Filler { url, asked, input: &input, headers: asked };
    match access::first_answer(
        &matched.route.payload.policy.filters,
        matched.prefix,
        &filler,
        method,
    ) {
        Some(Reply::Failure(Failure::Closed)) => return Some(fixed("close", 0)),
        Some(Reply::Failure(failure)) => {
            return Some(fixed("access", failure.status().as_u16()));
        }
        Some(Reply::Response(response)) if response.headers().contains_key(LOCATION) => {
            return Some(redirected(&response));
        }
        Some(Reply::Response(response)) => {
            return Some(fixed("preflight", response.status().as_u16()));
        }
        None => {}
    }
    match &matched.route.rule.action {
        Action::Forward(_) | Action::Site | Action::Drain(_) => None,
        Action::Ready(_) => {
            let is_ready = routes.readiness.answer(routes, matched.route).is_none();
            Some(fixed("ready", if is_ready { 200 } else { 503 }))
        }
        Action::Respond(respond) => Some(fixed("respond", respond.status)),
        Action::Maintenance(respond) => Some(fixed("maintenance", respond.status)),
        Action::Redirect(rule) => {
            let rule = filler.redirect(rule).ok()?;
            Some(redirected(&redirect::respond(&rule, matched.prefix, url)))
        }
    }
}

fn redirected(response: &Response<ProxyBody>) -> ExplainedResponse {
    let location = response.headers().get(LOCATION);
    let location = location.map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
    ExplainedResponse { action: "redirect", status: response.status().as_u16(), location }
}

fn described<'r>(request: &'r Request<()>, url: &'r RequestUrl<'_>) -> MatchInput<'r> {
    MatchInput {
        client: request.extensions().get().map(|ClientAddress(address)| *address),
        headers: Some(request.headers()),
        ..url.match_input(request.method())
    }
}

/// The rule that matches a request, and those for its host that do not, with the reasons.
pub(crate) struct Found {
    pub(crate) rule: Option<RuleId>,
    pub(crate) rejected: Vec<(RuleId, String)>,
}

/// Looks a request up in any table, and at every rule of it. Errors as in `explain`.
pub(crate) fn find<T>(table: &Table<T>, request: &Request<()>) -> Result<Found, &'static str> {
    let url = request_url(request)?;
    let headers = request.headers();
    let asked = described(request, &url);
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let matched = table.find_matched(&asked, &header, &|matched| {
        redirect::leads_elsewhere(matched, &url, request.method(), &asked)
    });
    let matched = matched.or_else(|| table.find_where(&asked, &header, &|_, _| true));
    let rule = matched.map(|matched| matched.route.id.clone());
    let rejected = rejected(table.routes(), &asked, &header, rule.as_ref(), REJECTED);
    let rejected = rejected.into_iter().map(|one| (one.rule, one.why.to_string())).collect();
    Ok(Found { rule, rejected })
}

/// The host of a described request, as rules are matched with it.
pub(crate) fn host_of(request: &Request<()>) -> Result<String, &'static str> {
    request_url(request).map(|url| url.authority.host.into_owned())
}

fn request_url(request: &Request<()>) -> Result<RequestUrl<'_>, &'static str> {
    let (uri, headers) = (request.uri(), request.headers());
    let authority = url::authority(uri, headers, request.version());
    let authority = authority.map_err(BadRequest::as_str)?;
    let path = url::path(uri, request.method()).map_err(BadRequest::as_str)?;
    let scheme = if uri.scheme() == Some(&uri::Scheme::HTTPS) { "https" } else { "http" };
    Ok(RequestUrl { scheme, authority, path, uri })
}

/// Rules that are named beside the one that matches.
const REJECTED: usize = 20;
