//! Tests of the store, with responses that are put into it directly.

mod eviction;
mod purges;
mod variants;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, StatusCode};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::rule::{Scheme, TargetAddress};

use super::{CacheEntry, CacheKey, CacheLookup, CacheStore, FetchTicket, FoundEntry, NewEntry};
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::freshness::Timing;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::terms::{CacheRequest, Terms};
use crate::cache::policy::unstored::Unstored;

const HOST: &str = "shop.example";

/// A request, and the response that its target gives.
#[derive(Clone)]
struct Page {
    path: String,
    request: HeaderMap,
    response: HeaderMap,
    length: usize,
    /// Each port is a set of targets.
    port: u16,
}

fn at(second: u64) -> Moment {
    Moment::START + Duration::from_secs(second)
}

fn page(path: &str) -> Page {
    let (request, response) = (HeaderMap::new(), HeaderMap::new());
    Page { path: path.to_owned(), request, response, length: 100, port: 80 }
        .with("cache-control", "max-age=1000")
}

impl Page {
    /// Sets a field of the response.
    fn with(mut self, name: &'static str, value: &str) -> Page {
        self.response.insert(HeaderName::from_static(name), value.parse().unwrap());
        self
    }

    /// Makes it the variant with this number.
    fn variant(mut self, number: usize) -> Page {
        self.request.insert("x-variant", number.into());
        self.with("vary", "x-variant")
    }

    fn key(&self) -> CacheKey {
        CacheKey::of(&[self.path.as_bytes()])
    }

    fn request(&self) -> CacheRequest<'_> {
        let credentials = Credentials::of(&self.request, false);
        CacheRequest { headers: &self.request, credentials, ttl: None }
    }

    fn terms(&self, now: Moment) -> Terms {
        let timing = Timing { requested: now, received: now, wall: WallTime(0) };
        Terms::of(&self.request(), StatusCode::OK, &self.response, timing).unwrap()
    }

    fn begin(&self, store: &CacheStore) -> FetchTicket {
        store.begin_fetch(Resource::new(RuleId::parse("shop").unwrap(), HOST, &self.path, None))
    }

    fn new_entry(&self, store: &CacheStore) -> Result<NewEntry, Unstored> {
        let charge = store.charge(self.length).ok_or(Unstored::NoMemory)?;
        let host = "origin".to_owned();
        Ok(NewEntry {
            status: StatusCode::OK,
            headers: self.response.clone(),
            terms: self.terms(at(0)),
            target: super::SourceTarget {
                address: TargetAddress { scheme: Scheme::Http, host, port: self.port, via: None },
                pool: None,
            },
            parent: None,
            body: charge.into_body(vec![0; self.length]),
        })
    }

    fn finish(
        &self,
        store: &CacheStore,
        ticket: &FetchTicket,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        store.insert(ticket, self.key(), self.new_entry(store)?, |it| it.address.port == self.port)
    }

    fn fetch(&self, store: &CacheStore) -> Result<Arc<CacheEntry>, Unstored> {
        self.finish(store, &self.begin(store))
    }

    fn find_at(&self, store: &CacheStore, now: Moment) -> Option<FoundEntry> {
        match store.lookup(&self.key(), &self.request(), now, |it| it.address.port == self.port) {
            CacheLookup::Found(found) => Some(found),
            CacheLookup::UriMiss | CacheLookup::VaryMiss => None,
        }
    }

    /// Whether it is fresh after ten seconds; none if it is not stored.
    fn freshness(&self, store: &CacheStore) -> Option<bool> {
        self.find_at(store, at(10)).map(|found| found.freshness.is_fresh(at(10)))
    }

    fn is_stored(&self, store: &CacheStore) -> bool {
        self.freshness(store).is_some()
    }
}
