//! The identity service: join tokens become certificates, persons get tokens, and both are revoked.
//!
//! A used join token and a revocation are records of the ledger, so a restored store keeps them once
//! the fleet has told it, and nodes know them, too.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tradewind_control::port::caller::{Caller, Right};
use tradewind_engine::commits::write::Write;
use tradewind_engine::commits::write_error::WriteError;
use tradewind_model::commit_note::CommitNote;
use tradewind_model::group::GROUP_PREFIX;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::key::PublicKey;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::marks::retirement_of_key;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::HostPattern;
use tradewind_platform::identity::authority::Authority;
use tradewind_platform::identity::grant::Grant;
use tradewind_platform::identity::group_token::JoinToken;
use tradewind_platform::identity::hosts::{UNCLAIMED, covers};
use tradewind_platform::identity::name::{Identity, Role, revocation};
use tradewind_platform::identity::pools::{is_pool_pattern, with_pools};
use tradewind_proto::v1::identity_service_server::IdentityService;
use tradewind_proto::v1::{
    ClusterKey, CreateGroupTokenRequest, CreateTokenRequest, CreateTokenResponse, JoinRequest,
    JoinResponse, ListKeysRequest, ListKeysResponse, RenewRequest, RenewResponse,
    RetireKeysRequest, RetireKeysResponse, RevokeGroupRequest, RevokeGroupResponse, RevokeRequest,
    RevokeResponse,
};
use tradewind_rules::schema::problems::quoted;
use tradewind_rules::schema::section::Normal;
use tradewind_rules::schema::text;

use super::grpc_connection::remote_ip;
use super::{Reply, status};
use crate::certificates::replacement::{Exposed, replace_all};
use crate::command::DriverError;
use crate::fleet::state::FleetState;
use crate::identity::{ClusterIdentity, LOCAL};
use crate::records::Records;

/// Issues what the CA certifies.
pub(crate) struct Identities {
    pub(crate) records: Arc<Records>,
    pub(crate) fleet: Arc<FleetState>,
    pub(crate) cluster: Arc<ClusterIdentity>,
    /// The gRPC URLs of all orchestrators that share a log.
    pub(crate) members: watch::Receiver<Vec<String>>,
    /// When a refusal was logged last.
    pub(crate) logged: Mutex<Option<Instant>>,
}

impl Identities {
    pub(super) fn authority(&self) -> Result<&Authority, Status> {
        self.cluster.authority.as_deref().ok_or_else(|| {
            let detail = "this cluster has no CA: start the orchestrator with --advertise";
            Status::failed_precondition(detail)
        })
    }

