//! Renews the certificate of a running node.
//!
//! A renewal is due:
//!
//! - after two thirds of the certificate's lifetime;
//! - after the cluster key was replaced;
//! - when a group member has been given a newer token;
//! - after a start at another address.
//!
//! After a failure, the node keeps serving and tries again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::protocol::group::GroupMembership;
use tradewind_telemetry::clock::Clock;

use super::orchestrators;
use crate::join_token::{JoinTokenSource, SignedToken};
use crate::joined::Joined;
use crate::message::DriverMessage;
use crate::subscriber::writes::OrchestratorClients;
use crate::view::NodeView;

/// How often the cluster keys and the token file are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The period over which nodes spread their renewals after the cluster key was replaced.
const RENEWAL_WINDOW: Duration = Duration::from_secs(10);
/// How often the node checks whether its certificate is due for renewal.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// How often a renewal is tried while the certificate has expired.
const EXPIRED_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between renewals of a certificate whose validity begins in the future.
const NOT_YET_VALID_DELAY: Duration = Duration::from_hours(1);
/// The shortest time between two warnings about the same failure.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// The task that renews the node's certificate.
pub(crate) struct Renewal {
    pub(crate) joined: Joined,
    pub(crate) orchestrators: OrchestratorClients,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    pub(crate) driver: mpsc::Sender<DriverMessage>,
}

/// The state that the renewal task keeps between checks.
struct RenewalSchedule {
    next: Instant,
    /// The newest cluster key.
    key: PublicKey,
    /// The content of the token's file.
    token: Option<String>,
    /// Whether the node needs a certificate for a new address. `None` until the node is connected
    /// to an orchestrator.
    has_moved: Option<bool>,
    renewed: Option<Instant>,
    /// Whether the orchestrator has yet to see the certificate for a new token or key.
    must_reconnect: bool,
    warned: Option<(String, Instant)>,
}

impl Renewal {
    /// Runs until the node ends.
    pub(crate) async fn run(self, mut ended: watch::Receiver<bool>) {
        let mut schedule = RenewalSchedule {
            next: Instant::now(),
            key: self.joined.key,
            token: None,
            has_moved: None,
            renewed: None,
            must_reconnect: false,
            warned: None,
        };

        loop {
            self.observe(&mut schedule);

            let pause = POLL_INTERVAL.min(schedule.next.saturating_duration_since(Instant::now()));
            let check = async {
                tokio::time::sleep(pause).await;
                if Instant::now() >= schedule.next {
                    self.renew_if_due(&mut schedule).await;
                }
                self.show_certificate(&mut schedule).await;
            };
            tokio::select! {
                // Check for the shutdown first, because after a hot restart the new process owns
                // the membership file.
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                () = check => {}
            }
        }
    }

    /// Checks for a new cluster key, token or address, and for a revocation.
    fn observe(&self, schedule: &mut RenewalSchedule) {
        let joined = &self.joined;
        let view = self.view.load();

        // Trust the current cluster keys, and renew soon if there is a new one.
        let keys = joined.valid_cluster_keys(&view);
        let newest = keys.last().copied().unwrap_or(schedule.key);
        joined.trust(keys);
        if newest != schedule.key {
            schedule.key = newest;
            // All nodes learn of the new key at once, so each waits for a random time.
            schedule.next = Instant::now() + RENEWAL_WINDOW.mul_f64(rand::random_range(0.0..1.0));
        }

        // Check for a renewal at once if the group's token has changed.
        if joined.group().is_some() {
            let token = joined.token.as_ref().and_then(|source| source.text().ok());
            if token != schedule.token {
                schedule.token = token;
                schedule.next = Instant::now();
            }
        }

        // On the first connection, renew if the certificate lacks this node's address.
        if schedule.has_moved.is_none() && view.orchestrator.is_some() {
            schedule.has_moved = Some(joined.lacks_own_address());
            if schedule.has_moved == Some(true) {
                schedule.next = Instant::now();
            }
        }

        // Store a revocation. Clear it only when an orchestrator accepts the node again.
        let stored = joined.revocation();
        let revocation =
            if view.orchestrator.is_some() { None } else { view.revocation.max(stored) };
        if revocation != stored
            && let Err(why) = joined.note_revocation(revocation)
        {
            tracing::warn!(%why, "failed to save the revocation status of this node's certificate");
        }
    }

    async fn renew_if_due(&self, schedule: &mut RenewalSchedule) {
        schedule.next = Instant::now() + EXPIRY_CHECK_INTERVAL;
        // A provisional node has no certificate to renew.
        let Some(validity) = self.joined.tls.validity() else { return };
        let now = Clock::new().wall().0 / 1_000;

        // Renew only for a newer token, a new cluster key, a new address, or the certificate's age.
        let token = self.group_token();
        let offered = token.as_ref().ok().and_then(|token| token.as_ref()?.group());
        let has_newer_token =
            offered.zip(self.joined.group()).is_some_and(|(offered, own)| is_newer(offered, &own));
        let is_outdated = has_newer_token || !self.joined.tls.is_certified_by(&schedule.key);
        let has_moved = schedule.has_moved.as_mut().is_some_and(std::mem::take);
        if !is_outdated
            && !has_moved
            && !is_due(validity, now, schedule.renewed.map(|at| at.elapsed()))
        {
            return;
        }

        let renewed = match token {
            Ok(token) => self.renew(token.as_ref(), schedule.key).await,
            Err(why) => Err(why),
        };
        match renewed {
            Ok(()) => {
                schedule.renewed = Some(Instant::now());
                schedule.warned = None;
                schedule.must_reconnect |= is_outdated;
            }
            Err(why) => {
                // Without a valid certificate the node cannot follow an orchestrator, so it retries
                // sooner.
                let has_expired = now >= validity.1;
                let pause =
                    if has_expired { EXPIRED_RETRY_INTERVAL } else { EXPIRY_CHECK_INTERVAL };
                schedule.next = Instant::now() + pause;
                schedule.warn(why);
            }
        }
    }

