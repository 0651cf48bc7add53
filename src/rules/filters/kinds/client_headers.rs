//! `clientHeaders`: sends `X-Real-IP` and `X-Forwarded-Port`, as Traefik and ingress-nginx do.

use std::sync::Arc;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use tradewind_model::rule::{Filter, FilterSettings, RequestValue, same};

use crate::filters::active::{Activation, EditHead};
use crate::filters::received_request::ReceivedRequest;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, WithPassthrough,
};

pub(crate) const NAMES: [&str; 2] = ["x-real-ip", "x-forwarded-port"];
const REAL_IP: HeaderName = HeaderName::from_static(NAMES[0]);
const FORWARDED_PORT: HeaderName = HeaderName::from_static(NAMES[1]);

pub const KIND: FilterKind = FilterKind {
    name: "clientHeaders",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::ByRequestHeader,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read: |_, _, _| Some(Filter::Other(Arc::new(ClientHeaders))),
    activate,
    describe: |filter| {
        filter.settings().map(|ClientHeaders| format!("sets {REAL_IP}, {FORWARDED_PORT}"))
    },
};

/// The `clientHeaders` filter, which has no settings.
#[derive(Debug, PartialEq)]
pub struct ClientHeaders;

impl FilterSettings for ClientHeaders {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(ClientHeaders) = filter.settings() {
        activation.edit_request(Arc::new(ClientHeaders));
    }
}

impl EditHead for ClientHeaders {
    /// Sets `X-Real-IP`, and `X-Forwarded-Port` unless a trusted proxy has sent it. Other spellings
    /// of both, and a port from an untrusted client, were already removed from `head`.
    fn edit(&self, head: &mut HeaderMap, request: &ReceivedRequest<'_>) {
        head.insert(REAL_IP, request.client.clone());
        head.entry(FORWARDED_PORT).or_insert_with(|| port(request));
    }

    fn names(&self) -> Vec<HeaderName> {
        vec![REAL_IP, FORWARDED_PORT]
    }

    fn keyed_fields(
        &self,
        request: &ReceivedRequest<'_>,
        _: bool,
        visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
        visit(&FORWARDED_PORT, port(request).as_bytes());
    }
}

/// Returns the port in the client's URL. The listener's port is not used, because it may differ
/// behind a Kubernetes Service or a load balancer.
fn port(request: &ReceivedRequest<'_>) -> HeaderValue {
    let host = request.value(RequestValue::Host);
    let given = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let default = if request.scheme == "https" { "443" } else { "80" };
    given.map_or(HeaderValue::from_static(default), HeaderValue::from)
}