    /// Logs why a node may not join; at most once in a few seconds, as this call needs no credentials.
    pub(super) fn log_refusal(&self, why: &str) {
        let mut logged = self.logged.locked();
        if logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(why, "refused a node that wants to join");
        }
    }

    fn refuse_join(&self, why: &str) -> Status {
        self.log_refusal(why);
        Status::unauthenticated(why)
    }

    pub(super) fn written(&self, id: &RuleId) -> Option<WallTime> {
        self.records.view().written(id)
    }

    /// The gRPC ports of the running orchestrators, `HOST:PORT`, this one first.
    pub(super) fn addresses(&self) -> Vec<String> {
        let own = self.cluster.advertised.clone().unwrap_or_default();
        let members = self.members.borrow();
        let others = members.iter().filter_map(|url| url.strip_prefix("http://"));
        let others = others.filter(|address| *address != own).map(str::to_owned);
        std::iter::once(own.clone()).chain(others).take(MAX_ADDRESSES).collect()
    }

    /// Whether a certificate for this name counts.
    fn is_certified(&self, identity: &Identity) -> bool {
        let joined = identity.joining().and_then(|id| self.written(&id));
        let revoked = identity.revocation().and_then(|id| self.written(&id));
        joined > revoked
    }

    /// Adds records that are no rules.
    pub(super) async fn mark(
        &self,
        marks: Vec<RuleId>,
        why: &str,
        author: &str,
    ) -> Result<(), Status> {
        let write = Write { marks, note: CommitNote::new(author, why), ..Write::default() };
        self.records.write(write).await.map(drop).map_err(|error| status::failed(&error))
    }

    fn certify(&self, identity: &Identity, key: &[u8]) -> Result<Vec<bytes::Bytes>, Status> {
        check_key(key)?;
        let issued = self.authority()?.certify(identity, key, &[], NODE_CERTIFICATE);
        let chain = issued.map_err(|error| {
            tracing::error!(%error, "a certificate cannot be issued");
            Status::internal("the certificate cannot be issued")
        })?;
        Ok(chain
            .iter()
            .map(|one: &CertificateDer<'_>| bytes::Bytes::copy_from_slice(one))
            .collect())
    }

    /// Uses up the join token of one node, and gives the identity of that node.
    async fn admit_node(&self, grant: Grant, public_key: &[u8]) -> Result<Identity, Status> {
        let refuse = |why: &str| self.refuse_join(why);
        let (keys, now) = (self.cluster.valid_keys(), self.records.clock.wall());
        grant.check_validity((self.cluster.id, &keys), now).map_err(|bad| refuse(bad.as_str()))?;
        let joined = grant.identity.joining();
        let joined = joined.ok_or_else(|| Status::internal("the token has no name"))?;
        if grant.identity.is_revoked(|id| self.written(id)) {
            return Err(refuse("the join token was revoked: make another one"));
        }
        check_key(public_key)?;
        // The token is used before anything is certified: another orchestrator may have it, too.
        let since = Some(grant.identity.issued);
        let note = CommitNote::new("", &format!("node {} joined", grant.identity.name));
        let write = Write { marks: vec![joined], unmarked_since: since, note, ..Write::default() };
        match self.records.write(write).await {
            Ok(_) => {}
            Err(DriverError::Write(WriteError::Marked)) => {
                return Err(refuse(
                    "the join token was used already, or another node has joined with this name \
                     since: make another token",
                ));
            }
            Err(error) => return Err(status::failed(&error)),
        }
        Ok(Identity { issued: self.cluster.issue_time(), ..grant.identity })
    }
}

