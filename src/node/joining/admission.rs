//! Decides at start-up whether a node uses its stored membership or the token of `--join`.
//!
//! A usable membership takes precedence, so `--join` can stay in a systemd unit and the node keeps
//! its name. The node joins again only if its disk is a copy, or if its certificate is no longer
//! accepted and it has been given a different token.
//!
//! Invariant: a member waits for the network only briefly, and only if it has a different token. It
//! can therefore restart from its disk during an outage.

use std::path::PathBuf;
use std::time::Duration;

use tradewind_identity::authority::SKEW;
use tradewind_identity::name::Identity;
use tradewind_telemetry::clock::Clock;

use super::candidate::{EXPIRED, JoinCandidate};
use super::error::JoinError;
use super::orchestrators;
use crate::disk;
use crate::join_token::{JoinTokenSource, SignedToken};
use crate::joined::{Joined, MembershipReadError};
use crate::subscriber::joining::CallError;

/// How long a member waits to learn whether its certificate is still accepted.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a refused member tries to join again, before it starts with its stored membership.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
const COPIED: &str = "the data directory was copied from another machine (/etc/machine-id \
    differs), so this node must rejoin the fleet";
const PROVISIONAL: &str =
    "this node is provisional and needs its join token to obtain a certificate";

/// The flags that concern the membership.
#[derive(Default)]
pub struct JoinFlags {
    pub data: PathBuf,
    pub token: Option<JoinTokenSource>,
    /// The URLs of `--orchestrator`.
    pub orchestrators: Vec<String>,
    /// The value of `--id`, or an empty string.
    pub id: String,
    /// The value of `--region`, or an empty string.
    pub region: String,
    /// Whether `--check` is set. The decision then neither writes nor uses the token.
    pub only_checks: bool,
}

/// How a node starts.
pub enum NodeAdmission {
    /// The node starts with this membership, which may be provisional.
    Member(Box<Joined>),
    /// The node must join before it starts.
    Candidate(Box<JoinCandidate>),
}

/// Decides how the node starts. Returns `None` if it has neither a membership nor a token.
pub async fn decide(flags: &JoinFlags) -> Result<Option<NodeAdmission>, JoinError> {
    let token = flags.token.as_ref().map(JoinTokenSource::read);
    let member = match Joined::read(&flags.data) {
        Ok(member) => member,
        Err(MembershipReadError::Damaged(path)) if matches!(token, Some(Ok(_))) => {
            tracing::warn!(
                path = %path.display(),
                "the membership file is corrupt; rejoining the fleet"
            );
            None
        }
        Err(error) => return Err(JoinError::Failed(error.to_string())),
    };

    let admission = match (member, token) {
        (None, None) => return Ok(None),
        (None, Some(token)) => flags.candidate(token.map_err(JoinError::NoToken)?)?.into(),
        (Some(member), token) => {
            let token = token.unwrap_or_else(|| Err("--join is missing".to_owned()));
            flags.with_membership(member, token).await?
        }
    };

    flags.check(&admission.joined().identity)?;
    Ok(Some(admission))
}

impl NodeAdmission {
    /// Returns the membership. A candidate's membership has no certificate until it has joined.
    pub fn joined(&self) -> &Joined {
        match self {
            NodeAdmission::Member(joined) => joined,
            NodeAdmission::Candidate(candidate) => &candidate.joined,
        }
    }
}

impl From<Joined> for NodeAdmission {
    fn from(member: Joined) -> NodeAdmission {
        NodeAdmission::Member(Box::new(member))
    }
}

impl From<JoinCandidate> for NodeAdmission {
    fn from(candidate: JoinCandidate) -> NodeAdmission {
        NodeAdmission::Candidate(Box::new(candidate))
    }
}

