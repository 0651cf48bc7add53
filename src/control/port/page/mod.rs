//! The dashboard, which every HTTP control port serves.
//!
//! `index.html` and its scripts show the document of `GET /v1/fleet`, which `events` serves.
//! `login` asks for a token if the port requires one.
//!
//! Invariant: nothing is loaded from other origins, and no script or style is inline. The content
//! security policy of each response enforces this.

pub mod assets;
mod events;
mod login;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};

use super::access::{PortAccess, head_of, refused};
use super::caller::{Caller, Right};
use super::problem;
use crate::messages::fleet::selection::FleetSelection;

/// Builds the document of `GET /v1/fleet` as JSON.
pub(crate) type FleetDocument = Arc<dyn Fn(&FleetSelection) -> Bytes + Send + Sync>;

#[derive(Clone)]
struct Dashboard {
    access: PortAccess,
    document: FleetDocument,
}

/// Returns the dashboard's routes. They check `Host` themselves, and only the fleet's data requires
/// a token.
pub fn router(access: PortAccess, document: FleetDocument) -> Router {
    let site = Dashboard { access, document };
    let guarded = Router::new()
        .route("/v1/fleet", get(events::fleet))
        .route("/v1/fleet/events", get(events::events))
        .route_layer(middleware::from_fn_with_state(site.clone(), require_token));

    Router::new()
        .merge(guarded)
        .route("/", get(index))
        .route("/page/{file}", get(assets::file))
        .route("/page/{folder}/{file}", get(assets::file))
        // The browser stays on `/login` after a wrong token, so a GET must work too.
        .route("/login", post(login::log_in).get(async || Redirect::to("./")))
        .route("/logout", post(login::log_out))
        .method_not_allowed_fallback(problem::method_not_allowed)
        .layer(middleware::from_fn_with_state(site.clone(), guard))
        .with_state(site)
}

/// Checks the request's host, and adds security headers to the response.
async fn guard(State(site): State<Dashboard>, request: Request, next: Next) -> Response {
    let mut response = match site.access.check_host(&request) {
        Ok(()) => next.run(request).await,
        Err(problem) => refused(&problem),
    };

    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        // `no-referrer` is not used, because browsers would then send no usable `Origin` with the
        // login form.
        (REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn require_token(State(site): State<Dashboard>, request: Request, next: Next) -> Response {
    match site.access.require_token(&request) {
        Ok(_) => {
            let head = head_of(&request);
            site.access.end_with_credential(head, next.run(request).await)
        }
        Err(problem) => refused(&problem),
    }
}

async fn index(State(site): State<Dashboard>, request: Request) -> Response {
    if let Some(page) = site.access.page_with_tls(&request) {
        return Redirect::temporary(&page).into_response();
    }
    let Some(reader) = site.access.reader(&request) else { return login::form(None) };

    let index = assets::index().replace("data-rights", &permissions(&reader));
    page(index.replace("<!-- session -->", &login::session(&reader)))
}

/// Renders the reader's permissions as HTML attributes, so that the scripts can hide buttons that
/// the reader may not use.
fn permissions(reader: &Caller) -> String {
    let has_all_hosts = reader.limited_to_hosts().is_none_or(|it| it.hosts.is_empty());
    let permissions = [
        ("data-operates ", reader.has(Right::Operate)),
        ("data-silences ", reader.has(Right::OperateOwn)),
        ("data-purges ", reader.has(Right::Purge)),
        ("data-has-all-hosts ", has_all_hosts && reader.has(Right::Write)),
    ];
    let held: String = permissions.iter().filter(|(_, has)| *has).map(|(name, _)| *name).collect();

    match reader {
        _ if !reader.has(Right::Write) => held,
        Caller::Known(identity) => {
            let prefixes = identity.writes.join(" ").replace('&', "&amp;").replace('"', "&quot;");
            format!("{held}data-writes=\"{prefixes}\"")
        }
        _ => format!("{held}data-writes"),
    }
}

/// Builds an HTML response that must not be cached, because it shows the current state.
fn page(html: String) -> Response {
    ([(CACHE_CONTROL, "no-store")], Html(html)).into_response()
}

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; \
                      frame-ancestors 'none'";