    /// Reconnects, so that `tradewind check` and `tradewind keys` see the new certificate. This
    /// waits until the certificate is stored, because an operator may then retire the previous key.
    async fn show_certificate(&self, schedule: &mut RenewalSchedule) {
        if schedule.must_reconnect && self.joined.is_stored() {
            schedule.must_reconnect = false;
            // The driver may have ended.
            drop(self.driver.send(DriverMessage::Reconnect).await);
        }
    }

    /// Returns the token that a group member needs for a renewal, or `None` for any other node.
    fn group_token(&self) -> Result<Option<SignedToken>, String> {
        let Some(group) = self.joined.group() else { return Ok(None) };
        let token = self.joined.token.as_ref().map(JoinTokenSource::read);
        let why = match token {
            Some(Ok(token)) if token.is_for(&self.joined.identity) => return Ok(Some(token)),
            Some(Ok(_)) => "the token is for another fleet, group or region".to_owned(),
            Some(Err(why)) => why,
            None => "--join is missing".to_owned(),
        };
        Err(format!("a valid token for group {} is required: {why}", group.name))
    }

    /// Renews the certificate. Tries the configured orchestrators, and any others learned from
    /// orchestrators or from the token.
    async fn renew(&self, token: Option<&SignedToken>, key: PublicKey) -> Result<(), String> {
        let mut targets = orchestrators::configured(&self.joined);
        let connector =
            orchestrators::connector(&self.joined).for_named(self.orchestrators.are_on_loopback());

        let mut named: Vec<String> =
            self.orchestrators.known().iter().map(ToString::to_string).collect();
        let of_token = token.map(|token| token.content.addresses()).unwrap_or_default();
        named.extend(of_token.iter().map(|address| format!("http://{address}")));
        for url in named {
            if targets.iter().all(|(known, _)| *known != url) {
                targets.push((url, connector.clone()));
            }
        }

        let token = token.map_or("", |token| &token.text);
        let renewed = orchestrators::renew(&self.joined, &targets, token, key).await;
        renewed.map_err(|error| error.to_string())
    }
}

impl RenewalSchedule {
    fn warn(&mut self, why: String) {
        let is_repeated =
            |(text, at): &(String, Instant)| *text == why && at.elapsed() < WARNING_INTERVAL;
        if !self.warned.as_ref().is_some_and(is_repeated) {
            tracing::warn!(%why, "failed to renew this node's certificate; will retry");
            self.warned = Some((why, Instant::now()));
        }
    }
}

/// Whether a certificate should be renewed. Its validity `(from, to)` and `now` are Unix times in
/// seconds.
fn is_due((from, to): (u64, u64), now: u64, since_renewal: Option<Duration>) -> bool {
    // Also renew a certificate that is not valid yet. That happens if the orchestrator's clock was
    // ahead, or this machine's is behind.
    let is_early = now < from && since_renewal.is_none_or(|ago| ago >= NOT_YET_VALID_DELAY);
    is_early || now >= from + to.saturating_sub(from) * 2 / 3
}

/// Whether a token should replace the one that the certificate was issued for.
fn is_newer(offered: &GroupMembership, own: &GroupMembership) -> bool {
    // Let a different key break a tie. Tokens from before and after a key rotation have the same
    // issue time if no record was committed between them.
    let has_other_key = offered.token_key != own.token_key;
    offered.token_issued > own.token_issued
        || offered.token_expires > own.token_expires
        || (has_other_key && offered.token_issued == own.token_issued)
}

#[cfg(test)]
mod tests {
    use tradewind_model::moment::WallTime;
    use tradewind_model::protocol::group::GroupName;

    use super::*;

    #[test]
    fn certificate_renews_after_two_thirds_of_lifetime() {
        let validity = (1_000, 1_900);
        assert!(!is_due(validity, 1_000, None) && !is_due(validity, 1_599, None));
        assert!(is_due(validity, 1_600, Some(Duration::ZERO)));
        assert!(is_due(validity, 999, None) && is_due(validity, 999, Some(NOT_YET_VALID_DELAY)));
        assert!(!is_due(validity, 999, Some(NOT_YET_VALID_DELAY - POLL_INTERVAL)));
    }

    #[test]
    fn token_is_newer_if_issued_or_expiring_later() {
        let token = |issued, expires| GroupMembership {
            name: GroupName::parse("edge").unwrap(),
            token_issued: WallTime(issued),
            token_expires: WallTime(expires),
            token_valid: Duration::ZERO,
            token_key: PublicKey([1; 32]),
        };
        let own = token(10, 100);
        assert!(is_newer(&token(11, 50), &own) && is_newer(&token(10, 101), &own));
        assert!(!is_newer(&own, &own) && !is_newer(&token(9, 99), &own));
        let rotated =
            |issued| GroupMembership { token_key: PublicKey([2; 32]), ..token(issued, 50) };
        assert!(is_newer(&rotated(10), &own) && !is_newer(&rotated(9), &own));
    }
}
