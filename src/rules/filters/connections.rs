//! Which filters can decide on a connection that is passed through.
//!
//! A node sees only the address of the client and the server name of such a connection.

use tradewind_model::rule::condition::{FurtherConditions, Party};
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::rule::{Alternative, Filter, PathMatch};
use tradewind_routing::matching::matcher::MatchInput;
use tradewind_routing::matching::protection::conditions::{
    Expressions, ProtectingConditions, Sense,
};

use super::kinds::{access, rate_limit};
use super::{CertificateAuth, describe};

/// What can be said of a protecting filter without a request.
#[derive(Debug)]
pub struct ConnectionCheck {
    /// The name of the filter.
    pub name: &'static str,
    /// Whether the filter needs a request. A site's filter then closes the connections that it may refuse.
    needs_request: bool,
    /// Whether a handshake with the node is enough in place of a request.
    decides_on_handshakes: bool,
    /// Whether it keeps clients out, unlike a rate limit or an optional certificate.
    pub is_lock: bool,
    when: ProtectingConditions,
    /// None if all connections are allowed. Only `access` allows any.
    allowed: Option<ProtectingConditions>,
    denied: ProtectingConditions,
}

impl ConnectionCheck {
    /// None for a filter that refuses nothing. This compiles its expressions for hosts.
    pub fn of(filter: &Filter) -> Option<ConnectionCheck> {
        let (settings, when) = filter.parts();
        if !settings.protects() {
            return None;
        }
        let (allowed, denied) = match access::lists(settings) {
            Some(([], deny)) => (None, possibly(deny)),
            Some((allow, deny)) => (Some(certainly(allow)), possibly(deny)),
            None => (Some(certainly(&[])), possibly(&[])),
        };
        let name = describe(filter).0;
        let is_optional = settings.settings::<CertificateAuth>().is_some_and(|it| it.is_optional);
        Some(ConnectionCheck {
            name,
            is_lock: name != rate_limit::KIND.name && !is_optional,
            needs_request: !decides_on_connections(filter),
            decides_on_handshakes: decides_on_handshakes(filter),
            when: possibly(when),
            allowed,
            denied,
        })
    }

    /// Whether the filter may refuse some request of a connection with this host and these addresses.
    pub fn may_refuse(&self, connection: &MatchInput<'_>) -> bool {
        let is_allowed = self.allowed.as_ref().is_none_or(|allowed| allowed.hold(connection));
        (self.when.is_empty() || self.when.hold(connection))
            && (!is_allowed || self.denied.hold(connection))
    }

    /// Whether a site with this filter closes the connection.
    pub fn closes(&self, connection: &MatchInput<'_>, carried: Carried) -> bool {
        let is_applied = self.decides_on_handshakes && carried == Carried::TerminatedTls;
        self.needs_request && !is_applied && self.may_refuse(connection)
    }
}

/// The connections of which some request may meet one of the conditions.
fn possibly(conditions: &[Alternative]) -> ProtectingConditions {
    let widened = |condition: &Alternative| {
        let further = condition.further.as_ref().map(|it| {
            let mut widened = FurtherConditions {
                host: it.host.clone(),
                not: about_connections(&it.not),
                ..FurtherConditions::default()
            };
            for party in [Party::Client, Party::Peer] {
                widened.add_networks(party, it.networks(party));
            }
            Box::new(widened)
        });
        Alternative { scheme: condition.scheme, further, ..Alternative::default() }
    };
    let widened: Vec<Alternative> = conditions.iter().map(widened).collect();
    ProtectingConditions::new(&widened, Sense::Possibly, Expressions::Compiled)
}

/// The connections of which every request meets one of the conditions.
fn certainly(conditions: &[Alternative]) -> ProtectingConditions {
    ProtectingConditions::new(
        &about_connections(conditions),
        Sense::Certainly,
        Expressions::Compiled,
    )
}

fn about_connections(conditions: &[Alternative]) -> Vec<Alternative> {
    conditions.iter().filter(|it| is_about_connections(it)).cloned().collect()
}

/// Whether it is `access` or `rateLimit`, and needs only the client's address and the server name.
pub(crate) fn decides_on_connections(filter: &Filter) -> bool {
    let (settings, when) = filter.parts();
    let Filter::Other(other) = settings else { return false };
    (describe(settings).0 == access::KIND.name || rate_limit::is_by_address(settings))
        && when.iter().chain(other.conditions()).all(is_about_connections)
}

/// Whether it is `clientCertificate`, and its conditions need no request.
pub(crate) fn decides_on_handshakes(filter: &Filter) -> bool {
    let (settings, when) = filter.parts();
    settings.settings::<CertificateAuth>().is_some() && when.iter().all(is_about_connections)
}

fn is_about_connections(condition: &Alternative) -> bool {
    let Alternative { path, methods, headers, query, scheme: _, further } = condition;
    path.as_ref().is_none_or(
        |path| matches!(path, PathMatch::Prefix(it) if it.trim_end_matches('/').is_empty()),
    ) && methods.is_empty()
        && headers.is_empty()
        && query.is_empty()
        && further.as_ref().is_none_or(|it| {
            it.headers.is_empty() && it.query.is_empty() && it.not.iter().all(is_about_connections)
        })
}
