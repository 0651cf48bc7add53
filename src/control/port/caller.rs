//! The callers of a control port, and their permissions.
//!
//! One table lists the right that each endpoint and RPC requires. An unlisted endpoint requires an
//! operator without limits. docs/reference/permissions.md shows the table, and a test compares the
//! table with the endpoints that are served.

use bytes::Bytes;
use http::Method;
use tradewind_identity::name::{Identity, Role};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_model::record_kind::RecordKind;

use super::host_permissions::has_hosts_of;

/// The sender of a request, as identified by its credentials.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A caller with the cluster token, or any caller if the port requires no token. Has all
    /// permissions.
    Trusted,
    /// A caller with its own certificate or token.
    Known(Identity),
    /// A node with an expired certificate, which may only renew that certificate.
    Expired(Identity),
    /// A caller without credentials.
    Nobody,
}

/// The permission that an endpoint requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Requires no credentials.
    Open,
    /// Allows reading the definitions of the gRPC services. Every role has this right, because a
    /// generic client such as grpcurl needs them.
    Describe,
    /// Allows reading the state of the fleet.
    Read,
    /// Allows purging the cache. The endpoint limits each purge to the token's prefixes and hosts.
    Purge,
    /// Allows writing rules.
    Write,
    /// Requires an operator. The endpoint checks the request against the token's prefixes and
    /// hosts.
    OperateOwn,
    /// Allows changes that affect all hosts. Requires an operator who is not limited to prefixes or
    /// hosts.
    Operate,
    /// Requires a node.
    Node,
    /// Allows sending a digest (a summary of the sender's rules) to a node. Nodes and operators
    /// have this right, but an operator only receives the result of the comparison.
    Compare,
    /// Requires a node, whose certificate may have expired.
    Renew,
    /// Requires a group token, which the endpoint checks itself. No other endpoint accepts such a
    /// token.
    GroupToken,
}

/// A control port that speaks HTTP.
#[derive(Clone, Copy, Debug)]
pub enum ControlPort {
    /// The HTTP port of an orchestrator.
    Orchestrator,
    /// The peer port of a node.
    Peer,
}

impl Caller {
    /// Whether this caller has `right`. Use `may_write` to check the access to a specific rule.
    pub fn has(&self, right: Right) -> bool {
        match self {
            _ if right == Right::Open => true,
            Caller::Trusted => true,
            Caller::Expired(_) => right == Right::Renew,
            Caller::Nobody => false,
            Caller::Known(identity @ Identity { role, .. }) => match right {
                Right::Open | Right::Describe => true,
                Right::Read => *role != Role::Purger,
                Right::Purge => *role != Role::Reader,
                // Nodes may write, because they forward the writes that their peer ports receive.
                Right::Write => !matches!(role, Role::Purger | Role::Reader),
                Right::OperateOwn => matches!(role, Role::Operator | Role::Orchestrator),
                Right::Operate => self.has(Right::OperateOwn) && !identity.is_limited(),
                Right::Node | Right::Renew => *role == Role::Node,
                Right::Compare => self.has(Right::Node) || self.has(Right::OperateOwn),
                Right::GroupToken => false,
            },
        }
    }

    /// Returns the error message for a caller that lacks `right`.
    pub fn refusal(&self, right: Right) -> String {
        if right == Right::Operate && self.has(Right::OperateOwn) {
            return format!(
                "{self} may not perform this action because it affects all hosts; use an \
                 operator token without --prefix or --host"
            );
        }
        format!("{self} may not perform this action")
    }

    /// Whether this caller may write a rule with this id.
    pub fn may_write(&self, id: &str) -> bool {
        match self {
            _ if RecordKind::of(id) != RecordKind::Rule => false,
            Caller::Trusted => true,
            // Only an unlimited operator or a node may write a drain rule. A node does so on behalf
            // of an operator whose right it has checked.
            _ if is_drain_rule_id(id) && !self.has(Right::Operate) && !self.has(Right::Node) => {
                false
            }
            Caller::Known(identity) => self.has(Right::Write) && identity.may_write(id),
            Caller::Expired(_) | Caller::Nobody => false,
        }
    }