#[tonic::async_trait]
impl IdentityService for Identities {
    async fn join(&self, request: Request<JoinRequest>) -> Reply<JoinResponse> {
        let caller = caller_address(&request)?;
        let JoinRequest { token, public_key } = request.into_inner();
        let identity = match JoinToken::read(&token) {
            Ok(JoinToken::Group(token)) => self.admit_to_group(&token, &public_key, caller)?,
            Ok(JoinToken::Node(grant)) => self.admit_node(*grant, &public_key).await?,
            Err(bad) => return Err(self.refuse_join(bad.as_str())),
        };
        let certificates = self.certify(&identity, &public_key)?;
        tracing::info!(node = %identity.name, region = %identity.region, "a node joined");
        Ok(Response::new(JoinResponse { certificates }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Reply<RenewResponse> {
        let caller = request.extensions().get::<Caller>();
        let identity = match caller {
            Some(Caller::Known(identity) | Caller::Expired(identity)) => identity.clone(),
            _ => return Err(Status::permission_denied("only the holder renews a certificate")),
        };
        let RenewRequest { public_key, token } = request.get_ref();
        let identity = match identity.group() {
            Some(group) => {
                self.renew_in_group(&identity, &group.name, token, caller_address(&request)?)?
            }
            None => Identity { issued: self.cluster.issue_time(), ..identity },
        };
        let certificates = self.certify(&identity, public_key)?;
        Ok(Response::new(RenewResponse { certificates }))
    }

    async fn create_group_token(
        &self,
        request: Request<CreateGroupTokenRequest>,
    ) -> Reply<CreateTokenResponse> {
        self.issue_group_token(request.into_inner()).map(Response::new)
    }

    async fn revoke_group(
        &self,
        request: Request<RevokeGroupRequest>,
    ) -> Reply<RevokeGroupResponse> {
        self.revoke_whole_group(request.get_ref(), &author(&request)).await.map(Response::new)
    }

    async fn list_keys(&self, _: Request<ListKeysRequest>) -> Reply<ListKeysResponse> {
        let valid_keys = self.cluster.valid_keys();
        let state = |key: &PublicKey| match valid_keys.contains(key) {
            _ if *key == self.cluster.keys.key.public() => "current",
            true => "former",
            false => "retired",
        };
        let keys = self.cluster.trust().keys().into_iter();
        let keys = keys.map(|key| ClusterKey { key: key.to_string(), state: state(&key).into() });
        let users_of_former_keys = self.cluster.users_of_former_keys(&self.fleet.followers());
        Ok(Response::new(ListKeysResponse { keys: keys.collect(), users_of_former_keys }))
    }

    async fn retire_keys(&self, request: Request<RetireKeysRequest>) -> Reply<RetireKeysResponse> {
        let current = self.cluster.keys.key.public();
        let former = self.cluster.valid_keys().into_iter().filter(|key| *key != current);
        let marks: Vec<RuleId> = former.filter_map(|key| retirement_of_key(&key)).collect();
        let retired = u32::try_from(marks.len()).unwrap_or(u32::MAX);
        if retired > 0 {
            self.mark(marks, "retired the former cluster keys", &author(&request)).await?;
        }
        Ok(Response::new(RetireKeysResponse { retired }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Reply<CreateTokenResponse> {
        self.authority()?;
        let author = author(&request);
        let caller: Option<&Caller> = request.extensions().get();
        let CreateTokenRequest { write, hosts: names, .. } = request.get_ref();
        if write.len().max(names.len()) > limits::WRITE_PREFIXES {
            let most = limits::WRITE_PREFIXES;
            let detail = format!("a token names at most {most} prefixes and {most} hosts");
            return Err(Status::invalid_argument(detail));
        }
        check_lengths(&request.get_ref().region, write)?;
        check_prefixes(caller, write)?;
        let hosts =
            with_pools(hosts(caller, request.get_ref())?, &pools(caller, request.get_ref())?);
        check_holder(caller, request.get_ref())?;
        let CreateTokenRequest { name, role, region, write, valid_ms, replace, .. } =
            request.into_inner();
        let role = Role::parse(&role).filter(|role| *role != Role::Orchestrator);
        let role = role.ok_or_else(|| {
            Status::invalid_argument("the role is purger, reader, writer, operator or node")
        })?;
        let name = NodeId::parse(&name)
            .ok_or_else(|| Status::invalid_argument("the name is not [a-z0-9-]{1,63}"))?;
        let valid = lifetime(valid_ms)?;
        let now = self.records.clock.wall();
        let mut identity = Identity {
            cluster: self.cluster.id,
            role,
            name: name.to_string(),
            region,
            writes: write,
            hosts,
            issued: self.cluster.issue_time(),
        };
        let is_taken = role == Role::Node && self.is_certified(&identity);
        if is_taken && !replace {
            let detail =
                format!("there is a node {name} already: --replace revokes its certificate");
            return Err(Status::already_exists(detail));
        }
        if is_taken {
            let id = identity.revocation().ok_or_else(|| Status::internal("no such name"))?;
            self.mark(vec![id], &format!("replaced node {name}"), &author).await?;
            identity.issued = self.cluster.issue_time();
        }
        let expires = WallTime(now.0.saturating_add(valid_ms));
        let address = self.cluster.advertised.clone().unwrap_or_default();
        let key = self.cluster.keys.key.public();
        let other_addresses =
            if role == Role::Node { self.addresses().split_off(1) } else { Vec::new() };
        let (serial, signing) = (rand::random(), None);
        let grant =
            Grant { serial, identity, expires, valid, address, other_addresses, key, signing };
        let token = grant
            .with_signing_key(rand::random(), &self.cluster.keys.key)
            .sign(&self.cluster.keys.key);
        Ok(Response::new(CreateTokenResponse { token, expires_ms: expires.0 }))
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Reply<RevokeResponse> {
        let author = author(&request);
        let name = NodeId::parse(&request.get_ref().name)
            .ok_or_else(|| Status::invalid_argument("the name is not [a-z0-9-]{1,63}"))?;
        let is_node = self.fleet.followers().get(&name).is_some();
        let ids = [Role::Node, Role::Reader].map(|role| revocation(role, name.as_str()));
        self.mark(ids.into_iter().flatten().collect(), &format!("revoked {name}"), &author).await?;
        let replaced = if is_node {
            replace_all(&self.records, &self.cluster, &author, "a revoked node").await
        } else {
            Ok(Exposed::default())
        };
        let Exposed { replaced, uploads } = replaced.map_err(|error| {
            // The node is revoked; what it knew is not replaced.
            let detail = format!("{name} is revoked, but its certificates stay in use: {error}");
            Status::unavailable(detail)
        })?;
        let certificates = u32::try_from(replaced).unwrap_or(u32::MAX);
        Ok(Response::new(RevokeResponse { is_node, certificates, uploads }))
    }
}

/// The lifetime of a token that is asked for.
pub(super) fn lifetime(valid_ms: u64) -> Result<Duration, Status> {
    let valid = Duration::from_millis(valid_ms);
    if valid.is_zero() || valid > MAX_TOKEN_LIFETIME {
        return Err(Status::invalid_argument("a token is valid for 1 ms to a year"));
    }
    Ok(valid)
}

/// Refuses a region or a prefix that the table of nodes could store, but not read again.
pub(super) fn check_lengths(region: &str, prefixes: &[String]) -> Result<(), Status> {
    let most = limits::WORD_BYTES;
    if region.len() > most || prefixes.iter().any(|prefix| prefix.len() > most) {
        let detail = format!("a region and a prefix have at most {most} bytes");
        return Err(Status::invalid_argument(detail));
    }
    Ok(())
}

fn caller_address<T>(request: &Request<T>) -> Result<IpAddr, Status> {
    remote_ip(request.extensions()).ok_or_else(|| Status::unavailable("the connection has ended"))
}

/// Refuses what is no uncompressed point of P-256: 0x04, x, y.
pub(super) fn check_key(key: &[u8]) -> Result<(), Status> {
    if key.len() == 65 && key[0] == 4 {
        return Ok(());
    }
    Err(Status::invalid_argument("the public key is no P-256 point"))
}

/// Refuses a token for a holder whom the caller may not admit, or who could not be revoked alone.
fn check_holder(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<(), Status> {
    let is_node = request.role == Role::Node.as_str();
    // A node has all password hashes and private keys, and serves all hosts.
    if is_node
        && let Some(caller) = caller
        && !caller.has(Right::Operate)
    {
        return Err(Status::permission_denied(caller.refusal(Right::Operate)));
    }
    if !is_node && request.name == LOCAL {
        return Err(Status::invalid_argument(format!(
            "the name {LOCAL} belongs to operator.token on the machines of orchestrators, and a \
             token of that name could not be revoked without it: choose another name"
        )));
    }
    Ok(())
}

/// Refuses to grant more than the caller has. An empty prefix would stand for every rule, and is mostly
/// a variable that is not set.
fn check_prefixes(caller: Option<&Caller>, wanted: &[String]) -> Result<(), Status> {
    if wanted.iter().any(String::is_empty) {
        let detail = "a prefix is empty: leave it out to allow every rule";
        return Err(Status::invalid_argument(detail));
    }
    if wanted.iter().any(|prefix| prefix.starts_with(GROUP_PREFIX)) {
        return Err(Status::invalid_argument(format!("no rule id begins with {GROUP_PREFIX}")));
    }
    let Some(Caller::Known(identity)) = caller else { return Ok(()) };
    let own = &identity.writes;
    let covers = |wanted: &String| own.iter().any(|own| wanted.starts_with(own));
    if own.is_empty() || !wanted.is_empty() && wanted.iter().all(covers) {
        return Ok(());
    }
    let detail = format!("{identity} can grant only rules that begin with {}", own.join(", "));
    Err(Status::permission_denied(detail))
}

/// The hosts of a new token: those that are asked for, if the caller has them. `*` stands for all.
fn hosts(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<Vec<String>, Status> {
    let CreateTokenRequest { hosts, write, role, .. } = request;
    if role == Role::Purger.as_str() && hosts.is_empty() {
        let detail = "a purger needs --host: name its hosts, or give '*' for every host";
        return Err(Status::invalid_argument(detail));
    }
    let (mut wanted, mut all) = (Vec::new(), false);
    for host in hosts {
        if host == "*" {
            all = true;
            continue;
        }
        let pattern = text::host_pattern(host);
        wanted.push(pattern.map_err(|flaw| Status::invalid_argument(flaw.detail))?);
    }
    let limited = match caller {
        Some(Caller::Known(identity)) => identity.own_hosts(),
        _ => Vec::new(),
    };
    let own: Vec<HostPattern> =
        limited.iter().filter_map(|host| text::host_pattern(host).ok()).collect();
    let covered = |host: &HostPattern| own.iter().any(|own| covers(own, host));
    if !limited.is_empty() && (all || !wanted.iter().all(covered)) {
        let detail = format!("you can grant only these hosts: {}", limited.join(", "));
        return Err(Status::permission_denied(detail));
    }
    Ok(if all {
        Vec::new()
    } else if !wanted.is_empty() {
        wanted.iter().map(|host| host.normal().into_owned()).collect()
    } else if !limited.is_empty() {
        limited
    } else if !write.is_empty() && role != Role::Node.as_str() {
        vec![UNCLAIMED.to_owned()]
    } else {
        Vec::new()
    })
}

/// The pools of a new token: those that are asked for if the caller has them, or else the caller's own.
fn pools(caller: Option<&Caller>, request: &CreateTokenRequest) -> Result<Vec<String>, Status> {
    let wanted = &request.pools;
    if wanted.len() > limits::WRITE_PREFIXES {
        let detail = format!("a token names at most {} pools", limits::WRITE_PREFIXES);
        return Err(Status::invalid_argument(detail));
    }
    if !wanted.is_empty() && request.role == Role::Node.as_str() {
        return Err(Status::invalid_argument("a node serves all pools, so its token names none"));
    }
    if let Some(invalid) = wanted.iter().find(|pattern| !is_pool_pattern(pattern)) {
        return Err(Status::invalid_argument(format!(
            "{} is neither the name of a pool nor a pattern such as 'prod/*'",
            quoted(invalid)
        )));
    }
    let Some(Caller::Known(identity)) = caller else { return Ok(wanted.clone()) };
    if let Some(foreign) = wanted.iter().find(|pattern| !identity.has_pool(pattern)) {
        let detail = format!("{identity} cannot grant the pool {foreign}, which it does not have");
        return Err(Status::permission_denied(detail));
    }
    Ok(if wanted.is_empty() {
        identity.pools().map(str::to_owned).collect()
    } else {
        wanted.clone()
    })
}

fn author<T>(request: &Request<T>) -> String {
    let caller = request.extensions().get::<Caller>();
    caller.and_then(Caller::author).unwrap_or_default().to_owned()
}

/// How long the certificate of a node is valid; it is renewed after two thirds.
pub(crate) const NODE_CERTIFICATE: Duration = Duration::from_secs(7 * 86_400);
/// Between two log messages about nodes that may not join.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Orchestrators that a join token names.
const MAX_ADDRESSES: usize = 16;
/// The longest life of a token.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(366 * 86_400);
