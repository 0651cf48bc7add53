//! A cache at each simulated node, on the real table of stamps, and an origin whose pages have versions.
//!
//! Each purge follows a change of its page. The check of the promise is independent of the cache: a
//! request must get at least the version of the last purge that its node's positions include.

use std::collections::BTreeMap;

use rand::RngExt;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::{Purge, PurgePositions, PurgeScope};
use tradewind_model::rule::HostPattern;
use tradewind_proxy::cache::policy::resource::Resource;
use tradewind_proxy::cache::policy::stamps::{Stamp, Stamps, Subject, Verdict};
use tradewind_proxy::cache::policy::tags::Tags;
use tradewind_replication::purges::issuer::Receipt;

use super::simulation::{MS, SimulatedFleet};

pub const PAGES: usize = 6;
const HOST: &str = "shop.example";

/// The mechanisms that keep the promise. A test switches one off to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    StampsAtTheBeginning,
    CheckOfWaiters,
    Emptying,
    NewLogIds,
}

/// The cache of one process.
#[derive(Default)]
pub struct Cache {
    pub stamps: Stamps,
    /// What the process has published.
    pub positions: PurgePositions,
    pub is_alone: bool,
    entries: BTreeMap<usize, Response>,
    /// Running fetches, and when they end.
    fetches: BTreeMap<usize, (Response, Moment)>,
}

#[derive(Clone, Copy)]
struct Response {
    stamp: Stamp,
    version: u64,
}

/// The truth, and what requests got.
#[derive(Default)]
pub struct Origin {
    versions: [u64; PAGES],
    /// For each page, its purges and the versions that they followed.
    purged: [Vec<(Receipt, u64)>; PAGES],
    pub hits: u64,
    pub joined: u64,
    pub violations: u64,
}

impl Origin {
    /// Changes a page. Returns its purge, and a number that identifies page and version.
    pub fn change(&mut self, page: usize) -> (Purge, u64) {
        self.versions[page] += 1;
        let scope = match self.versions[page] % 2 {
            0 => PurgeScope::Url { path: format!("/{page}/index"), query: None },
            _ => PurgeScope::Prefix(format!("/{page}")),
        };
        let soft = self.versions[page].is_multiple_of(3);
        (Purge { soft, ..purge_of(scope) }, self.versions[page] * PAGES as u64 + page as u64)
    }

    /// Records that the purge for a change was assigned a position in a log.
    pub fn issued(&mut self, change: u64, receipt: Receipt) {
        let (page, version) = (change % PAGES as u64, change / PAGES as u64);
        self.purged[usize::try_from(page).unwrap()].push((receipt, version));
    }

    /// The oldest version that a node with these positions may serve as fresh.
    pub fn required_version(&self, page: usize, positions: &PurgePositions) -> u64 {
        let applied = self.purged[page].iter().filter(|(at, _)| positions.get(at.log) >= at.number);
        applied.map(|(_, version)| *version).max().unwrap_or(0)
    }
}

impl Cache {
    fn is_current(&self, page: usize, response: Response) -> bool {
        let rule = RuleId::parse("shop").unwrap();
        let resource = Resource::new(rule, HOST, &format!("/{page}/index"), None);
        let subject = Subject { resource: &resource, tags: &Tags::default(), parents: &[] };
        self.stamps.verdict(&subject, response.stamp) == Verdict::Current
    }

    /// Stores the responses of the fetches that have ended. Call it before the stamps change.
    pub fn finish_fetches(&mut self, now: Moment, disabled: Option<Mechanism>) {
        self.fetches.retain(|page, (response, end)| {
            if *end <= now {
                if disabled == Some(Mechanism::StampsAtTheBeginning) {
                    response.stamp = self.stamps.current();
                }
                self.entries.insert(*page, *response);
            }
            *end > now
        });
    }
}

impl SimulatedFleet {
    /// A client requests a page at a node.
    pub fn request(&mut self, index: usize, page: usize) {
        if self.nodes[index].engine.is_none() {
            return;
        }
        let (now, disabled) = (self.now, self.purging.disabled);
        let end = now + MS * self.rng.random_range(20..400);
        let origin = &mut self.purging.origin;
        let cache = self.purging.caches.entry(index).or_default();
        cache.finish_fetches(now, disabled);
        let stored = cache.entries.get(&page).copied().filter(|it| cache.is_current(page, *it));
        let running = cache.fetches.get(&page).map(|(response, _)| *response);
        let may_join = |response: &Response| {
            disabled == Some(Mechanism::CheckOfWaiters) || cache.is_current(page, *response)
        };
        let response = match (stored, running.filter(may_join)) {
            (Some(stored), _) => {
                origin.hits += 1;
                stored
            }
            (None, Some(running)) => {
                origin.joined += 1;
                running
            }
            (None, None) => {
                let new =
                    Response { stamp: cache.stamps.current(), version: origin.versions[page] };
                cache.fetches.insert(page, (new, end));
                new
            }
        };
        origin.violations +=
            u64::from(response.version < origin.required_version(page, &cache.positions));
    }
}

/// A hard purge for the host of the pages.
pub fn purge_of(scope: PurgeScope) -> Purge {
    let hosts = vec![HostPattern::Exact(HOST.to_owned())];
    Purge { hosts, scope, soft: false, author: String::new(), rule_prefixes: Vec::new() }
}
