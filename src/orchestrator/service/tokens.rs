//! The part of the identity service that issues tokens and lists them.
//!
//! Invariant: a token is handed out only after its record is stored.

use std::time::Duration;

use tonic::{Request, Status};
use tradewind_control::messages::token_proto::{encode, token_message, token_records};
use tradewind_control::port::caller::Caller;
use tradewind_identity::grant::Grant;
use tradewind_identity::name::{Identity, Role};
use tradewind_identity::token_record::{TokenRecord, TokenState};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::{WallTime, millis};
use tradewind_proto::v1::{
    CreateTokenRequest, CreateTokenResponse, ListTokensRequest, ListTokensResponse,
};
use tradewind_replication::commits::write::{Intent, Write};

use super::identity::{Identities, author};
use super::status;
use super::token_limits::{holder, lifetime};
use crate::identity::LOCAL;

/// The maximum number of valid tokens that derive from one limited operator, so that no team can
/// fill the ledger.
const MAX_TEAM_TOKENS: usize = 1_000;
/// How long the record of a group token is kept after the token expires. The group's nodes may run
/// for another week, and `revoke` needs the record to recognise their names.
const GROUP_RECORD_RETENTION: Duration = Duration::from_hours(30 * 24);
/// The maximum number of expired records that are removed each time a token is issued.
const MAX_REMOVALS: usize = 100;
/// The number of tokens on one page. Even the largest tokens then stay below the 4 MiB that gRPC
/// clients accept.
const PAGE_TOKENS: usize = 75;

impl Identities {
    /// Makes the token of a person, a program or one node.
    pub(super) async fn issue_token(
        &self,
        request: &Request<CreateTokenRequest>,
    ) -> Result<CreateTokenResponse, Status> {
        self.authority()?;
        let caller = request.extensions().get::<Caller>();
        let issuer = self.admit_issuer(caller).await?;
        let mut identity = holder(caller, request.get_ref(), &self.cluster)?;

        // A token from a limited operator expires no later than that operator's own token.
        let now = self.records.clock.wall();
        let mut valid = lifetime(request.get_ref().valid_ms)?;
        if let Some(team) = identity.issuers.first() {
            self.check_team_quota(&team.name)?;
            let remaining_ms = expiry_of_caller(request)?.0.saturating_sub(now.0);
            valid = valid.min(Duration::from_millis(remaining_ms));
        }

        // A join token needs a free node name, and lists the other orchestrators.
        let mut other_addresses = Vec::new();
        if identity.role == Role::Node {
            self.free_node_name(&identity, request).await?;
            identity.issued = self.cluster.issue_time();
            other_addresses = self.addresses().split_off(1);
        }

        // Record the token before handing it out.
        let key = &self.cluster.keys.key;
        let grant = Grant {
            serial: rand::random(),
            identity,
            expires: WallTime(now.0.saturating_add(millis(valid))),
            valid,
            address: self.cluster.advertised.clone().unwrap_or_default(),
            other_addresses,
            key: key.public(),
            signing: None,
        };
        let grant = grant.with_signing_key(rand::random(), key);

        self.record_token(&TokenRecord::of(&grant, issuer), caller).await?;
        Ok(CreateTokenResponse { token: grant.sign(key), expires_ms: grant.expires.0 })
    }

