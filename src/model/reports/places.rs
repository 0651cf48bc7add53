//! Where the bad requests of a rule are, and which replicas of a name are in use.

use std::net::IpAddr;

use super::outcome_counts::Symptom;
use crate::ids::RuleId;
use crate::words;

/// A path keeps this many segments, each of at most so many bytes. The name of a gRPC service fits.
const MAX_SEGMENTS: usize = 3;
const MAX_SEGMENT_BYTES: usize = 60;
/// A longer run of letters is probably no word.
const MAX_WORD_BYTES: usize = 16;

words! {
    /// A way to divide requests.
    pub enum Dimension {
        /// The node that received them.
        Node = "node",
        /// The region of that node.
        Region = "region",
        /// The method and the beginning of the path.
        Path = "path",
        /// One address of a target with a host name.
        Replica = "replica",
        /// The URL of the last target.
        Target = "target",
        /// The status of the response; 0 if the fault does not show in it.
        Status = "status",
        /// The filter that refused them.
        Filter = "filter",
        /// The network of their clients.
        Network = "network",
        /// The host that they were for.
        Host = "host",
        /// A `Senders`, if one client has sent nearly all of them.
        Client = "client",
        /// A path that used to work, and now has the symptom for all of its callers.
        BrokenPath = "broken_path",
    }

    /// Who has sent the bad requests at a node.
    pub enum Senders {
        /// One client, while others were served.
        OneAmongOthers = "among_others",
        /// One client, and nobody else came. Its address is public, so it is no load balancer.
        OneAlone = "alone",
        /// Many clients, unlike the requests of a scanner.
        Many = "many",
    }

    /// Why a node does not use a replica.
    pub enum ReplicaFault {
        /// Its health check fails.
        Down = "down",
        /// Its requests have failed or hung.
        Ejected = "ejected",
        /// Its health check has announced a downtime.
        Planned = "out_of_service",
    }
}

/// One sampled request. It never leaves its node.
#[derive(Clone, Debug)]
pub struct RequestSample {
    /// From `path_pattern`.
    pub path: String,
    /// The host that it was for.
    pub host: String,
    /// The client's address.
    pub client: IpAddr,
    /// The URL of the last target.
    pub target: Option<String>,
    /// Its address, if it has several.
    pub replica: Option<IpAddr>,
    /// The filter that has refused it.
    pub filter: Option<&'static str>,
    /// That of the response.
    pub status: u16,
    /// None for a good request.
    pub symptom: Option<Symptom>,
}

/// What the bad requests of a rule have in common at one node. It replaces the node's previous list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulePlaces {
    /// Which rule.
    pub rule: RuleId,
    /// Each symptom that the node has examined has at least its commonest status here.
    pub places: Vec<Place>,
}

/// A value that most requests with a symptom have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// What is wrong with them.
    pub symptom: Symptom,
    /// What the value is.
    pub dimension: Dimension,
    /// Such as `POST /checkout`.
    pub value: String,
    /// Whether most requests with this value have the symptom.
    pub is_mostly_bad: bool,
}

/// The replicas of a target whose name has several addresses at one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSet {
    /// The target.
    pub url: String,
    /// Those that are in use have no fault.
    pub replicas: Vec<(IpAddr, Option<ReplicaFault>)>,
}

impl RequestSample {
    /// A request that has just begun.
    pub fn new(method: &str, path: &str, client: IpAddr) -> RequestSample {
        RequestSample {
            path: path_pattern(method, path),
            host: String::new(),
            client,
            target: None,
            replica: None,
            filter: None,
            status: 0,
            symptom: None,
        }
    }
}

/// Such as `GET /orders/*/items`: the first segments, with `*` for each that may be an id or a secret.
fn path_pattern(method: &str, path: &str) -> String {
    let mut pattern: String = method.chars().take(MAX_WORD_BYTES).chain([' ']).collect();
    for segment in path.split('/').skip(1).take(MAX_SEGMENTS) {
        let is_name =
            segment.len() <= MAX_SEGMENT_BYTES && segment.split(['.', '-', '_']).all(is_word);
        pattern.extend(["/", if is_name { segment } else { "*" }]);
    }
    pattern
}

/// Letters in lower or camel case, which may end with one digit, as in `v2`.
fn is_word(text: &str) -> bool {
    let letters = text
        .strip_suffix(|it: char| it.is_ascii_digit())
        .filter(|it| !it.is_empty())
        .unwrap_or(text);
    letters.split(|it: char| it.is_ascii_uppercase()).enumerate().all(|(at, run)| {
        (at == 0 || run.len() >= 2)
            && run.len() <= MAX_WORD_BYTES
            && run.bytes().all(|it| it.is_ascii_lowercase())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_words_and_no_ids() {
        for (path, expected) in [
            ("/", "/"),
            ("/api/v2/check-out/more", "/api/v2/check-out"),
            ("/shop.v1.Catalog/GetItem", "/shop.v1.Catalog/GetItem"),
            ("/orders/7/items", "/orders/*/items"),
            ("/reset/kXbQzTe/anna@example.com", "/reset/*/*"),
            ("/550e8400-e29b-41d4/cart;jsessionid=abc/%41", "/*/*/*"),
        ] {
            assert_eq!(path_pattern("GET", path), format!("GET {expected}"));
        }
    }
}
