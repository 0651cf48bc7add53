//! Determines the permissions of a new token from the request and from its issuer's permissions.
//!
//! Invariant: no token grants more permissions than its issuer has.

use std::time::Duration;

use tonic::Status;
use tradewind_control::port::caller::{Caller, Right};
use tradewind_identity::hosts::{UNCLAIMED, covers};
use tradewind_identity::name::{Identity, Role, TokenIssuer};
use tradewind_identity::pools::{
    is_pool_pattern, is_port_pattern, only_pools, with_pools, with_ports,
};
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::protocol::group::GROUP_PREFIX;
use tradewind_model::rule::HostPattern;
use tradewind_proto::v1::CreateTokenRequest;
use tradewind_rules::syntax::problems::quoted;
use tradewind_rules::syntax::section::Normal;
use tradewind_rules::syntax::text;

use crate::identity::{ClusterIdentity, LOCAL};

const MAX_TOKEN_LIFETIME: Duration = Duration::from_hours(366 * 24);
/// The maximum length of a token's chain of issuers, so that the token fits into a cookie.
const MAX_ISSUERS: usize = 8;

/// Validates a token request, and returns the identity of the new token's holder with its limits.
pub(super) fn holder(
    caller: Option<&Caller>,
    request: &CreateTokenRequest,
    cluster: &ClusterIdentity,
) -> Result<Identity, Status> {
    if request.write.len().max(request.hosts.len()) > limits::WRITE_PREFIXES {
        let most = limits::WRITE_PREFIXES;
        let detail = format!("a token can list at most {most} prefixes and {most} hosts");
        return Err(Status::invalid_argument(detail));
    }

    check_lengths(&request.region, &request.write)?;
    check_prefixes(caller, &request.write)?;
    let hosts = with_ports(hosts_and_pools(caller, request)?, &ports(caller, request)?);
    check_holder(caller, request)?;

    let role = Role::parse(&request.role).filter(|role| *role != Role::Orchestrator);
    let role = role.ok_or_else(|| {
        Status::invalid_argument("the role must be purger, reader, writer, operator or node")
    })?;

    Ok(Identity {
        cluster: cluster.id,
        role,
        name: holder_name(&request.name)?.to_string(),
        region: request.region.clone(),
        writes: request.write.clone(),
        hosts,
        issued: cluster.issue_time(),
        issuers: issuers(caller)?,
    })
}

pub(super) fn holder_name(text: &str) -> Result<NodeId, Status> {
    NodeId::parse(text)
        .ok_or_else(|| Status::invalid_argument("the name must match [a-z0-9-]{1,63}"))
}

/// Validates the requested lifetime of a token.
pub(super) fn lifetime(valid_ms: u64) -> Result<Duration, Status> {
    let valid = Duration::from_millis(valid_ms);
    if valid.is_zero() || valid > MAX_TOKEN_LIFETIME {
        return Err(Status::invalid_argument(
            "the token lifetime must be between 1 ms and one year",
        ));
    }
    Ok(valid)
}

/// Refuses a region or prefix that is too long. The node table could store it, but not read it
/// back.
pub(super) fn check_lengths(region: &str, prefixes: &[String]) -> Result<(), Status> {
    let most = limits::WORD_BYTES;
    if region.len() > most || prefixes.iter().any(|prefix| prefix.len() > most) {
        let detail = format!("the region and each prefix must be at most {most} bytes");
        return Err(Status::invalid_argument(detail));
    }
    Ok(())
}

/// Returns the issuers whose revocation also revokes the caller's new token. The list is empty for
/// an operator without limits.
fn issuers(caller: Option<&Caller>) -> Result<Vec<TokenIssuer>, Status> {
    let issuers =
        caller.and_then(Caller::limited_to_hosts).map(Identity::chain).unwrap_or_default();
    if issuers.len() > MAX_ISSUERS {
        return Err(Status::permission_denied(format!(
            "a token's issuer chain is limited to {MAX_ISSUERS} issuers; ask {} to issue the token",
            issuers[0].name
        )));
    }
    Ok(issuers)
}

