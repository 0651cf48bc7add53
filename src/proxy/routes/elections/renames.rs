//! Recognises servers whose members an edit has renamed, such as by adding `exclusiveBy` or `via`, or
//! by replacing an address with a host name. They keep the role and their marks.

use std::collections::BTreeSet;

use tradewind_balancer::role::Election;

use crate::routes::checks::exclusive::{Server, ServerName};

/// Adapts an election from the servers of the `previous` list to the present ones.
pub(super) fn carry_over(election: &mut Election, previous: &[Server], servers: &mut [Server]) {
    let listed = BTreeSet::from_iter(servers.iter().map(|server| server.name.member.clone()));
    let before = previous.iter().flat_map(|it| [&it.name].into_iter().chain(&it.stands_in_for));
    let is_gone = |name: &&ServerName| !listed.contains(&name.member);
    let gone = Vec::from_iter(before.filter(is_gone));

    let mut renamed = BTreeSet::new();
    for server in servers {
        let name = &server.name;
        if server.check.endpoint.is_unresolved() {
            // A new host name may turn out to have the address of any server that has gone.
            let earlier =
                previous.iter().find(|it| it.name.replica_identity == name.replica_identity);
            server.stands_in_for = match earlier {
                Some(earlier) => earlier.stands_in_for.iter().filter(is_gone).cloned().collect(),
                None => gone.iter().filter(|it| it.port == name.port).copied().cloned().collect(),
            };
        } else if !election.members.contains_key(&name.member) {
            let same = name.matching(gone.iter().copied());
            renamed.extend(same.into_iter().map(|old| (old.member.clone(), name.member.clone())));
        }
    }
    election.rename(&renamed);
}
