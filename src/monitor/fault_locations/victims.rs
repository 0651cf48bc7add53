//! Decides whether the bad requests at one node hit clients or paths that used to be served.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tradewind_model::network::is_private;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::fault_locations::{RequestSample, Senders, Victims};

use super::paths::{FEW_CALLERS, PathHistories};
use crate::detector::NEARLY_ALL;

/// The share of the requests that a symptom needs to matter.
pub(super) const MIN_SHARE: f64 = 0.06;
/// The share of the bad requests that a network or client needs to be named as their source.
pub(super) const COMMON_PART: f64 = 0.6;
/// Clients that send this many bad requests each may be crawlers. People give up sooner.
pub(super) const REPEATS: usize = 3;

/// The requests since the oldest bad request that is examined.
pub(super) struct Evidence<'a> {
    pub(super) bad: Vec<&'a RequestSample>,
    pub(super) good: Vec<&'a RequestSample>,
}

impl Evidence<'_> {
    /// The one sender of most bad requests, if there is one.
    fn main_sender(&self) -> Option<IpAddr> {
        let mut all = Vec::from_iter(self.bad.iter().copied().map(sender));
        all.sort_unstable();
        let middle = *all.get(all.len() / 2)?;
        let count = all.iter().filter(|other| **other == middle).count();
        (count as f64 >= all.len() as f64 * COMMON_PART).then_some(middle)
    }

    /// Classifies the senders of the bad requests: a single client, such as a bot, or many clients.
    /// Returns `None` if neither is clear.
    pub(super) fn senders(&self) -> Option<Senders> {
        if self.bad.iter().all(|it| self.bad_of(sender(it)) * REPEATS <= self.bad.len()) {
            return Some(Senders::Many);
        }

        let client = self.main_sender()?;
        let failed = self.bad.len() - self.bad_of(client);
        match self.good.iter().filter(|it| sender(it) != client).count() {
            served if failed as f64 > served as f64 * MIN_SHARE => None,
            0 => (!is_private(client)).then_some(Senders::OneAlone),
            _ => Some(Senders::OneAmongOthers),
        }
    }

    /// Whether the bad requests come from addresses that many clients share, on paths that used to
    /// work.
    pub(super) fn is_of_shared_addresses(&self, paths: &PathHistories) -> bool {
        let shared = self.shared_addresses();
        let is_loss = |it: &&&RequestSample| {
            shared.contains(&sender(it)) && paths.callers(&it.path).is_some()
        };
        self.bad.iter().filter(is_loss).count() as f64 >= self.bad.len() as f64 * COMMON_PART
    }

    /// The senders of repeated bad requests that are also served, if they get nearly all good
    /// responses. They are the rule's whole audience, as behind a load balancer or in an office.
    fn shared_addresses(&self) -> BTreeSet<IpAddr> {
        let repeats = |it: &IpAddr| self.bad_of(*it) >= REPEATS;
        let served = Vec::from_iter(self.good.iter().copied().map(sender).filter(repeats));
        let is_audience = served.len() as f64 >= self.good.len() as f64 * NEARLY_ALL;
        served.into_iter().filter(|_| is_audience).collect()
    }

    fn bad_of(&self, client: IpAddr) -> usize {
        self.bad.iter().filter(|it| sender(it) == client).count()
    }

    /// Compares the bad requests with the history of their `paths`. Returns `None` if it is too
    /// early to tell.
    pub(super) fn victims(&self, paths: &PathHistories) -> Option<Victims> {
        let main = self.main_sender();
        let shared = self.shared_addresses();

        // On paths that never worked, crawlers keep coming back, whereas a crowd has ever new clients.
        let unknown =
            Vec::from_iter(self.bad.iter().filter(|it| paths.callers(&it.path).is_none()));
        let strangers = BTreeSet::from_iter(unknown.iter().map(|it| sender(it))).len();
        let is_crowd = strangers > FEW_CALLERS as usize && strangers * REPEATS > unknown.len();
        let may_be_crowd = strangers * 2 > self.bad.len();

        let is_loss = |request: &&&RequestSample| {
            let client = sender(request);
            match paths.callers(&request.path) {
                _ if shared.contains(&client) => true,
                None => is_crowd && main != Some(client),
                Some(callers) if main == Some(client) => {
                    let is_other =
                        |it: &&RequestSample| it.path == request.path && sender(it) != client;
                    callers.at_least() <= FEW_CALLERS
                        && ClientSet::of(request.client).0 & !callers.0 == 0
                        && !self.good.iter().any(is_other)
                }
                Some(_) => true,
            }
        };

        // A few losses beside the bad requests of a crawler are the usual background.
        let losses = self.bad.iter().filter(is_loss).count();
        let served_others = self.good.iter().filter(|it| main != Some(sender(it))).count();
        let is_background = losses as f64 <= self.bad.len() as f64 * (1.0 - COMMON_PART)
            && (losses < REPEATS || losses as f64 <= served_others as f64 * MIN_SHARE);
        if !is_background {
            return (self.bad.len() > FEW_CALLERS as usize).then_some(Victims::Regular);
        }

        // A lone client on paths that used to work may just be the first to meet an outage.
        (!may_be_crowd && (served_others > 0 || unknown.len() == self.bad.len()))
            .then_some(Victims::Stray)
    }
}

/// Identifies the client of a request. Public addresses are reduced to their network, because a
/// crawler uses several addresses in one network.
fn sender(sample: &RequestSample) -> IpAddr {
    match sample.client.to_canonical() {
        address if is_private(address) => address,
        IpAddr::V4(it) => (it & Ipv4Addr::from_bits(!0 << 8)).into(),
        IpAddr::V6(it) => (it & Ipv6Addr::from_bits(!0 << 64)).into(),
    }
}