    /// Returns the caller's identity if its token limits its hosts or pools.
    ///
    /// A token that is limited to prefixes counts too, because that also limits its pools. This
    /// does not apply to nodes, which serve all hosts and pools anyway.
    pub fn limited_to_hosts(&self) -> Option<&Identity> {
        match self {
            Caller::Known(identity) if !identity.hosts.is_empty() => Some(identity),
            Caller::Known(identity) if identity.is_limited() && identity.role != Role::Node => {
                Some(identity)
            }
            _ => None,
        }
    }

    /// Whether this caller may see the secrets in a rule's `data`. Nodes need them to serve
    /// requests, and the rule's writers need them to edit the rule.
    pub fn sees(&self, id: &str, data: &Bytes) -> bool {
        let has_hosts = || self.limited_to_hosts().is_none_or(|own| has_hosts_of(own, data));
        self.certificate().is_some() || self.may_write(id) && has_hosts()
    }

    /// The name of a person or a program, for the history of rules.
    pub fn author(&self) -> Option<&str> {
        match self {
            Caller::Known(identity) if identity.role < Role::Node => Some(&identity.name),
            _ => None,
        }
    }

    /// Replaces the author of a commit note with the name in the caller's credential, if the caller
    /// is a person or a program.
    pub fn sign(&self, said: CommitNote) -> CommitNote {
        match self.author() {
            Some(author) => CommitNote::new(author, said.message()).forced(said.is_forced()),
            None => said,
        }
    }

    /// Replaces the author of a commit note at a node's peer port. Unlike `sign`, this also applies
    /// to nodes, so that a node can only write in its own name there.
    pub fn sign_at_node(&self, said: CommitNote) -> CommitNote {
        match self {
            Caller::Known(identity) => {
                CommitNote::new(&identity.name, said.message()).forced(said.is_forced())
            }
            _ => said,
        }
    }

    /// Returns the identity in the caller's certificate if the caller is a node.
    pub fn certificate(&self) -> Option<&Identity> {
        match self {
            Caller::Known(identity) if identity.role == Role::Node => Some(identity),
            _ => None,
        }
    }
}

impl std::fmt::Display for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Caller::Trusted => f.write_str("a caller with the cluster token"),
            Caller::Known(identity) => identity.fmt(f),
            Caller::Expired(identity) => write!(f, "{identity}, whose certificate has expired,"),
            Caller::Nobody => f.write_str("a caller without credentials"),
        }
    }
}

impl ControlPort {
    /// Lists the port's endpoints, such as `GET /v1/configuration/{}`.
    pub(crate) fn endpoints(self) -> Vec<String> {
        self.table().map(|(method, path, _)| format!("{method} {path}")).collect()
    }

    /// Whether the port has this endpoint.
    pub fn serves(self, method: &Method, path: &str) -> bool {
        find(self.table(), method, path).is_some()
    }

    fn table(self) -> impl Iterator<Item = &'static Endpoint> {
        let own = match self {
            ControlPort::Orchestrator => ORCHESTRATOR,
            ControlPort::Peer => PEER,
        };
        own.iter().chain(BOTH)
    }
}

/// Returns the right that an endpoint requires.
pub fn required(method: &Method, path: &str) -> Right {
    find(permissions(), method, path).unwrap_or(Right::Operate)
}

fn find(
    mut table: impl Iterator<Item = &'static Endpoint>,
    method: &Method,
    path: &str,
) -> Option<Right> {
    let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
    let entry =
        table.find(|(known, pattern, _)| *known == method && matches_pattern(pattern, path));
    entry.map(|(_, _, right)| *right)
}

/// Whether `path` matches `pattern`, in which `{}` matches one segment.
pub(super) fn matches_pattern(pattern: &str, path: &str) -> bool {
    let mut parts = pattern.split('/');
    let mut found = path.split('/');

    loop {
        match (parts.next(), found.next()) {
            (None, None) => return true,
            (Some("{}"), Some(part)) if !part.is_empty() => {}
            (Some(part), Some(found)) if part == found => {}
            _ => return false,
        }
    }
}

/// Iterates over the endpoints of all ports.
fn permissions() -> impl Iterator<Item = &'static Endpoint> {
    [BOTH, ORCHESTRATOR, PEER, GRPC].into_iter().flatten()
}

/// A method, a path, and the right that they require.
type Endpoint = (&'static str, &'static str, Right);

