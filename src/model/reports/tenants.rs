//! The usage of the heaviest tenants, counted in bounded tables.
//!
//! Invariant: no count is lost. What a table has no room for is added to its `others`, so the counts
//! of a tenant are lower bounds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The most tenants in a table.
const MAX_TENANTS: usize = 1_024;

/// The measures by which a tenant can be heavy.
const MEASURES: [fn(&TenantUsage) -> u128; 3] = [
    |it| it.target_time.as_micros(),
    |it| it.requests.into(),
    |it| u128::from(it.failed) + u128::from(it.refused),
];

/// The finished requests of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    /// All requests.
    pub requests: u64,
    /// The requests that have failed.
    pub failed: u64,
    /// The requests that a node has refused.
    pub refused: u64,
    /// The bytes of request bodies.
    pub received: u64,
    /// The bytes of response bodies.
    pub sent: u64,
    /// How long the requests were open at targets.
    pub target_time: Duration,
}

/// The usage of up to `MAX_TENANTS` tenants by name, and of all others together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantTable {
    named: BTreeMap<String, TenantUsage>,
    /// The usage that is not attributed to any tenant of the table.
    pub others: TenantUsage,
}

impl TenantUsage {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &TenantUsage) {
        self.requests = self.requests.saturating_add(more.requests);
        self.failed = self.failed.saturating_add(more.failed);
        self.refused = self.refused.saturating_add(more.refused);
        self.received = self.received.saturating_add(more.received);
        self.sent = self.sent.saturating_add(more.sent);
        self.target_time = self.target_time.saturating_add(more.target_time);
    }
}

impl TenantTable {
    /// Adds to the usage of a tenant. A full table first drops at least half of its tenants.
    pub fn add(&mut self, name: &str, usage: &TenantUsage) {
        if let Some(known) = self.named.get_mut(name) {
            return known.add(usage);
        }

        if self.named.len() >= MAX_TENANTS {
            self.keep_heaviest(MAX_TENANTS / 2 / MEASURES.len());
        }
        self.named.insert(name.to_owned(), *usage);
    }

    /// Adds all counts of another table.
    pub fn merge(&mut self, more: &TenantTable) {
        self.others.add(&more.others);
        for (name, usage) in more.tenants() {
            self.add(name, usage);
        }
    }

    /// The tenants in alphabetical order.
    pub fn tenants(&self) -> impl Iterator<Item = (&str, &TenantUsage)> {
        self.named.iter().map(|(name, usage)| (name.as_str(), usage))
    }

    /// Keeps up to `count` tenants for each measure, and moves the rest to `others`.
    pub fn keep_heaviest(&mut self, count: usize) {
        let heaviest = self.take_heaviest(count);
        let rest = std::mem::replace(self, heaviest);
        rest.named.values().for_each(|usage| self.others.add(usage));
    }

    /// Removes and returns `others`, and up to `count` tenants for each measure. The remaining
    /// tenants keep growing until they are the heaviest.
    pub fn take_heaviest(&mut self, count: usize) -> TenantTable {
        let mut rest = Vec::from_iter(std::mem::take(&mut self.named));
        let mut named = BTreeMap::new();

        for measure in MEASURES {
            if count < rest.len() {
                rest.select_nth_unstable_by_key(count, |(_, usage)| Reverse(measure(usage)));
            }
            let heaviest = ..count.min(rest.len());
            named.extend(rest.extract_if(heaviest, |(_, usage)| measure(usage) > 0));
        }

        self.named = BTreeMap::from_iter(rest);
        TenantTable { named, others: std::mem::take(&mut self.others) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request(millis: u64, failed: u64) -> TenantUsage {
        let target_time = Duration::from_millis(millis);
        TenantUsage { requests: 1, failed, target_time, ..TenantUsage::default() }
    }

    fn total(table: &TenantTable) -> TenantUsage {
        let mut total = table.others;
        table.tenants().for_each(|(_, usage)| total.add(usage));
        total
    }

    #[test]
    fn heavy_tenants_survive_a_flood_of_names() {
        let mut table = TenantTable::default();

        for number in 0..20_000 {
            table.add(&format!("t{number}"), &request(30, 0));
            match number % 2_000 {
                0 => table.add("slow", &request(4_000, 0)),
                1 => table.add("failing", &request(0, 1)),
                _ if number % 100 == 2 => table.add("busy", &request(0, 0)),
                _ => {}
            }
            assert!(table.named.len() <= MAX_TENANTS);
        }

        let heaviest = table.take_heaviest(1);
        let found = Vec::from_iter(heaviest.tenants().map(|(name, it)| (name, it.requests)));
        assert_eq!(found, [("busy", 200), ("failing", 10), ("slow", 10)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn every_request_is_reported_once(
            requests in prop::collection::vec((0..5_000_u32, 0..99_u64, 0..2_u64), 0..3_000),
        ) {
            let [mut table, mut reported] = [(); 2].map(|()| TenantTable::default());
            let mut expected = TenantUsage::default();

            for (tenant, millis, failed) in requests {
                table.add(&tenant.to_string(), &request(millis, failed));
                expected.add(&request(millis, failed));
            }
            while table != TenantTable::default() {
                reported.merge(&table.take_heaviest(64));
            }

            prop_assert_eq!(total(&reported), expected);
        }
    }
}
