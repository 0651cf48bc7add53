//! The certificates of this node that have expired or should have been renewed, and the names that
//! its certificate files cover.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::expiry::{Expiry, FileCertificate, FileCertificates, is_ending};
use tradewind_platform::identity::tls::ControlTls;
use tradewind_platform::tls::store::Certificates;

/// Where they are, and what the last look at them has found.
pub(crate) struct OwnCertificates {
    /// Those for clients.
    for_clients: Option<Arc<Certificates>>,
    /// The one that the orchestrator issued.
    own: Option<Arc<ControlTls>>,
    found: Option<(Moment, Vec<Expiry>)>,
    files: FileCertificates,
}

impl OwnCertificates {
    pub(crate) fn new(
        for_clients: Option<Arc<Certificates>>,
        own: Option<Arc<ControlTls>>,
    ) -> OwnCertificates {
        OwnCertificates { for_clients, own, found: None, files: FileCertificates::default() }
    }

    /// Those that need attention, the first to expire first. Looks once in a minute.
    pub(crate) fn expiring(&mut self, now: Moment, wall: WallTime) -> Vec<Expiry> {
        if let Some((at, found)) = &self.found
            && now.since(*at) < CHECK_INTERVAL
        {
            return found.clone();
        }
        let found = self.look(wall);
        self.found = Some((now, found.clone()));
        self.files = self.look_at_files(wall);
        found
    }

    /// The names in the certificate files, as of the last look of `expiring`.
    pub(crate) fn files(&self) -> FileCertificates {
        self.files.clone()
    }

    fn look_at_files(&self, now: WallTime) -> FileCertificates {
        let all = self.for_clients.iter().flat_map(|all| all.names_of_files());
        let file = |(name, from, to)| FileCertificate {
            name,
            ends: at(to),
            is_ending: is_ending(at(from), at(to), now),
        };
        let mut names: Vec<FileCertificate> = all.map(file).collect();
        names.sort_by_key(|file| file.ends);
        let is_partial = names.len() > MAX_NAMES;
        names.truncate(MAX_NAMES);
        FileCertificates { names, is_partial }
    }

    fn look(&self, now: WallTime) -> Vec<Expiry> {
        let for_clients = self.for_clients.iter().flat_map(|all| all.used());
        let for_clients = for_clients
            .map(|(path, from, to)| (format!("the certificate {}", path.display()), from, to));
        let own = self.own.iter().filter_map(|tls| tls.validity());
        let own = own.map(|(from, to)| ("the own certificate".to_owned(), from, to));
        let all = for_clients.chain(own).map(|(what, from, to)| (what, at(from), at(to)));
        let ending = all.filter(|(_, from, to)| is_ending(*from, *to, now));
        let mut ending: Vec<Expiry> = ending.map(|(what, _, to)| (what, to)).collect();
        ending.sort_by_key(|(_, to)| *to);
        ending
    }
}

fn at(seconds: u64) -> WallTime {
    WallTime(seconds.saturating_mul(1_000))
}

/// More names do not fit into a summary.
const MAX_NAMES: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
