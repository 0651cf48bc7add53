//! The identity service. It exchanges join tokens for certificates, issues tokens, and revokes
//! both.
//!
//! Used join tokens and revocations are records of the ledger. Nodes therefore know them too, and a
//! store that is restored from a backup gets them back from the fleet.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::authority::ClusterCa;
use tradewind_identity::grant::{BadToken, Grant};
use tradewind_identity::group_token::JoinToken;
use tradewind_identity::name::Identity;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::retirement_of_key;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_proto::v1::identity_service_server::IdentityService;
use tradewind_proto::v1::{
    ClusterKey, CreateGroupTokenRequest, CreateTokenRequest, CreateTokenResponse, JoinRequest,
    JoinResponse, ListKeysRequest, ListKeysResponse, ListTokensRequest, ListTokensResponse,
    RenewRequest, RenewResponse, RetireKeysRequest, RetireKeysResponse, RevokeGroupRequest,
    RevokeGroupResponse, RevokeRequest, RevokeResponse,
};
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::commits::write::Write;
use tradewind_replication::commits::write_error::WriteError;

use super::grpc_connection::{GrpcConnectInfo, remote_ip};
use super::{Reply, certified_names, status};
use crate::command::DriverError;
use crate::fleet::state::FleetState;
use crate::identity::ClusterIdentity;
use crate::records::LedgerRecords;

pub(crate) struct Identities {
    pub(crate) records: ErasedArc<LedgerRecords>,
    pub(crate) fleet: ErasedArc<FleetState>,
    pub(crate) cluster: ErasedArc<ClusterIdentity>,
    /// The gRPC URLs of all orchestrators that share a log.
    pub(crate) members: watch::Receiver<Vec<String>>,
    /// When a refused join was last logged.
    pub(crate) logged: Mutex<Option<Instant>>,
}

impl Identities {
    pub(super) fn authority(&self) -> Result<&ClusterCa, Status> {
        self.cluster.authority.as_deref().ok_or_else(|| {
            let detail = "this fleet has no CA; start the orchestrator with --advertise";
            Status::failed_precondition(detail)
        })
    }