impl JoinFlags {
    async fn with_membership(
        &self,
        member: Joined,
        token: Result<SignedToken, String>,
    ) -> Result<NodeAdmission, JoinError> {
        let member = self.complete(member, token.as_ref().ok());
        let required = |reason: &str| match &token {
            Ok(token) if token.has_expired() => {
                Err(JoinError::Refused(format!("{reason}: {EXPIRED}")))
            }
            Ok(token) => Ok(token.clone()),
            Err(why) => Err(JoinError::Refused(format!("{reason}: {why}"))),
        };

        // Join as a new node if the disk is a copy of another node's.
        if member.is_of_other_machine() {
            if is_copy(&member, token.as_ref().ok()) && !disk::is_in_use(&self.data) {
                tracing::warn!(original = %member.identity.name, "{COPIED}");
                return Ok(self.candidate(required(COPIED)?)?.on_copied_disk().into());
            }

            // Keep the membership and store this machine's id. Either the disk was moved, or a
            // process in another container is handing over to this one.
            if !self.only_checks
                && let Err(why) = member.save()
            {
                tracing::warn!(%why, "failed to save the machine id");
            }
        }

        // Keep a provisional membership only if the token is still meant for it.
        if member.is_provisional() {
            let token = required(PROVISIONAL)?;
            if token.is_for(&member.identity) {
                return Ok(member.into());
            }
            return Ok(self.candidate(token)?.into());
        }

        // Join again if there is a different token and the certificate is no longer accepted.
        match &token {
            // A newer token for this node's name means that its certificate has been revoked.
            Ok(token) if is_replacement(token, &member.identity) => {
                return Ok(self.candidate(token.clone())?.into());
            }
            Ok(token) if !token.has_expired() && is_alternative(token, &member) => {
                if member.revocation().is_some() {
                    return Ok(self.candidate(token.clone())?.into());
                }
                if let Some(joined) = self.replace_if_unusable(&member, token).await {
                    return Ok(joined.into());
                }
            }
            _ => {}
        }

        warn_of_token(&member, &token);
        Ok(member.into())
    }

    /// Joins anew if the orchestrators no longer accept the certificate of the member.
    async fn replace_if_unusable(&self, member: &Joined, token: &SignedToken) -> Option<Joined> {
        if self.only_checks || !is_unusable(member, token).await {
            return None;
        }

        let join = self.rejoin(token);
        let timed_out =
            |_| Err(JoinError::Failed("timed out waiting for an orchestrator".to_owned()));
        match tokio::time::timeout(REJOIN_TIMEOUT, join).await.unwrap_or_else(timed_out) {
            Ok(joined) => {
                tracing::warn!(
                    before = %member.identity.name, now = %joined.identity.name,
                    "rejoined the fleet because no orchestrator accepted the previous certificate"
                );
                Some(joined)
            }
            Err(why) => {
                tracing::warn!(
                    %why,
                    "failed to rejoin the fleet; starting with the stored certificate"
                );
                None
            }
        }
    }

    /// Checks `token` against the flags, and tries it once at each orchestrator.
    async fn rejoin(&self, token: &SignedToken) -> Result<Joined, JoinError> {
        let candidate = self.candidate(token.clone())?;
        let identity = &candidate.joined.identity;
        if !self.id.is_empty() && self.id != identity.name {
            return Err(JoinError::Conflict(format!(
                "the join token was not issued for --id {}",
                self.id
            )));
        }
        self.check(identity)?;

        candidate.join_once().await?;
        Ok(candidate.joined)
    }

    fn candidate(&self, token: SignedToken) -> Result<JoinCandidate, JoinError> {
        // A real start first gives an orchestrator, whose clock takes precedence, time to respond.
        if self.only_checks && token.has_expired() {
            return Err(JoinError::Refused(EXPIRED.to_owned()));
        }

        let joined = Joined::candidate(&self.data, &token).map_err(JoinError::Failed)?;
        Ok(JoinCandidate::new(self.complete(joined, Some(&token)), token, self.data.clone()))
    }

    /// Adds the token to a membership, and the orchestrators from the flags and the token.
    fn complete(&self, mut joined: Joined, token: Option<&SignedToken>) -> Joined {
        joined.token.clone_from(&self.token);
        joined.first_token = token.cloned();

        // Normalise the scheme to `http://`. A node with a certificate uses TLS anyway.
        let given = self.orchestrators.iter().map(|url| url.replacen("https://", "http://", 1));
        let token = token.filter(|token| token.cluster() == joined.identity.cluster);
        let of_token = token.into_iter().flat_map(|token| token.content.addresses());
        let of_token = of_token.map(|address| format!("http://{address}"));

        let stored = std::mem::take(&mut joined.orchestrators);
        for url in given.chain(stored).chain(of_token) {
            if !joined.orchestrators.contains(&url) {
                joined.orchestrators.push(url);
            }
        }
        joined
    }

