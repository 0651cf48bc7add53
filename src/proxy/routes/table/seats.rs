//! Enters the targets of a rule into the election of its exclusive role.

use std::sync::Arc;

use tradewind_model::rule::{Exclusivity, Rule, Target};

use super::RoutesState;
use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::checks::exclusive::{RoleSeat, Server, ServerName, identity};
use crate::routes::checks::question;
use crate::routes::elections::Owner;

impl RoutesState {
    /// Makes the upstreams of a new list compete for the role, if their checks have an election.
    /// `target_indexes` maps them to the targets of `rule`.
    pub(super) fn assign_seats(
        &self,
        owner: Owner<'_>,
        rule: &Rule,
        upstreams: &mut [Upstream],
        target_indexes: &[usize],
    ) {
        let with_servers =
            upstreams.iter_mut().zip(target_indexes).filter_map(|(upstream, &index)| {
                let server = server_of(upstream, &rule.targets()[index])?;
                Some((upstream, server))
            });
        let (seated, servers): (Vec<_>, Vec<_>) = with_servers.unzip();
        if servers.is_empty() {
            return;
        }

        let role = self.elections.start_role(owner, question(rule), servers);
        for (upstream, server) in seated.into_iter().zip(&role.servers) {
            let member = identity(&server.name.member);
            upstream.role = Some(Arc::new(RoleSeat { role: role.clone(), member }));
        }
    }

    /// Makes the election of `route` the owner's present one.
    pub(super) fn set_election(&self, owner: Owner<'_>, route: Option<&ActiveRoute>) {
        let with_election = route.filter(|route| route.rule.health.has_election());
        let mut upstreams = with_election.into_iter().flat_map(|it| it.payload.upstreams.iter());
        let seat = upstreams.find_map(|upstream| upstream.role.as_ref());
        self.elections.set_role(owner, seat.map(|seat| &seat.role));
    }
}

/// Returns `None` if the upstream's check has no election.
fn server_of(upstream: &Upstream, target: &Target) -> Option<Server> {
    let check = upstream.check.clone().filter(|it| it.health.options.has_election())?;
    let url = &upstream.known.text;

    let is_by_region = check.health.options.exclusivity == Exclusivity::Region;
    let member = match upstream.known.endpoint.ip() {
        _ if is_by_region && !target.region.is_empty() => {
            format!("region {}", target.region.to_lowercase())
        }
        Some(address) => format!("{url} ({address})"),
        None => url.to_string(),
    };

    let endpoint = &upstream.known.endpoint;
    let name = ServerName {
        member,
        replica_identity: upstream.known.replica_identity,
        host: endpoint.address.host.clone(),
        ip: endpoint.ip().or_else(|| endpoint.address.literal()),
        port: endpoint.address.port,
    };
    Some(Server { name, check, stands_in_for: Vec::new() })
}