    /// Logs why a node may not join. The log is rate-limited, because `Join` is open to
    /// unauthenticated callers.
    pub(super) fn log_refusal(&self, why: &str) {
        let mut logged = self.logged.locked();
        if logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(why, "refused a node's join request");
        }
    }

    fn refuse_join(&self, why: &str) -> Status {
        self.log_refusal(why);
        Status::unauthenticated(why)
    }

    /// Returns when the record with this id was written, if it exists.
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

    /// Waits until the nodes have had the chance to supply revocations that a restored store lacks.
    /// Fails if revocations may still be missing, or if the caller turns out to be revoked.
    pub(super) async fn await_revocations(&self, caller: Option<&Caller>) -> Result<(), Status> {
        let mut awaits_nodes = self.records.awaits_nodes.subscribe();
        tokio::select! {
            _ = awaits_nodes.wait_for(|waits| !waits) => {}
            () = self.records.commands.closed() => return Err(status::failed(&DriverError::Stopped)),
        }

        self.check_caller(caller)?;
        match (&self.records.view().fence, caller) {
            (None | Some(Fence::StoreFailed(_)), _) => Ok(()),
            (Some(fence), Some(_)) => Err(Status::unavailable(format!(
                "the fleet's revocation list is unavailable: {fence}"
            ))),
            // A node that wants to join is not trusted with the details.
            (Some(_), None) => Err(Status::unavailable(
                "this orchestrator does not have the fleet's current rules; see `tradewind check`",
            )),
        }
    }

    /// Refuses a caller whose revocation has arrived since its call began.
    pub(super) fn check_caller(&self, caller: Option<&Caller>) -> Result<(), Status> {
        match caller {
            Some(Caller::Known(identity)) if identity.is_revoked(|id| self.written(id)) => {
                Err(Status::unauthenticated(BadToken::Revoked.as_str()))
            }
            _ => Ok(()),
        }
    }

    /// Commits marks, which are ledger records other than rules, such as revocations.
    pub(super) async fn mark(
        &self,
        marks: Vec<RuleId>,
        why: &str,
        author: &str,
    ) -> Result<(), Status> {
        let write = Write { marks, note: CommitNote::new(author, why), ..Write::default() };
        self.records.write(write).await.map(drop).map_err(|error| status::failed(&error))
    }

    fn certify(
        &self,
        identity: &Identity,
        key: &[u8],
        names: &[String],
    ) -> Result<Vec<bytes::Bytes>, Status> {
        check_key(key)?;
        let issued = self.authority()?.certify(identity, key, names, NODE_CERTIFICATE_LIFETIME);
        let chain = issued.map_err(|error| {
            tracing::error!(%error, "failed to issue a certificate");
            Status::internal("failed to issue the certificate")
        })?;

        Ok(chain
            .iter()
            .map(|one: &CertificateDer<'_>| bytes::Bytes::copy_from_slice(one))
            .collect())
    }

    /// Consumes a single-use join token, and returns the identity of its node.
    async fn admit_node(&self, grant: Grant, public_key: &[u8]) -> Result<Identity, Status> {
        // Check the token and the key.
        let refuse = |why: &str| self.refuse_join(why);
        let keys = self.cluster.valid_keys();
        let now = self.records.clock.wall();
        grant.check_validity((self.cluster.id, &keys), now).map_err(|bad| refuse(bad.as_str()))?;

        let joined = grant.identity.joining();
        let joined = joined.ok_or_else(|| Status::internal("the token has no name"))?;
        let check_revocation = || {
            if grant.identity.is_revoked(|id| self.written(id)) {
                return Err(refuse("the join token was revoked; create a new one"));
            }
            Ok(())
        };
        check_revocation()?;
        check_key(public_key)?;

        // The token is marked as used before a certificate is issued, because it may also have been
        // presented to another orchestrator.
        let since = Some(grant.identity.issued);
        let note = CommitNote::new("", &format!("node {} joined", grant.identity.name));
        let write = Write { marks: vec![joined], unmarked_since: since, note, ..Write::default() };
        match self.records.write(write).await {
            Ok(_) => {}
            Err(DriverError::Write(WriteError::Marked)) => {
                return Err(refuse(
                    "the join token has already been used, or another node has since joined with \
                     this name; create a new token",
                ));
            }
            Err(error) => return Err(status::failed(&error)),
        }

        let issued = self.cluster.issue_time();
        // Check again. The write may have waited for a node's ledger to be merged, and that ledger
        // may contain a revocation.
        check_revocation()?;
        Ok(Identity { issued, ..grant.identity })
    }
}