/// The endpoints that both HTTP ports have.
const BOTH: &[Endpoint] = &[
    ("GET", "/", Right::Open),
    ("GET", "/page/{}", Right::Open),
    ("GET", "/page/{}/{}", Right::Open),
    ("GET", "/login", Right::Open),
    ("POST", "/login", Right::Open),
    ("POST", "/logout", Right::Open),
    ("GET", "/livez", Right::Open),
    ("GET", "/readyz", Right::Open),
    ("GET", "/healthz", Right::Open),
    ("GET", "/version", Right::Open),
    ("GET", "/openapi.json", Right::Open),
    ("GET", "/metrics", Right::Read),
    ("GET", "/v1/fleet", Right::Read),
    ("GET", "/v1/fleet/events", Right::Read),
    ("GET", "/v1/explain", Right::Read),
    ("POST", "/v1/purge", Right::Purge),
    ("GET", "/v1/purges", Right::Read),
];

const ORCHESTRATOR: &[Endpoint] = &[
    ("GET", "/v1/rules", Right::Read),
    ("GET", "/v1/nodes", Right::Read),
    ("GET", "/v1/scrape-targets", Right::Read),
    ("GET", "/v1/propagation", Right::Read),
    ("GET", "/v1/history", Right::Read),
    ("GET", "/v1/changes", Right::Read),
    ("GET", "/v1/ended-problems", Right::Read),
    ("GET", "/v1/nodes/{}/requests", Right::Read),
    ("POST", "/v1/silences", Right::OperateOwn),
    ("POST", "/v1/nodes/{}/drain", Right::Operate),
    ("POST", "/v1/nodes/{}/undrain", Right::Operate),
    ("POST", "/v1/regions/{}/drain", Right::Operate),
    ("POST", "/v1/regions/{}/undrain", Right::Operate),
    ("POST", "/v1/maintenance/{}/on", Right::Write),
    ("POST", "/v1/maintenance/{}/off", Right::Write),
    ("POST", "/v1/revisions/{}/rollback", Right::Write),
    ("POST", "/v1/rules/{}/rollback", Right::Write),
];

const PEER: &[Endpoint] = &[
    ("GET", "/v1/configuration", Right::Read),
    ("POST", "/v1/configuration", Right::Write),
    ("GET", "/v1/configuration/{}", Right::Read),
    ("POST", "/v1/configuration/{}", Right::Write),
    ("DELETE", "/v1/configuration/{}", Right::Write),
    ("POST", "/v1/configuration-update", Right::Compare),
    ("GET", "/v1/usage", Right::Node),
    ("POST", "/v1/usage", Right::Node),
    ("GET", "/v1/neighbours", Right::Read),
    ("GET", "/v1/relays", Right::Read),
    ("GET", "/v1/parents", Right::Read),
    ("GET", "/v1/latency-info", Right::Read),
    ("GET", "/v1/status", Right::Read),
    ("GET", "/v1/events", Right::Read),
    ("GET", "/v1/requests", Right::Read),
    ("GET", "/v1/traffic", Right::Read),
    ("GET", "/v1/sealing-keys", Right::Node),
    ("GET", "/v1/seed/status", Right::GroupToken),
    ("GET", "/v1/seed/ledger", Right::GroupToken),
    ("GET", "/v1/seed/overrides", Right::GroupToken),
    ("GET", "/v1/seed/sealing-keys", Right::GroupToken),
    ("POST", "/v1/drain", Right::Operate),
    ("POST", "/v1/undrain", Right::Operate),
];

