//! Limits purges to what their caller may purge.
//!
//! The process that accepts a request checks it once. The caller's limits then travel in the purge,
//! and each node applies them to its cached responses.

use tradewind_identity::name::Role;
use tradewind_model::protocol::purge::Purge;

use super::caller::Caller;

/// Writes the caller's name and limits into purges.
///
/// # Errors
/// The reason, if a purge names a host that the caller does not have.
pub fn limit_purges(caller: &Caller, purges: &mut [Purge]) -> Result<(), String> {
    // Only people and programs have limits. A node merely forwards purges, into which it has
    // already written the original caller's limits.
    let Caller::Known(identity) = caller else { return Ok(()) };

    if identity.role >= Role::Node {
        return Ok(());
    }
    if identity.has_only_pools() {
        return Err(format!(
            "{identity} is limited to pools and has no permission to purge; nothing was purged"
        ));
    }

    // Limit the hosts only if the token lists them. A token that may use any unclaimed host is
    // limited by its rule prefixes instead.
    let lists_hosts = !identity.has_all_hosts() && !identity.has_unclaimed_hosts();
    for purge in purges {
        purge.author.clone_from(&identity.name);
        purge.rule_prefixes.clone_from(&identity.writes);
        if !lists_hosts {
            continue;
        }

        if purge.hosts.is_empty() {
            purge.hosts = identity.host_patterns();
        } else if !purge.hosts.iter().all(|host| identity.lists_host(host)) {
            return Err(format!(
                "{identity} may only purge {}; nothing was purged",
                identity.own_hosts().join(", ")
            ));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use tradewind_identity::hosts::UNCLAIMED;
    use tradewind_identity::name::Identity;
    use tradewind_model::ids::ClusterId;
    use tradewind_model::moment::WallTime;
    use tradewind_model::protocol::purge::PurgeScope;
    use tradewind_rules::syntax::text::host_pattern;

    use super::*;

    fn limited(role: Role, own_hosts: &[&str], hosts: &[&str]) -> Result<Purge, String> {
        let caller = Caller::Known(Identity {
            cluster: ClusterId([0; 32]),
            role,
            name: "shop".to_owned(),
            region: String::new(),
            writes: vec!["shop-".to_owned()],
            hosts: own_hosts.iter().map(ToString::to_string).collect(),
            issued: WallTime(0),
            issuers: Vec::new(),
        });
        let mut purges = [Purge {
            hosts: hosts.iter().map(|host| host_pattern(host).unwrap()).collect(),
            scope: PurgeScope::All,
            soft: false,
            author: "somebody else".to_owned(),
            rule_prefixes: vec!["bank-".to_owned()],
        }];
        limit_purges(&caller, &mut purges).map(|()| purges[0].clone())
    }

    #[test]
    fn purge_inherits_author_and_restrictions_from_token() {
        let own = ["*.shop.example"];
        let purge = limited(Role::Writer, &own, &[]).unwrap();
        assert!(purge.covers_host("eu.shop.example") && !purge.covers_host("bank.example"));
        assert!(purge.covers_rule("shop-web") && !purge.covers_rule("bank-web"));
        assert_eq!(purge.author, "shop");

        assert!(limited(Role::Purger, &own, &["eu.shop.example"]).is_ok());
        for foreign in ["shop.example", "*.example", "bank.example"] {
            assert!(limited(Role::Operator, &own, &["eu.shop.example", foreign]).is_err());
        }

        let purge = limited(Role::Writer, &[UNCLAIMED], &["bank.example"]).unwrap();
        assert!(!purge.covers_rule("bank-web"));
        assert!(limited(Role::Writer, &["*", "pool:prod/*"], &["bank.example"]).is_ok());
        assert!(limited(Role::Writer, &["pool:prod/*"], &[]).is_err());
        assert_eq!(limited(Role::Node, &[], &[]).unwrap().rule_prefixes, ["bank-"]);
    }
}