    /// Refuses flags that contradict the token of a group.
    fn check(&self, node: &Identity) -> Result<(), JoinError> {
        let Some(group) = node.group() else { return Ok(()) };
        let JoinFlags { id, region, .. } = self;

        if !id.is_empty() && *id != node.name {
            return Err(JoinError::Conflict(format!(
                "--id {id}: nodes in group {} derive their names from their keys; remove --id, or \
                 create a token with `tradewind join-token --id {id}`",
                group.name
            )));
        }

        if !region.is_empty() && *region != node.region {
            let fixed = match node.region.as_str() {
                "" => "has no region".to_owned(),
                fixed => format!("is for region {fixed}"),
            };
            return Err(JoinError::Conflict(format!(
                "--region {region}: the token for group {} {fixed}; remove --region, or create a \
                 token with --region {region}",
                group.name
            )));
        }
        Ok(())
    }
}

/// Whether a membership that was written on another machine is a copy.
///
/// For a member of a node group, it is always a copy. A named node may have moved with its disk, so
/// its membership is a copy only if it is given another node's token.
fn is_copy(member: &Joined, token: Option<&SignedToken>) -> bool {
    let is_for_another = |token: &SignedToken| {
        !token.has_expired() && token.identity(&[]).name != member.identity.name
    };
    member.identity.group().is_some() || token.is_some_and(is_for_another)
}

/// Whether the token is for this node's name and was issued after the node's certificate.
fn is_replacement(token: &SignedToken, node: &Identity) -> bool {
    let new = token.identity(&[]);
    new.cluster == node.cluster && new.name == node.name && new.issued > node.issued
}

/// Whether the node may join again with this token. Its original token does not qualify, because a
/// restart would otherwise undo `revoke NODE`.
fn is_alternative(token: &SignedToken, member: &Joined) -> bool {
    let own = &member.identity;
    if token.cluster() != own.cluster {
        // Accept another cluster's token only if it is newer than the certificate. An older one is
        // left over from a cluster that the node has left. A certificate is issued `SKEW` after its
        // validity begins.
        let certified = member.tls.validity().map_or(0, |(from, _)| from + SKEW.as_secs());
        return token.created().0 / 1_000 >= certified;
    }

    let is_of_other_group = token.group().is_some() && !token.is_for(own);
    is_of_other_group || token.identity(&[]).issued > own.issued
}

/// Whether the orchestrators no longer accept the member's certificate. Finds out by renewing it,
/// so that after a success the next start need not ask again.
async fn is_unusable(member: &Joined, token: &SignedToken) -> bool {
    let is_other_cluster = token.cluster() != member.identity.cluster;
    let shown = if member.group().is_some() && !is_other_cluster { &token.text } else { "" };
    let targets = orchestrators::configured(member);
    let renewal = orchestrators::renew(member, &targets, shown, member.key);

    match tokio::time::timeout(VERDICT_TIMEOUT, renewal).await {
        Ok(Ok(())) => false,
        Ok(Err(CallError::Revoked(_))) => true,
        // Only the token was refused, so the certificate is usable until it expires.
        Ok(Err(CallError::Refused(_))) => {
            member.tls.validity().is_some_and(|(_, to)| to <= Clock::new().wall().0 / 1_000)
        }
        // If the token has another cluster key, assume that the old key was lost or retired. Its
        // certificates then fail in the TLS handshake.
        Ok(Err(_)) => token.key() != member.key,
        Err(_) => is_other_cluster,
    }
}

/// Warns if a member's token is ignored, or if a group member has no valid token for renewals.
fn warn_of_token(member: &Joined, token: &Result<SignedToken, String>) {
    let own = &member.identity;
    match token {
        Ok(token) if !token.is_for(own) => {
            let wanted = token.identity(&[]);
            let name = token.group().map_or(wanted.name, |group| format!("group {}", group.name));
            tracing::warn!(
                joined = %own.name, region = %own.region, cluster = %own.cluster.short(),
                token = %name, token_region = %wanted.region, token_cluster = %wanted.cluster.short(),
                "ignoring the --join token because this data directory belongs to a node that has \
                 already joined; use a different --data directory to start a new node"
            );
        }
        _ if own.group().is_none() => {}
        Ok(token) if !token.has_expired() => {}
        _ => {
            let why = token.as_ref().err().map_or(EXPIRED, String::as_str);
            tracing::warn!(why, "a valid group token is required to renew this node's certificate");
        }
    }
}