    /// Checks that the caller may issue a token now, and returns its identity.
    ///
    /// Until a node has connected, only the local `operator.token` may issue tokens. The store may
    /// have been restored from a backup, and lack revocations that only the nodes know.
    pub(super) async fn admit_issuer<'a>(
        &self,
        caller: Option<&'a Caller>,
    ) -> Result<Option<&'a Identity>, Status> {
        self.await_revocations(caller).await?;
        let Some(Caller::Known(issuer)) = caller else { return Ok(None) };

        let followers = self.fleet.followers();
        let has_report =
            followers.iter().any(|node| node.stream.is_some() || node.last_seen.is_some());
        if issuer.name != LOCAL && !has_report && followers.iter().any(|node| !node.shut_down) {
            return Err(Status::unavailable(
                "no node has connected since this orchestrator started, so the revocation list may \
                 be incomplete; wait for a node to connect, or create the token on the \
                 orchestrator's machine",
            ));
        }
        Ok(Some(issuer))
    }

    /// Stores and logs the record of a new token, if its issuer may use that name.
    pub(super) async fn record_token(
        &self,
        record: &TokenRecord,
        caller: Option<&Caller>,
    ) -> Result<(), Status> {
        self.check_name(record)?;

        let token = token_message(record, TokenState::Valid);
        let message = format!("issued a token for {} {}", token.role, token.holder);
        let note = CommitNote::new(&record.issuer, &message);
        let intents = vec![intent(record, Body::Live(encode(record)))];
        let written = self.records.write(Write { intents, note, ..Write::default() }).await;
        written.map_err(|error| status::failed(&error))?;

        self.check_caller(caller)?;

        // Check the name again, and withdraw the record if it is taken. Another call, perhaps at
        // another orchestrator, may have been faster.
        if let Err(refusal) = self.check_name(record) {
            let note = CommitNote::new("", "remove the record of a refused token");
            let intents = vec![intent(record, Body::Retired)];
            let removed = self.records.write(Write { intents, note, ..Write::default() }).await;
            removed.map_err(|error| status::failed(&error))?;
            return Err(refusal);
        }

        tracing::info!(
            holder = token.holder, role = token.role, issuer = token.issuer, serial = token.serial,
            prefixes = ?token.prefixes, hosts = ?token.hosts, pools = ?token.pools,
            expires_ms = token.expires_ms, "issued a token"
        );
        self.remove_expired_records().await;
        Ok(())
    }

    /// One page of the tokens that the caller may see.
    pub(super) fn token_page(
        &self,
        request: &Request<ListTokensRequest>,
    ) -> Result<ListTokensResponse, Status> {
        self.authority()?;

        let names = |identity: &Identity| -> Vec<String> {
            identity.chain().into_iter().map(|issuer| issuer.name).collect()
        };
        let limited = request.extensions().get::<Caller>().and_then(Caller::limited_to_hosts);
        let is_visible = |holder: &Identity| {
            limited.is_none_or(|own| {
                holder.role != Role::Node && names(holder).starts_with(&names(own))
            })
        };

        let view = self.records.view();
        let mut page = ListTokensResponse::default();
        for record in token_records(&view.ledger, &request.get_ref().page_token) {
            let state = self.token_state(&record);
            if state != TokenState::Expired && is_visible(&record.identity) {
                page.tokens.push(token_message(&record, state));
            }
            if page.tokens.len() == PAGE_TOKENS {
                page.next_page_token = record.id().to_string();
                break;
            }
        }
        Ok(page)
    }

    pub(super) fn tokens(&self) -> Vec<TokenRecord> {
        token_records(&self.records.view().ledger, "").collect()
    }

    /// The state of a token after the newest commit.
    pub(super) fn token_state(&self, record: &TokenRecord) -> TokenState {
        record.state(|id| self.written(id), self.records.clock.wall())
    }

    /// Frees the name of a node that has already joined, by revoking its certificate. Fails unless
    /// the request sets `replace`.
    async fn free_node_name(
        &self,
        node: &Identity,
        request: &Request<CreateTokenRequest>,
    ) -> Result<(), Status> {
        let joined = node.joining().and_then(|id| self.written(&id));
        let revoked = node.revocation().and_then(|id| self.written(&id));
        if joined <= revoked {
            return Ok(());
        }
        if !request.get_ref().replace {
            let detail =
                format!("a {node} already exists; pass --replace to revoke its certificate");
            return Err(Status::already_exists(detail));
        }

        let marks = node.revocation().into_iter().collect();
        self.mark(marks, &format!("replaced {node}"), &author(request)).await
    }

    fn check_team_quota(&self, team: &str) -> Result<(), Status> {
        let mut tokens = self.tokens();
        tokens.retain(|token| token.identity.issuers.first().is_some_and(|it| it.name == team));
        tokens.retain(|token| self.token_state(token) == TokenState::Valid);
        if tokens.len() < MAX_TEAM_TOKENS {
            return Ok(());
        }

        Err(Status::resource_exhausted(format!(
            "{team} has reached the limit of {MAX_TEAM_TOKENS} unexpired derived tokens; wait for \
             some to expire, then use a shorter --valid"
        )))
    }

    async fn remove_expired_records(&self) {
        let now = self.records.clock.wall();
        let expired = self.tokens().into_iter().filter(|token| {
            let retention = if token.is_of_group() { millis(GROUP_RECORD_RETENTION) } else { 0 };
            token.expires.0.saturating_add(retention) <= now.0
        });
        let intents: Vec<Intent> =
            expired.take(MAX_REMOVALS).map(|token| intent(&token, Body::Retired)).collect();
        if intents.is_empty() {
            return;
        }

        let note = CommitNote::new("", "remove the records of expired tokens");
        // A failure is harmless: another call may have removed the records, and issuing the next
        // token tries again.
        if let Err(error) = self.records.write(Write { intents, note, ..Write::default() }).await {
            tracing::debug!(%error, "failed to remove the records of expired tokens");
        }
    }
}

fn intent(record: &TokenRecord, body: Body) -> Intent {
    Intent { id: record.id(), body, expected: None, version: None }
}

/// Returns when the caller's own token expires.
fn expiry_of_caller<T>(request: &Request<T>) -> Result<WallTime, Status> {
    let authorization = request.metadata().get("authorization").and_then(|it| it.to_str().ok());
    let grant = authorization.and_then(|value| Grant::parse(value.split_once(' ')?.1));
    grant.map(|grant| grant.expires).ok_or_else(|| Status::internal("the request has no token"))
}