const GRPC: &[Endpoint] = &[
    ("POST", "/grpc.health.v1.Health/Check", Right::Open),
    ("POST", "/grpc.health.v1.Health/List", Right::Open),
    ("POST", "/grpc.health.v1.Health/Watch", Right::Open),
    ("POST", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Right::Describe),
    ("POST", "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Right::Describe),
    ("POST", "/tradewind.v1.CertificateService/AddCertificates", Right::OperateOwn),
    ("POST", "/tradewind.v1.CertificateService/GetSealingKeys", Right::Node),
    ("POST", "/tradewind.v1.CertificateService/ListCertificates", Right::Read),
    ("POST", "/tradewind.v1.CertificateService/PutCertificate", Right::Write),
    ("POST", "/tradewind.v1.CertificateService/RemoveCertificate", Right::OperateOwn),
    ("POST", "/tradewind.v1.CertificateService/RemoveUploads", Right::Write),
    ("POST", "/tradewind.v1.CertificateService/RenewCertificate", Right::OperateOwn),
    ("POST", "/tradewind.v1.CertificateService/RequestCertificate", Right::Node),
    ("POST", "/tradewind.v1.ControlService/DiscardArchived", Right::OperateOwn),
    ("POST", "/tradewind.v1.ControlService/ListArchived", Right::Read),
    ("POST", "/tradewind.v1.ControlService/Recover", Right::Operate),
    ("POST", "/tradewind.v1.ControlService/RestoreArchived", Right::OperateOwn),
    ("POST", "/tradewind.v1.FleetService/ForgetGroup", Right::Operate),
    ("POST", "/tradewind.v1.FleetService/ForgetNode", Right::Operate),
    ("POST", "/tradewind.v1.FleetService/GetFleet", Right::Read),
    ("POST", "/tradewind.v1.FleetService/GetPropagation", Right::Read),
    ("POST", "/tradewind.v1.FleetService/ListNodes", Right::Read),
    ("POST", "/tradewind.v1.FleetService/SetDraining", Right::Operate),
    ("POST", "/tradewind.v1.FleetService/WaitForRules", Right::Read),
    ("POST", "/tradewind.v1.FollowService/Follow", Right::Node),
    ("POST", "/tradewind.v1.IdentityService/CreateGroupToken", Right::Operate),
    ("POST", "/tradewind.v1.IdentityService/CreateToken", Right::OperateOwn),
    ("POST", "/tradewind.v1.IdentityService/Join", Right::Open),
    ("POST", "/tradewind.v1.IdentityService/ListKeys", Right::Read),
    ("POST", "/tradewind.v1.IdentityService/ListTokens", Right::OperateOwn),
    ("POST", "/tradewind.v1.IdentityService/Renew", Right::Renew),
    ("POST", "/tradewind.v1.IdentityService/RetireKeys", Right::Operate),
    ("POST", "/tradewind.v1.IdentityService/Revoke", Right::Operate),
    ("POST", "/tradewind.v1.IdentityService/RevokeGroup", Right::Operate),
    ("POST", "/tradewind.v1.ProblemService/ListProblems", Right::Read),
    ("POST", "/tradewind.v1.ProblemService/ListSilences", Right::Read),
    ("POST", "/tradewind.v1.ProblemService/SetSilence", Right::OperateOwn),
    ("POST", "/tradewind.v1.ProblemService/TestNotification", Right::Operate),
    ("POST", "/tradewind.v1.PurgeService/ListPurges", Right::Read),
    ("POST", "/tradewind.v1.PurgeService/Purge", Right::Purge),
    ("POST", "/tradewind.v1.RelayService/Relay", Right::Operate),
    ("POST", "/tradewind.v1.RolloutService/ControlRollout", Right::Write),
    ("POST", "/tradewind.v1.RolloutService/ListRollouts", Right::Read),
    ("POST", "/tradewind.v1.RolloutService/StageRules", Right::Write),
    ("POST", "/tradewind.v1.RuleService/ApplyRules", Right::Write),
    ("POST", "/tradewind.v1.RuleService/DeleteRule", Right::Write),
    ("POST", "/tradewind.v1.RuleService/FindNeverMatching", Right::Read),
    ("POST", "/tradewind.v1.RuleService/GetRule", Right::Read),
    ("POST", "/tradewind.v1.RuleService/GetRuleHistory", Right::Read),
    ("POST", "/tradewind.v1.RuleService/ListRecentChanges", Right::Read),
    ("POST", "/tradewind.v1.RuleService/ListRules", Right::Read),
    ("POST", "/tradewind.v1.RuleService/ListRulesChangedSince", Right::Read),
    ("POST", "/tradewind.v1.RuleService/PutRule", Right::Write),
    ("POST", "/tradewind.v1.RuleService/ValidateRules", Right::Read),
    ("POST", "/tradewind.v1.RuleService/WatchRules", Right::Read),
    ("POST", "/tradewind.v1.SyncService/SendHeartbeat", Right::Write),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;
    use prost_types::FileDescriptorSet;
    use tradewind_model::ids::ClusterId;
    use tradewind_model::moment::WallTime;
    use tradewind_test_support::repository_path;

    use super::*;

    fn with_prefixes(role: Role, writes: Vec<String>) -> Caller {
        let (name, region) = ("a".to_owned(), String::new());
        let (cluster, issued) = (ClusterId([0; 32]), WallTime(0));
        let hosts = Vec::new();
        Caller::Known(Identity {
            cluster,
            role,
            name,
            region,
            writes,
            hosts,
            issued,
            issuers: Vec::new(),
        })
    }

    fn known(role: Role) -> Caller {
        with_prefixes(role, Vec::new())
    }

    fn limited(role: Role) -> Caller {
        with_prefixes(role, vec!["shop-".to_owned()])
    }

    /// Each RPC and each route is in the table, and the table has no other.
    #[test]
    fn permission_table_matches_served_endpoints() {
        let mut served: BTreeSet<String> = BTreeSet::new();
        let ours = FileDescriptorSet::decode(tradewind_proto::v1::DESCRIPTORS).unwrap();
        for file in &ours.file {
            for service in &file.service {
                for method in &service.method {
                    let (package, service) = (file.package(), service.name());
                    served.insert(format!("/{package}.{service}/{}", method.name()));
                }
            }
        }

        let sources = [
            "src/control/port/page/mod.rs",
            "src/orchestrator/http/router.rs",
            "src/orchestrator/http/dashboard_actions.rs",
            "src/node/peer_server/mod.rs",
        ];
        for file in sources {
            let source = std::fs::read_to_string(repository_path(file)).unwrap();
            for part in source.split(".route(").skip(1) {
                let path = part.split('"').nth(1).unwrap();
                let parts = path.split('/').map(|it| if it.starts_with('{') { "{}" } else { it });
                served.insert(parts.collect::<Vec<_>>().join("/"));
            }
        }

        let listed = permissions().map(|(_, path, _)| (*path).to_owned());
        let listed: BTreeSet<String> = listed.filter(|path| !path.starts_with("/grpc.")).collect();
        assert_eq!(listed, served);
    }

    /// `UPDATE_EXPECT=1 cargo test -p tradewind-control caller` rewrites the table.
    #[test]
    fn documented_permissions_match_code() {
        let callers = [
            ("no credentials", Caller::Nobody),
            ("reader", known(Role::Reader)),
            ("writer", known(Role::Writer)),
            ("limited operator", limited(Role::Operator)),
            ("operator", known(Role::Operator)),
            ("node", known(Role::Node)),
            ("purger", known(Role::Purger)),
        ];

        let mut rows = std::collections::BTreeMap::<_, Vec<String>>::new();
        for (method, path, right) in permissions() {
            let allowed = callers.iter().filter(|(_, caller)| caller.has(*right));
            let names: Vec<&str> = allowed.map(|(name, _)| *name).collect();
            rows.entry((names.len(), names)).or_default().push(format!("`{method} {path}`"));
        }

        let mut table = String::from("| allowed callers | requests |\n|---|---|\n");
        for ((count, names), requests) in rows.iter().rev() {
            let names = if *count == 0 { "none of these".to_owned() } else { names.join(", ") };
            table.push_str(&format!("| {names} | {} |\n", requests.join(" <br>")));
        }

        let path = repository_path("docs/reference/permissions.md");
        let manual = std::fs::read_to_string(&path).unwrap();
        let from = manual.find("| allowed callers |").unwrap();
        let shown = manual[from..].split_inclusive('\n').take_while(|line| line.starts_with('|'));
        let shown: String = shown.collect();
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(path, manual.replace(&shown, &table)).unwrap();
        } else {
            assert_eq!(shown, table);
        }
    }

    #[test]
    fn draining_region_requires_unrestricted_operator() {
        let id = "tradewind.drain.sin";
        assert!(known(Role::Operator).may_write(id) && known(Role::Node).may_write(id));
        let limited = with_prefixes(Role::Operator, vec!["tradewind.".to_owned()]);
        assert!(!known(Role::Writer).may_write(id) && !limited.may_write(id));
    }

    #[test]
    fn unlisted_endpoints_require_operator_role() {
        assert_eq!(required(&Method::HEAD, "/v1/configuration/shop"), Right::Read);
        assert_eq!(required(&Method::GET, "/v1/configuration/"), Right::Operate);
        assert_eq!(required(&Method::PUT, "/v1/configuration"), Right::Operate);
    }

    #[test]
    fn rule_writes_are_limited_by_role_and_prefix() {
        assert!(!Caller::Trusted.may_write("tradewind.revoked.node.fra1"), "it would revoke");

        let writer = limited(Role::Writer);
        assert!(!writer.may_write("blog") && writer.may_write("shop-a"));
        assert!(!known(Role::Reader).may_write("blog"));
    }
}
