//! Evaluates protecting filters for passthrough connections.
//!
//! A node sees only the address of the client and the server name of such a connection.

use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::conditions::{ProtectingConditions, RegexMode, Sense};
use tradewind_model::rule::condition::FurtherConditions;
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::rule::{Alternative, Filter, PathMatch};

use super::kinds::{access, rate_limit};
use super::{CertificateAuth, describe};

/// The part of a protecting filter that can be evaluated for a connection, without a request.
#[derive(Debug)]
pub struct ConnectionCheck {
    /// The name of the filter.
    pub name: &'static str,
    /// Whether the filter can decide only on a request, which a passthrough connection does not
    /// show. A site with such a filter closes every connection on which it might refuse a request.
    needs_request: bool,
    /// Whether the filter needs only the TLS handshake, and so can be applied if the node
    /// terminates TLS.
    decides_on_handshakes: bool,
    /// Whether the filter keeps clients out, unlike a rate limit or an optional certificate.
    pub is_lock: bool,
    when: ProtectingConditions,
    /// The connections that pass for certain, or `None` if there is no `allow` list to meet. For
    /// filters other than `access`, no connection is certain to pass.
    allowed: Option<ProtectingConditions>,
    denied: ProtectingConditions,
}

impl ConnectionCheck {
    /// Builds the check for a filter and compiles its host expressions. Returns `None` for a filter
    /// that refuses nothing.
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

/// Compiles conditions that hold for a connection if any of its requests may meet one of
/// `conditions`.
fn possibly(conditions: &[Alternative]) -> ProtectingConditions {
    let widened: Vec<Alternative> = conditions.iter().map(widen_to_connection).collect();
    ProtectingConditions::new(&widened, Sense::Possibly, RegexMode::Compiled)
}

/// Drops the parts of a condition that need a request.
fn widen_to_connection(condition: &Alternative) -> Alternative {
    let further = condition.further.as_ref().map(|further| {
        Box::new(FurtherConditions {
            client_addresses: further.client_addresses.clone(),
            peer_addresses: further.peer_addresses.clone(),
            host: further.host.clone(),
            not: about_connections(&further.not),
            ..FurtherConditions::default()
        })
    });

    Alternative { scheme: condition.scheme, further, ..Alternative::default() }
}

/// Compiles conditions that hold for a connection if all its requests meet one of `conditions`.
fn certainly(conditions: &[Alternative]) -> ProtectingConditions {
    ProtectingConditions::new(&about_connections(conditions), Sense::Certainly, RegexMode::Compiled)
}

fn about_connections(conditions: &[Alternative]) -> Vec<Alternative> {
    conditions.iter().filter(|it| is_about_connections(it)).cloned().collect()
}

/// Whether the filter is an `access` or `rateLimit` that needs only the client's address and the
/// server name.
pub(crate) fn decides_on_connections(filter: &Filter) -> bool {
    let (settings, when) = filter.parts();
    let Filter::Other(other) = settings else { return false };
    (describe(settings).0 == access::KIND.name || rate_limit::is_by_address(settings))
        && when.iter().chain(other.conditions()).all(is_about_connections)
}

/// Whether the filter is a `clientCertificate` whose conditions need no request.
pub(crate) fn decides_on_handshakes(filter: &Filter) -> bool {
    let (settings, when) = filter.parts();
    settings.settings::<CertificateAuth>().is_some() && when.iter().all(is_about_connections)
}

fn is_about_connections(condition: &Alternative) -> bool {
    let Alternative { path, methods, headers, query, scheme: _, further } = condition;
    let matches_all_paths = path.as_ref().is_none_or(
        |path| matches!(path, PathMatch::Prefix(prefix) if prefix.trim_end_matches('/').is_empty()),
    );

    matches_all_paths
        && methods.is_empty()
        && headers.is_empty()
        && query.is_empty()
        && further.as_ref().is_none_or(|further| {
            further.headers.is_empty()
                && further.query.is_empty()
                && further.not.iter().all(is_about_connections)
        })
}