#[tonic::async_trait]
impl IdentityService for Identities {
    async fn join(&self, request: Request<JoinRequest>) -> Reply<JoinResponse> {
        let caller = caller_address(&request)?;
        let JoinRequest { token, public_key, peer_ip } = request.into_inner();
        let token = JoinToken::read(&token).map_err(|bad| self.refuse_join(bad.as_str()))?;

        let names = certified_names::of_node(&peer_ip, caller, &self.addresses()).await;
        self.await_revocations(None).await?;
        let identity = match token {
            JoinToken::Group(token) => self.admit_to_group(&token, &public_key, caller)?,
            JoinToken::Node(grant) => self.admit_node(*grant, &public_key).await?,
        };

        let certificates = self.certify(&identity, &public_key, &names)?;
        tracing::info!(node = %identity.name, region = %identity.region, "a node joined");
        Ok(Response::new(JoinResponse { certificates }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Reply<RenewResponse> {
        let caller = request.extensions().get::<Caller>();
        let identity = match caller {
            Some(Caller::Known(identity) | Caller::Expired(identity)) => identity.clone(),
            _ => {
                return Err(Status::permission_denied(
                    "a certificate can only be renewed by its holder",
                ));
            }
        };

        let RenewRequest { public_key, token, peer_ip } = request.get_ref();
        let source = caller_address(&request)?;
        let names = certified_names::of_node(peer_ip, source, &self.addresses()).await;

        let peer = request.extensions().get::<GrpcConnectInfo>().and_then(|it| it.peer.as_ref());
        // If a previous cluster key signed the certificate, check it against the newest
        // revocations. That key may have been retired, which would not affect the renewed
        // certificate.
        if let Some(peer) = peer.filter(|peer| peer.key != self.cluster.keys.key.public()) {
            self.await_revocations(None).await?;
            if self.cluster.token.is_certificate_revoked(&identity, &peer.key) {
                return Err(status::revoked(false));
            }
        }

        // The new certificate keeps `issued`, so every revocation of the old one applies to it.
        let identity = match identity.group() {
            Some(group) => self.renew_in_group(&identity, &group.name, token, source)?,
            None => identity,
        };
        let certificates = self.certify(&identity, public_key, &names)?;
        Ok(Response::new(RenewResponse { certificates }))
    }

    async fn create_group_token(
        &self,
        request: Request<CreateGroupTokenRequest>,
    ) -> Reply<CreateTokenResponse> {
        self.issue_group_token(&request).await.map(Response::new)
    }

    async fn revoke_group(
        &self,
        request: Request<RevokeGroupRequest>,
    ) -> Reply<RevokeGroupResponse> {
        self.await_revocations(request.extensions().get()).await?;
        self.revoke_whole_group(request.get_ref(), &author(&request)).await.map(Response::new)
    }

    async fn list_keys(&self, _: Request<ListKeysRequest>) -> Reply<ListKeysResponse> {
        let valid_keys = self.cluster.valid_keys();
        let state = |key: &PublicKey| {
            if *key == self.cluster.keys.key.public() {
                "current"
            } else if valid_keys.contains(key) {
                "former"
            } else {
                "retired"
            }
        };

        let keys = self.cluster.trust().keys().into_iter();
        let keys = keys.map(|key| ClusterKey { key: key.to_string(), state: state(&key).into() });
        let users_of_former_keys = self.cluster.users_of_previous_keys(&self.fleet.followers());
        Ok(Response::new(ListKeysResponse { keys: keys.collect(), users_of_former_keys }))
    }

    async fn retire_keys(&self, request: Request<RetireKeysRequest>) -> Reply<RetireKeysResponse> {
        let current = self.cluster.keys.key.public();
        let previous = self.cluster.valid_keys().into_iter().filter(|key| *key != current);
        let marks: Vec<RuleId> = previous.filter_map(|key| retirement_of_key(&key)).collect();
        let retired = u32::try_from(marks.len()).unwrap_or(u32::MAX);

        if retired > 0 {
            self.mark(marks, "retired the previous cluster keys", &author(&request)).await?;
        }
        Ok(Response::new(RetireKeysResponse { retired }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Reply<CreateTokenResponse> {
        self.issue_token(&request).await.map(Response::new)
    }

    async fn list_tokens(&self, request: Request<ListTokensRequest>) -> Reply<ListTokensResponse> {
        self.await_revocations(request.extensions().get()).await?;
        self.token_page(&request).map(Response::new)
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Reply<RevokeResponse> {
        self.await_revocations(request.extensions().get()).await?;
        self.revoke_name(request.get_ref(), &author(&request)).await.map(Response::new)
    }
}

fn caller_address<T>(request: &Request<T>) -> Result<IpAddr, Status> {
    remote_ip(request.extensions()).ok_or_else(|| Status::unavailable("the connection was closed"))
}

/// Checks that a key has the form of an uncompressed P-256 point: 0x04, x, y.
pub(super) fn check_key(key: &[u8]) -> Result<(), Status> {
    if key.len() == 65 && key[0] == 4 {
        return Ok(());
    }
    Err(Status::invalid_argument("the public key is not a valid P-256 point"))
}

/// The name in the token of the caller.
pub(super) fn author<T>(request: &Request<T>) -> String {
    let caller = request.extensions().get::<Caller>();
    caller.and_then(Caller::author).unwrap_or_default().to_owned()
}

/// How long a node's certificate is valid. The node renews it after two thirds of this time.
pub(crate) const NODE_CERTIFICATE_LIFETIME: Duration = Duration::from_hours(7 * 24);
/// The minimum time between two log messages about refused joins.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of orchestrators that a join token names.
const MAX_ADDRESSES: usize = 16;