/// Refuses a node token unless the caller is an operator without limits. For other roles, refuses
/// the name of the orchestrator's own `operator.token`.
fn check_holder(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<(), Status> {
    let is_node = request.role == Role::Node.as_str();
    // Require full permissions for a node token, because a node receives all password hashes and
    // private keys, and serves all hosts.
    if is_node
        && let Some(caller) = caller
        && !caller.has(Right::Operate)
    {
        return Err(Status::permission_denied(caller.refusal(Right::Operate)));
    }

    if !is_node && request.name == LOCAL {
        return Err(Status::invalid_argument(format!(
            "the name {LOCAL} is reserved for operator.token on orchestrator machines, which \
             would be revoked along with this token; choose another name"
        )));
    }
    Ok(())
}

/// Refuses prefixes that the caller does not have. An empty prefix is refused too: it would match
/// every rule, and usually comes from an unset shell variable.
fn check_prefixes(caller: Option<&Caller>, wanted: &[String]) -> Result<(), Status> {
    if wanted.iter().any(String::is_empty) {
        let detail = "a prefix must not be empty; omit it to allow all rules";
        return Err(Status::invalid_argument(detail));
    }
    if wanted.iter().any(|prefix| prefix.starts_with(GROUP_PREFIX)) {
        return Err(Status::invalid_argument(format!(
            "a rule id cannot start with {GROUP_PREFIX}"
        )));
    }

    let Some(Caller::Known(identity)) = caller else { return Ok(()) };
    let own = &identity.writes;
    let covers = |wanted: &String| own.iter().any(|own| wanted.starts_with(own));
    if own.is_empty() || !wanted.is_empty() && wanted.iter().all(covers) {
        return Ok(());
    }

    let detail = format!(
        "{identity} can only grant access to rules whose ids start with {}",
        own.join(", ")
    );
    Err(Status::permission_denied(detail))
}

/// Returns `Identity::hosts` for a new token. A token that is requested with only pools gets no
/// host.
fn hosts_and_pools(
    caller: Option<&Caller>,
    request: &CreateTokenRequest,
) -> Result<Vec<String>, Status> {
    let issuer_has_only_pools =
        caller.and_then(Caller::limited_to_hosts).is_some_and(Identity::has_only_pools);
    if issuer_has_only_pools && !request.hosts.is_empty() {
        return Err(Status::permission_denied(
            "cannot grant access to hosts because your token is limited to pools",
        ));
    }

    let hosts = hosts(caller, request)?;
    let pools = pools(caller, request)?;
    let asks_only_pools =
        !request.pools.is_empty() && request.hosts.is_empty() && request.write.is_empty();
    if issuer_has_only_pools || asks_only_pools {
        return Ok(only_pools(&pools));
    }
    Ok(with_pools(hosts, &pools))
}

/// Returns the hosts of a new token, and refuses hosts that the caller does not have. `*` requests
/// all hosts.
fn hosts(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<Vec<String>, Status> {
    let CreateTokenRequest { hosts, write, role, .. } = request;
    if role == Role::Purger.as_str() && hosts.is_empty() {
        let detail = "a purger token requires --host; list the allowed hosts, or pass '*' for all \
                      hosts";
        return Err(Status::invalid_argument(detail));
    }

    let mut wanted = Vec::new();
    let mut wants_all = false;
    for host in hosts {
        if host == "*" {
            wants_all = true;
            continue;
        }
        let pattern = text::host_pattern(host);
        wanted.push(pattern.map_err(|error| Status::invalid_argument(error.detail))?);
    }

    // A caller that is limited to hosts can grant only those.
    let caller_hosts = match caller {
        Some(Caller::Known(identity)) => identity.own_hosts(),
        _ => Vec::new(),
    };
    let grantable: Vec<HostPattern> =
        caller_hosts.iter().filter_map(|host| text::host_pattern(host).ok()).collect();
    let covered = |host: &HostPattern| grantable.iter().any(|own| covers(own, host));
    if !caller_hosts.is_empty() && (wants_all || !wanted.iter().all(covered)) {
        let detail =
            format!("you can only grant access to these hosts: {}", caller_hosts.join(", "));
        return Err(Status::permission_denied(detail));
    }

    // Grant the requested hosts, or else the default. An empty list means all hosts.
    Ok(if wants_all {
        Vec::new()
    } else if !wanted.is_empty() {
        wanted.iter().map(|host| host.normal().into_owned()).collect()
    } else if !caller_hosts.is_empty() {
        caller_hosts
    } else if !write.is_empty() && role != Role::Node.as_str() {
        vec![UNCLAIMED.to_owned()]
    } else {
        Vec::new()
    })
}

/// Returns the ports of a new token, which default to the caller's own. Refuses ports that the
/// caller does not have.
fn ports(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<Vec<String>, Status> {
    let CreateTokenRequest { ports: wanted, hosts, write, role, .. } = request;
    let issuer = caller.and_then(Caller::limited_to_hosts);
    if wanted.is_empty() {
        return Ok(issuer.iter().flat_map(|it| it.ports()).map(str::to_owned).collect());
    }

    if wanted.len() > limits::WRITE_PREFIXES || !wanted.iter().all(|it| is_port_pattern(it)) {
        return Err(Status::invalid_argument(format!(
            "a token can list at most {} ports, each a name such as ssh or a pattern such as \
             'spare-*'",
            limits::WRITE_PREFIXES
        )));
    }
    if role == Role::Node.as_str() || hosts.is_empty() && write.is_empty() {
        return Err(Status::invalid_argument(
            "--port requires --prefix or --host because an unrestricted token already covers all \
             ports",
        ));
    }

    if let Some(Caller::Known(identity)) = caller
        && let Some(foreign) = wanted.iter().find(|pattern| !identity.has_port(pattern))
    {
        let detail = format!(
            "{identity} cannot grant access to port {foreign} because the port is outside its own \
             token's scope"
        );
        return Err(Status::permission_denied(detail));
    }
    Ok(wanted.clone())
}

/// Returns the pools of a new token, which default to the caller's own. Refuses pools that the
/// caller does not have.
fn pools(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<Vec<String>, Status> {
    let wanted = &request.pools;
    if wanted.len() > limits::WRITE_PREFIXES {
        let detail = format!("a token can list at most {} pools", limits::WRITE_PREFIXES);
        return Err(Status::invalid_argument(detail));
    }
    if !wanted.is_empty() && request.role == Role::Node.as_str() {
        return Err(Status::invalid_argument(
            "a node token cannot be limited to pools because nodes serve all pools",
        ));
    }
    if let Some(invalid) = wanted.iter().find(|pattern| !is_pool_pattern(pattern)) {
        return Err(Status::invalid_argument(format!(
            "invalid pool {}: expected a pool name or a pattern such as 'prod/*'",
            quoted(invalid)
        )));
    }

    let Some(Caller::Known(identity)) = caller else { return Ok(wanted.clone()) };
    if let Some(foreign) = wanted.iter().find(|pattern| !identity.has_pool(pattern)) {
        let detail = format!(
            "{identity} cannot grant access to pool {foreign} because the pool is outside its own \
             token's scope"
        );
        return Err(Status::permission_denied(detail));
    }

    Ok(if wanted.is_empty() {
        identity.pools().map(str::to_owned).collect()
    } else {
        wanted.clone()
    })
}
