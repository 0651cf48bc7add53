//! The traits that a rule's bad requests have in common, and the state of each target's replicas.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::outcome_counts::Symptom;
use crate::words;

/// The number of leading segments that a path pattern keeps.
const MAX_SEGMENTS: usize = 3;
/// The longest segment that a path pattern keeps: enough for the name of a gRPC service.
const MAX_SEGMENT_BYTES: usize = 60;
/// The longest run of letters that a path pattern keeps as a word. A longer run may be an id or a
/// secret.
const MAX_WORD_BYTES: usize = 16;

words! {
    /// A property by which requests can be grouped.
    pub enum Dimension {
        /// The node that received the request.
        Node = "node",
        /// The region of the node that received the request.
        Region = "region",
        /// The method and the beginning of the path.
        Path = "path",
        /// One address of a target with a host name.
        Replica = "replica",
        /// The URL of the last target.
        Target = "target",
        /// The response status, or 0 if the status does not reflect the fault.
        Status = "status",
        /// The filter that refused the request.
        Filter = "filter",
        /// The client's network.
        Network = "network",
        /// The requested host.
        Host = "host",
        /// The request's tenant.
        Tenant = "tenant",
        /// A value for which the rule's `dispatch` or `replay` filter lists no internal rule.
        Unlisted = "unlisted",
        /// Whether a single client sent nearly all of the requests. The value is a `Senders`.
        Client = "client",
        /// A path that used to work, and now has the symptom for all of its callers. For
        /// slowness it is enough that many callers wait, and `*` stands for all paths together.
        BrokenPath = "broken_path",
        /// Whether such requests used to be served. The value is a `Victims`.
        Victims = "victims",
    }

    /// The senders of the bad requests at a node, compared with the rule's earlier traffic.
    pub enum Victims {
        /// Clients or paths that used to be served, or a crowd of new clients.
        Regular = "regular",
        /// A few clients on paths that never worked, or one client on paths that work for others.
        Stray = "stray",
    }

    /// The clients that sent the bad requests to a node.
    pub enum Senders {
        /// One client, while others were served.
        OneAmongOthers = "among_others",
        /// One client, which was also the only client. Its address is public, so it is not a load
        /// balancer.
        OneAlone = "alone",
        /// Many clients, which rules out a scanner.
        Many = "many",
    }

    /// Why a node does not use a replica.
    pub enum ReplicaFault {
        /// The replica fails its health check.
        Down = "down",
        /// Requests to the replica have failed or hung.
        Ejected = "ejected",
        /// The replica has announced a downtime through its health check.
        Planned = "out_of_service",
    }
}

/// One sampled request. It never leaves its node.
#[derive(Clone, Debug)]
pub struct RequestSample {
    /// The method and the anonymised start of the path, such as `GET /orders/*/items`.
    pub path: String,
    /// The requested host.
    pub host: String,
    /// The request's tenant.
    pub tenant: Option<Arc<str>>,
    /// The client's address.
    pub client: IpAddr,
    /// The URL of the last target.
    pub target: Option<String>,
    /// The address that was used, if the target has several.
    pub replica: Option<IpAddr>,
    /// The filter that refused the request or could not delegate it, if any.
    pub filter: Option<&'static str>,
    /// The cell or region for which that filter lists no rule.
    pub unlisted: Option<String>,
    /// The response status.
    pub status: u16,
    /// What went wrong, or `None` for a good request.
    pub symptom: Option<Symptom>,
    /// The time until a target's response head. `None` without one, and for an upload.
    pub latency: Option<Duration>,
}

/// A trait, such as a path or a target, that most requests with a symptom have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultLocation {
    /// The symptom of the requests.
    pub symptom: Symptom,
    /// The property that the requests share.
    pub dimension: Dimension,
    /// The value of the shared property, such as `POST /checkout`.
    pub value: String,
    /// Whether most requests with this value have the symptom.
    pub is_mostly_bad: bool,
}

/// The replicas of a target whose name has several addresses at one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSet {
    /// The URL of the target.
    pub url: String,
    /// Each address with its fault, which is `None` while the replica is in use.
    pub replicas: Vec<(IpAddr, Option<ReplicaFault>)>,
}

impl RequestSample {
    /// Starts the sample for a request that has just arrived.
    pub fn new(method: &str, path: &str, client: IpAddr) -> RequestSample {
        RequestSample {
            path: path_pattern(method, path),
            host: String::new(),
            client,
            tenant: None,
            target: None,
            replica: None,
            filter: None,
            unlisted: None,
            status: 0,
            symptom: None,
            latency: None,
        }
    }
}

/// Reduces a request to a pattern such as `GET /orders/*/items`. Only the first segments are kept,
/// and `*` replaces any that may be an id or a secret.
fn path_pattern(method: &str, path: &str) -> String {
    let mut pattern: String = method.chars().take(MAX_WORD_BYTES).chain([' ']).collect();
    for segment in path.split('/').skip(1).take(MAX_SEGMENTS) {
        let is_name =
            segment.len() <= MAX_SEGMENT_BYTES && segment.split(['.', '-', '_']).all(is_word);
        pattern.extend(["/", if is_name { segment } else { "*" }]);
    }
    pattern
}

/// Whether `text` consists of letters in lower or camel case, optionally followed by one digit as
/// in `v2`.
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
    fn path_pattern_replaces_ids_with_wildcards() {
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
