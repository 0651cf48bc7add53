//! The identity of a certificate's holder, which the certificate contains as a URI.
//!
//! `tradewind://CLUSTER/node/fra1?issued=1700000000000&region=fra&write=shop-`

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::marks::{JOINED, revocation_of_node, revocation_of_person};
use tradewind_model::ledger::writer::{WriterCertificate, may_write};
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::group::GroupMembership;

/// The holder of a certificate or of an access token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub role: Role,
    /// The name of a node or of a person.
    pub name: String,
    /// The region of a node; empty if it has none.
    pub region: String,
    /// The prefixes of the rule ids that the holder may write. An empty list allows any id. For a
    /// node in a group, the first entry names the group instead (`model::protocol::group`).
    pub writes: Vec<String>,
    /// The hosts that the holder's rules may match. An empty list allows any host (see the module
    /// `hosts`). The list also contains the holder's pools (see the module `pools`).
    pub hosts: Vec<String>,
    /// When the certificate or token was issued, in the ledger's time: just after the newest ledger
    /// record at that moment. Comparing it with the time of a revocation record therefore does not
    /// depend on clocks.
    pub issued: WallTime,
    /// The operators with limited permissions whose tokens led to this one, earliest first.
    /// Revoking any of them also revokes this token. The token itself carries the list, because a
    /// store that was restored from a backup may lack the token's record.
    pub issuers: Vec<TokenIssuer>,
}

/// An operator with limited permissions, whose token was used to issue another token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenIssuer {
    pub name: String,
    /// The `Identity::issued` of the operator's token.
    pub issued: WallTime,
}

/// The permissions of a holder. `Writer` includes `Purger` and `Reader`, and `Operator` includes
/// `Writer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Only purges the cache.
    Purger,
    /// Reads everything.
    Reader,
    /// Writes rules.
    Writer,
    /// Administers the fleet.
    Operator,
    /// Follows orchestrators, and exchanges rules with other nodes.
    Node,
    /// Signs rules and answers nodes.
    Orchestrator,
}

impl Role {
    const ALL: [Role; 6] =
        [Role::Purger, Role::Reader, Role::Writer, Role::Operator, Role::Node, Role::Orchestrator];

    pub fn as_str(self) -> &'static str {
        match self {
            Role::Purger => "purger",
            Role::Reader => "reader",
            Role::Writer => "writer",
            Role::Operator => "operator",
            Role::Node => "node",
            Role::Orchestrator => "orchestrator",
        }
    }

    pub fn parse(text: &str) -> Option<Role> {
        Role::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

impl Identity {
    /// The id of this holder's revocation record, which revokes all earlier tokens and certificates
    /// of the holder.
    pub fn revocation(&self) -> Option<RuleId> {
        revocation(self.role, &self.name)
    }

    /// Returns the group of a node that joined with a group token.
    pub fn group(&self) -> Option<GroupMembership> {
        if self.role == Role::Node { GroupMembership::among(&self.writes) } else { None }
    }

    /// Whether the holder, the holder's group or one of the issuers has been revoked. `written`
    /// returns the time at which a ledger record was written.
    pub fn is_revoked(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> bool {
        let ends = |revocation: Option<RuleId>, issued: WallTime| {
            revocation.and_then(|id| written(&id)).is_some_and(|at| at >= issued)
        };
        ends(self.revocation(), self.issued)
            || self.issuers.iter().any(|it| ends(revocation_of_person(&it.name), it.issued))
            || self.group().is_some_and(|group| group.is_revoked(&written))
    }

    /// Returns the token's issuers followed by its holder, with each name once. Tokens with the
    /// same first entry belong to one team.
    pub fn chain(&self) -> Vec<TokenIssuer> {
        let mut chain = self.issuers.clone();
        if chain.iter().all(|issuer| issuer.name != self.name) {
            chain.push(TokenIssuer { name: self.name.clone(), issued: self.issued });
        }
        chain
    }

    /// The id of the ledger record that stores when a node with this name last joined.
    pub fn joining(&self) -> Option<RuleId> {
        RuleId::parse(&format!("{JOINED}{}", self.name))
    }

    /// Whether the holder may write a rule with this id.
    pub fn may_write(&self, id: &str) -> bool {
        may_write(&self.writes, id)
    }

    /// Whether the holder is limited to certain id prefixes, hosts or pools.
    pub fn is_limited(&self) -> bool {
        !self.writes.is_empty() || !self.hosts.is_empty()
    }

    pub fn uri(&self) -> String {
        let Identity { cluster, role, name, region, writes, hosts, issued, issuers } = self;
        let role = role.as_str();
        let name = encoded(name);
        let mut uri = format!("{SCHEME}{cluster}/{role}/{name}?issued={}", issued.0);

        let pairs = Some(("region", region)).filter(|(_, region)| !region.is_empty());
        let pairs = pairs.into_iter().chain(writes.iter().map(|start| ("write", start)));
        let pairs = pairs.chain(hosts.iter().map(|host| ("host", host)));
        for (key, value) in pairs {
            uri.push_str(&format!("&{key}={}", encoded(value)));
        }
        for TokenIssuer { name, issued } in issuers {
            uri.push_str(&format!("&issuer={}:{}", issued.0, encoded(name)));
        }

        uri
    }

    pub fn parse(uri: &str) -> Option<Identity> {
        let rest = uri.strip_prefix(SCHEME)?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));

        // The path is `CLUSTER/ROLE/NAME`.
        let mut parts = path.split('/');
        let cluster = parts.next()?;
        let role = parts.next()?;
        let name = parts.next()?;
        if parts.next().is_some() {
            return None;
        }

        let mut identity = Identity {
            cluster: parse_cluster(cluster)?,
            role: Role::parse(role)?,
            name: decoded(name)?,
            region: String::new(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: WallTime(0),
            issuers: Vec::new(),
        };

        // The query holds the other fields.
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=')? {
                ("issued", value) => identity.issued = WallTime(value.parse().ok()?),
                ("region", value) => identity.region = decoded(value)?,
                ("write", value) => identity.writes.push(decoded(value)?),
                ("host", value) => identity.hosts.push(decoded(value)?),
                ("issuer", value) => {
                    let (issued, name) = value.split_once(':')?;
                    let issued = WallTime(issued.parse().ok()?);
                    identity.issuers.push(TokenIssuer { name: decoded(name)?, issued });
                }
                // Refuse an unknown parameter, because it may be a restriction from a later
                // release.
                _ => return None,
            }
        }

        Some(identity)
    }
}

