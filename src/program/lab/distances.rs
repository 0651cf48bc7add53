//! Simulated distances between regions, for demonstrations on one machine.
//!
//! A TOML file: `[rtt]` maps pairs of regions to round-trip times, `[regions]` maps addresses to
//! regions (a host, `host:port`, or a prefix of an address; the longest match wins).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::Error;

#[derive(Clone, Debug, Default)]
pub(crate) struct SimulatedDistances {
    rtt: BTreeMap<(String, String), Duration>,
    regions: Vec<(String, String)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Raw {
    #[serde(default)]
    rtt: BTreeMap<String, String>,
    #[serde(default)]
    regions: BTreeMap<String, String>,
}

impl SimulatedDistances {
    /// Parses the text of a file. `duration` parses values such as `88ms`.
    pub(crate) fn parse(
        text: &str,
        duration: impl Fn(&str) -> Option<Duration>,
    ) -> Result<SimulatedDistances, toml::de::Error> {
        let raw: Raw = toml::from_str(text)?;

        let mut distances = SimulatedDistances::default();
        for (pair, rtt) in raw.rtt {
            let (Some((a, b)), Some(rtt)) = (pair.split_once('-'), duration(&rtt)) else {
                let what = format!(
                    "invalid [rtt] entry \"{pair}\": expected \"REGION-REGION\" = \"DURATION\""
                );
                return Err(toml::de::Error::custom(what));
            };
            distances.set(a, b, rtt);
        }

        for (address, region) in raw.regions {
            distances.set_region(&address, &region);
        }
        Ok(distances)
    }

    /// Sets the round-trip time between two regions.
    pub(crate) fn set(&mut self, a: &str, b: &str, rtt: Duration) {
        self.rtt.insert(pair(a, b), rtt);
    }

    /// Sets the region of all addresses that start with `address`.
    pub(crate) fn set_region(&mut self, address: &str, region: &str) {
        self.regions.push((address.to_string(), region.to_string()));
    }

    /// Returns a function that maps `HOST:PORT` to the one-way delay from `region`.
    pub(crate) fn delays_from(
        self: Arc<Self>,
        region: String,
    ) -> Arc<dyn Fn(&str) -> Duration + Send + Sync> {
        Arc::new(move |to| self.one_way(&region, to))
    }

    /// The one-way delay from a region to an address; zero if it is not configured.
    pub(crate) fn one_way(&self, from: &str, to: &str) -> Duration {
        let region = self
            .regions
            .iter()
            .filter(|(prefix, _)| to.starts_with(prefix.as_str()))
            .max_by_key(|(prefix, _)| prefix.len())
            .map(|(_, region)| region.as_str());

        region
            .and_then(|region| self.rtt.get(&pair(from, region)))
            .map_or(Duration::ZERO, |rtt| *rtt / 2)
    }
}

fn pair(a: &str, b: &str) -> (String, String) {
    if a <= b { (a.to_string(), b.to_string()) } else { (b.to_string(), a.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_address_prefix_determines_region() {
        let text = "[rtt]\n\"fra-iad\" = \"88\"\n[regions]\n\"127.0.0.1:9\" = \"iad\"\n\
                    \"127.0.0.1:9001\" = \"fra\"\n";
        let milliseconds = |text: &str| text.parse().ok().map(Duration::from_millis);
        let distances = SimulatedDistances::parse(text, milliseconds).unwrap();
        assert_eq!(distances.one_way("fra", "127.0.0.1:9002"), Duration::from_millis(44));
        assert_eq!(distances.one_way("iad", "127.0.0.1:9001"), Duration::from_millis(44));
        assert_eq!(distances.one_way("fra", "127.0.0.1:9001"), Duration::ZERO);
    }

    #[test]
    fn rejects_malformed_distances_file() {
        let milliseconds = |text: &str| text.parse().ok().map(Duration::from_millis);

        assert!(SimulatedDistances::parse("[rtt]\n\"fra\" = \"1\"", milliseconds).is_err());
        assert!(SimulatedDistances::parse("[rrt]\n", milliseconds).is_err());
    }
}
