//! Which rule takes a request, and what that makes of it: a local response, or a request to
//! targets.

use std::sync::Arc;

use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ALLOW, ORIGIN};
use http::{Method, Response, request};

use crate::filters::{Answer, FilterInput};
use crate::model::rule::Action;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::outgoing_url::OutgoingUrl;
use crate::proxy::exchange::reply;
use crate::proxy::exchange::url::RequestUrl;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::phases::admission::max_forwards;
use crate::proxy::phases::redirect;
use crate::proxy::phases::url_template::Filler;
use crate::proxy::routes::active::{ActiveRoute, ActiveRule};
use crate::proxy::routes::sites::Routes;
use crate::proxy::transport::failure::Failure;
use crate::routing::matcher::MatchInput;
use crate::routing::table::Matched;

/// What becomes of a request.
pub(crate) enum Decision {
    /// The rule responds, or the proxy where there is no rule.
    Respond(Option<Arc<ActiveRoute>>, Response<ProxyBody>),
    /// A target of the rule shall respond.
    Forward(Arc<ActiveRoute>, OutgoingUrl),
    /// A filter responds before the rule does.
    Answer(Arc<ActiveRoute>, Response<ProxyBody>),
    /// The rule does not let the request pass.
    Refuse(Arc<ActiveRoute>, Failure),
    /// The client has to log in, as this value of `WWW-Authenticate` says.
    Challenge(Arc<ActiveRoute>, String),
}

impl Decision {
    /// Whether the client has to log in before it gets that.
    pub(crate) fn needs_login(&self) -> bool {
        match self {
            Decision::Forward(route, _) | Decision::Respond(Some(route), _) => {
                !route.payload.policy.filters.logins.is_empty()
            }
            _ => false,
        }
    }
}

impl Worker {
    /// Finds the rule for a request of this client, and in `input` which of its conditional filters apply.
    /// Reads one snapshot of the routes and awaits nothing.
    pub(crate) fn route(
        &self,
        parts: &request::Parts,
        url: &RequestUrl<'_>,
        client: &Client,
        input: &mut FilterInput,
    ) -> Result<Decision, Failure> {
        if parts.method == Method::OPTIONS && max_forwards(&parts.headers) == Some(0) {
            let mut response = Response::new(ProxyBody::empty());
            response.headers_mut().insert(ALLOW, reply::ALLOWED);
            return Ok(Decision::Respond(None, response));
        }
        let routes = self.routes.load();
        let asked = MatchInput {
            client: Some(forwarded::client_address(parts, client)),
            headers: Some(&parts.headers),
            ..match_input(url, &parts.method)
        };
        let matched = rule_for(&routes, url, &parts.method, &asked);
        let (sites, mut held) = (routes.sites(&url.authority.host), None);
        let matched = routes.with_sites(&sites, matched, &mut held).ok_or(Failure::NoRoute)?;
        matched.route.payload.prefetch();
        let filters = &matched.route.payload.policy.filters;
        let captured = matched.route.captured(matched.alternative, &asked);
        *input = filters.input(&asked, captured);
        let input = &*input;
        let filler = Filler { url, asked: &asked, input };
        if !filters.answer.is_empty()
            && let Some(decision) = answered(&matched, &filler, &parts.method)
        {
            return Ok(decision);
        }
        if let Err(failure) = self.count(filters, input, parts, client) {
            return Ok(Decision::Refuse(matched.route.clone(), failure));
        }
        if !matched.route.payload.upstreams.is_empty() {
            let rewrite = filters.rewrite.applying(input).next();
            let rewrite = rewrite.map(|rewrite| filler.rewrite(rewrite)).transpose()?;
            let url = OutgoingUrl::of(rewrite.as_deref(), &matched, parts, url)?;
            return Ok(Decision::Forward(matched.route.clone(), url));
        }
        let response = match &matched.route.rule.action {
            Action::Redirect(rule) => {
                redirect::respond(&*filler.redirect(rule)?, matched.prefix, url)
            }
            Action::Respond(respond) | Action::Maintenance(respond) => reply::fixed(respond),
            // No rule has taken the request, only its filters were asked.
            Action::Site => {
                return Ok(Decision::Refuse(matched.route.clone(), Failure::NoRoute));
            }
            // A rule without targets, which `wire` rejects.
            Action::Forward(_) => return Err(Failure::NoTarget),
        };
        Ok(Decision::Respond(Some(matched.route.clone()), response))
    }
}

/// What the filters of a rule respond with, if one of them does.
pub(crate) fn answered(
    matched: &Matched<'_, ActiveRule>,
    filler: &Filler<'_>,
    method: &Method,
) -> Option<Decision> {
    let Filler { url, asked, input } = *filler;
    let route = || matched.route.clone();
    let filters = &matched.route.payload.policy.filters;
    filters.answer.applying(input).find_map(|filter| match filter.answer(asked)? {
        Answer::Refuse(status) => Some(Decision::Refuse(route(), Failure::Denied(status))),
        Answer::Close => Some(Decision::Refuse(route(), Failure::Closed)),
        Answer::Redirect(rule) => {
            let rule = match filler.redirect(rule) {
                Ok(rule) => rule,
                Err(failure) => return Some(Decision::Refuse(route(), failure)),
            };
            let response = redirect::respond_elsewhere(&rule, matched.prefix, url, method)?;
            Some(Decision::Answer(route(), response))
        }
        Answer::Head(head) => Some(Decision::Answer(route(), head.map(|()| ProxyBody::empty()))),
    })
}

/// The first rule that matches. A redirect to the URL that was asked for is passed over where there is
/// another rule. A preflight belongs to the rule for the request that follows, if that responds to it.
pub(crate) fn rule_for<'t>(
    routes: &'t Routes,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> Option<Matched<'t, ActiveRule>> {
    let find = |asked: &MatchInput<'_>, method: &Method| {
        let header = |name: &str| asked.headers?.get(name)?.to_str().ok();
        let matched = routes.find_matched(asked, &header, &|matched| {
            redirect::may_match(matched, url, method, asked)
        });
        matched.or_else(|| routes.find_where(asked, &header, &|_, _| true))
    };
    if let Some(next) = preflight_for(method, asked) {
        let found = find(&MatchInput { method: next.as_str(), ..*asked }, &next);
        let responds = |matched: &Matched<'_, ActiveRule>| {
            matched.route.payload.policy.filters.answer_preflights()
        };
        if let Some(matched) = found.filter(responds) {
            return Some(matched);
        }
    }
    find(asked, method)
}

/// The method of the request that a preflight announces (Fetch standard, section 3.2.2).
fn preflight_for(method: &Method, asked: &MatchInput<'_>) -> Option<Method> {
    let headers = asked.headers.filter(|_| *method == Method::OPTIONS)?;
    let next = headers.get(ACCESS_CONTROL_REQUEST_METHOD).filter(|_| headers.contains_key(ORIGIN));
    Method::from_bytes(next?.as_bytes()).ok()
}

/// What the conditions of rules look at, without the client and its headers.
pub(crate) fn match_input<'r>(url: &'r RequestUrl<'_>, method: &'r Method) -> MatchInput<'r> {
    MatchInput {
        scheme: url.scheme,
        host: &url.authority.host,
        method: method.as_str(),
        path: &url.path,
        query: url.uri.query(),
        client: None,
        headers: None,
    }
}