impl From<&WriterCertificate> for Identity {
    fn from(certificate: &WriterCertificate) -> Identity {
        let WriterCertificate { cluster, name, writes, hosts, issued, .. } = certificate.clone();
        Identity {
            cluster,
            role: Role::Writer,
            name,
            region: String::new(),
            writes,
            hosts,
            issued,
            issuers: Vec::new(),
        }
    }
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.role.as_str(), self.name)
    }
}

/// The id of a holder's revocation record, which revokes all earlier tokens and certificates of the
/// holder.
///
/// Nodes have their own namespace, and all roles of people share another. Orchestrators hold the
/// cluster key and cannot be revoked, not even by revoking a person with the same name.
pub fn revocation(role: Role, name: &str) -> Option<RuleId> {
    match role {
        Role::Purger | Role::Reader | Role::Writer | Role::Operator => revocation_of_person(name),
        Role::Node => revocation_of_node(name),
        Role::Orchestrator => None,
    }
}

/// Parses 64 hexadecimal digits.
pub(super) fn parse_cluster(text: &str) -> Option<ClusterId> {
    tradewind_model::ledger::key::PublicKey::parse(text).map(|key| ClusterId(key.0))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn decoded(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(std::borrow::Cow::into_owned)
}

pub(super) const SCHEME: &str = "tradewind://";
/// The characters that are percent-encoded in an identity's URI.
const RESERVED: &AsciiSet =
    &CONTROLS.add(b' ').add(b'%').add(b'/').add(b'?').add(b'#').add(b'&').add(b'=').add(b'"');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoking_user_does_not_revoke_orchestrator() {
        assert!(revocation(Role::Reader, "orchestrator").is_some());
        assert_eq!(revocation(Role::Orchestrator, "orchestrator"), None);
    }

    fn identity(name: &str, region: &str, writes: &[&str]) -> Identity {
        Identity {
            cluster: ClusterId([0xab; 32]),
            role: Role::Writer,
            name: name.to_owned(),
            region: region.to_owned(),
            writes: writes.iter().map(ToString::to_string).collect(),
            hosts: vec!["*.shop.example".to_owned()],
            issued: WallTime(7),
            issuers: vec![TokenIssuer { name: "lead".to_owned(), issued: WallTime(3) }],
        }
    }

    #[test]
    fn identity_round_trips_through_uri() {
        for one in [identity("anna", "", &[]), identity("a/b?c=d&é", "eu west", &["shop-", "a=b&"])]
        {
            assert_eq!(Identity::parse(&one.uri()), Some(one.clone()), "{}", one.uri());
        }
    }

    #[test]
    fn malformed_identity_uri_is_rejected() {
        let uri = identity("anna", "", &["shop-"]).uri();
        for wrong in [
            uri.replace("tradewind", "http"),
            uri.replace("writer", "king"),
            format!("{uri}&expires=1"),
            uri.replace("anna", "anna/x"),
            uri.replace("abab", "ab"),
        ] {
            assert_eq!(Identity::parse(&wrong), None, "{wrong}");
        }
    }

    #[test]
    fn rule_prefixes_restrict_write_permission() {
        assert!(identity("a", "", &["shop-"]).may_write("shop-api"));
        assert!(!identity("a", "", &["shop-"]).may_write("shop"));
        assert!(identity("a", "", &[]).may_write("shop"));
    }
}
