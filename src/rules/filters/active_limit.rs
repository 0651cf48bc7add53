//! A rate limit of an active rule, which maps each request to its buckets.
//!
//! Invariant: the derivation of the bucket id of a fleet-wide limit never changes, because all
//! nodes must count a request under the same id. That id changes with the rate. It is also the same
//! for a client at `10.0.0.1` and for one whose key is the text `10.0.0.1`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Instant;

use http::header::HeaderValue;
use tradewind_model::hash;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::rate_limit::{BucketId, RateLimit};
use tradewind_model::rule::{RequestValue, TemplatePart};

use super::received_request::{ReceivedRequest, cookie};
use super::{client_name, template};

/// The part of a request by which a rate limit identifies the client.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ClientKey {
    Address,
    Header(String),
    Cookie(String),
    Template(Vec<TemplatePart>),
    /// A header as authentication has set it. `only_for` has the values that other such headers
    /// must have for the limit to apply.
    Identity {
        header: String,
        only_for: BTreeMap<String, String>,
    },
}

impl ClientKey {
    /// Whether the values of this key may be credentials.
    fn may_be_secret(&self) -> bool {
        use RequestValue::{ClientAddress, Host, Method, Path, Query, Scheme};
        match self {
            ClientKey::Address => false,
            ClientKey::Header(_) | ClientKey::Cookie(_) | ClientKey::Identity { .. } => true,
            ClientKey::Template(parts) => parts.iter().any(|part| match part {
                TemplatePart::Text(_) => false,
                TemplatePart::Value(ClientAddress | Host | Scheme | Method) => false,
                TemplatePart::Value(Path | Query) | TemplatePart::Captured(_) => true,
                TemplatePart::Header(_) | TemplatePart::Parameter(_) => true,
            }),
        }
    }
}

/// What a limit allows each client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Allowance {
    Rate(RateLimit),
    /// A number of concurrent requests.
    InFlight(u32),
}

/// A rate limit of an active rule.
#[derive(Debug)]
pub struct ActiveLimit {
    pub rule: RuleId,
    /// The allowance as reports show it, such as `5/min`.
    pub text: String,
    pub allowance: Allowance,
    /// Whether the limit applies to the whole fleet instead of to each node.
    pub is_shared: bool,
    pub is_dry_run: bool,
    key: ClientKey,
    /// A hash of the rule id, index, rate and burst, from which the bucket ids are derived.
    own: blake3::Hash,
    /// The earlier versions of this limit, newest first.
    predecessors: OnceLock<Vec<Predecessor>>,
}

/// An earlier version of a limit, whose buckets have other ids.
#[derive(Clone, Debug)]
pub struct Predecessor {
    pub limit: RateLimit,
    pub replaced_at: Instant,
    is_shared: bool,
    own: blake3::Hash,
}

/// A client as a rate limit identifies it.
#[derive(Debug)]
pub struct LimitClient {
    /// The key's value or the address. It may be a secret, so reports use `ActiveLimit::reported`.
    name: String,
    /// Whether the name is the value of the limit's key, and not the client's address.
    is_key: bool,
    /// Whether the name is also that of the request's tenant, and so is not a secret.
    is_tenant: bool,
}

/// The buckets of one client.
#[derive(Clone, Copy, Debug)]
pub struct ClientBuckets {
    /// Counts the requests of this client only.
    pub own: BucketId,
    /// Further buckets for a client whose name could be either a key or an address. Only fleet-wide
    /// limits with a key have them.
    pub ambiguous: Option<AmbiguousBuckets>,
}

/// Further buckets for a name that two clients can share: `10.0.0.1` may be the address of one
/// client and the key of another.
#[derive(Clone, Copy, Debug)]
pub struct AmbiguousBuckets {
    /// The bucket in which all nodes count both clients with this name. Its id does not distinguish
    /// a key from an address.
    pub common: BucketId,
    /// The `ClientBuckets::own` bucket of the other client with the same name.
    pub namesake: BucketId,
}

impl ActiveLimit {
    /// Creates a limit. `index` is its position among the limits of `rule`.
    pub(super) fn new(
        (rule, index): (RuleId, usize),
        (text, allowance): (String, Allowance),
        key: ClientKey,
        (is_shared, is_dry_run): (bool, bool),
    ) -> ActiveLimit {
        let version = match allowance {
            Allowance::Rate(rate) => format!("{rule}\n{index}\n{text}\n{}", rate.burst),
            // Open requests keep counting when the number changes.
            Allowance::InFlight(_) => format!("{rule}\n{index}"),
        };
        let own = blake3::hash(version.as_bytes());
        let predecessors = OnceLock::new();
        ActiveLimit { rule, text, allowance, is_shared, is_dry_run, key, own, predecessors }
    }

    /// The allowed rate, unless the limit is on concurrent requests.
    pub fn rate(&self) -> Option<RateLimit> {
        if let Allowance::Rate(rate) = self.allowance { Some(rate) } else { None }
    }

    /// Identifies the client by the limit's key, or by its address if the key is missing or empty.
    pub fn client(&self, request: &ReceivedRequest<'_>, tenant: Option<&str>) -> LimitClient {
        let headers = &request.parts.headers;
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let named = match &self.key {
            ClientKey::Address => None,
            ClientKey::Header(name) => headers.get(name).map(|value| text(value.as_bytes())),
            ClientKey::Cookie(name) => cookie(headers, name).map(text),
            ClientKey::Template(parts) => Some(text(&template::filled(parts, request))),
            ClientKey::Identity { header, .. } => request.items(header).into_key(),
        };

        match named {
            Some(name) if !name.is_empty() => {
                LimitClient { is_tenant: tenant == Some(&name), name, is_key: true }
            }
            _ => LimitClient { name: network(request.client), is_key: false, is_tenant: false },
        }
    }

    /// Whether the limit can be checked only after authentication.
    pub fn needs_identity(&self) -> bool {
        matches!(self.key, ClientKey::Identity { .. })
    }

    /// Whether `onlyFor` exempts this client. A missing value or an object is not an exemption, so
    /// that a token without a plan is not unlimited.
    pub fn exempts(&self, request: &ReceivedRequest<'_>) -> bool {
        let ClientKey::Identity { only_for, .. } = &self.key else { return false };
        only_for.iter().any(|(name, wanted)| {
            let items = request.items(name);
            items.has_text()
                && !items.contains(wanted)
                && !request.authenticated(name).any(|value| has_between_commas(value, wanted))
        })
    }

    /// Whether the limit identifies clients by their address alone.
    pub fn is_by_address(&self) -> bool {
        self.key == ClientKey::Address
    }

    /// The client's name for use outside the node, redacted if it may be a secret.
    pub fn reported(&self, client: &LimitClient) -> String {
        if self.key.may_be_secret() && !client.is_tenant {
            client_name::redact(&client.name)
        } else {
            client.name.clone()
        }
    }

    pub fn buckets(&self, client: &LimitClient) -> ClientBuckets {
        self.buckets_of_version(&self.own, self.is_shared, client)
    }

    /// The earlier versions of this limit, each with the buckets that this client had in it.
    pub fn earlier_buckets(
        &self,
        client: &LimitClient,
        is_relevant: impl Fn(&Predecessor) -> bool,
    ) -> impl Iterator<Item = (&Predecessor, ClientBuckets)> {
        let predecessors = self.predecessors.get().into_iter().flatten();
        predecessors.filter(move |earlier| is_relevant(earlier)).map(move |earlier| {
            (earlier, self.buckets_of_version(&earlier.own, earlier.is_shared, client))
        })
    }

    fn buckets_of_version(
        &self,
        version: &blake3::Hash,
        is_shared: bool,
        client: &LimitClient,
    ) -> ClientBuckets {
        let common = bucket_id(version.as_bytes(), client.name.as_bytes());
        let looks_like_address = !client.is_key || client_name::is_address(&client.name);
        if self.key == ClientKey::Address || !looks_like_address {
            return ClientBuckets { own: common, ambiguous: None };
        }

        let of_kind = |is_key: bool| bucket_id(&common.0, &[u8::from(is_key)]);
        let ambiguous =
            is_shared.then(|| AmbiguousBuckets { common, namesake: of_kind(!client.is_key) });
        ClientBuckets { own: of_kind(client.is_key), ambiguous }
    }

    fn succeed(&self, (earlier, rate): (&ActiveLimit, RateLimit)) {
        let newest = Predecessor {
            limit: rate,
            replaced_at: Instant::now(),
            is_shared: earlier.is_shared,
            own: earlier.own,
        };

        let older = earlier.predecessors.get().into_iter().flatten().cloned();
        let others = std::iter::once(newest).chain(older).filter(|it| it.own != self.own);

        // This cannot fail, because a limit is activated only once.
        let _ = self.predecessors.set(others.take(PREDECESSORS_MAX).collect());
    }
}

impl LimitClient {
    /// A hash of the client's key, or 0 without a key. Statistics use it to distinguish clients
    /// that share an address.
    pub fn key_hash(&self) -> u64 {
        if self.is_key { hash::identity(self.name.as_bytes()) } else { 0 }
    }
}

/// Carries the clients' usage over from the old limits of a rule to its new limits.
///
/// Limits with the same key are paired: first unchanged limits, then limits with the same unit of
/// time, then the rest in their order.
pub(super) fn succeed(new_limits: Vec<&ActiveLimit>, old_limits: Vec<&ActiveLimit>) {
    let [mut new_limits, mut old_limits] = [new_limits, old_limits]
        .map(|all| Vec::from_iter(all.into_iter().filter_map(|it| Some((it, it.rate()?)))));
    let likenesses: [fn(&RateLimit, &RateLimit) -> bool; 3] =
        [|old, new| old == new, |old, new| old.window == new.window, |_, _| true];
    for is_like in likenesses {
        new_limits.retain(|(new, rate)| {
            let fits =
                |(old, old_rate): &(&ActiveLimit, _)| old.key == new.key && is_like(old_rate, rate);
            let Some(index) = old_limits.iter().position(fits) else { return true };
            new.succeed(old_limits.remove(index));
            false
        });
    }
}

/// Whether a header is `wanted`, or has it between commas. Auth services and some issuers write a
/// list as one string. Reading too much into a value is safe here, because it only adds a limit.
fn has_between_commas(value: &[u8], wanted: &str) -> bool {
    let text = String::from_utf8_lossy(value);
    text == wanted || text.split(',').any(|item| item.trim_matches([' ', '"', '[', ']']) == wanted)
}

fn bucket_id(prefix: &[u8], name: &[u8]) -> BucketId {
    let mut block = [0; blake3::BLOCK_LEN];
    let hash = match block.get_mut(..prefix.len() + name.len()) {
        // Hash a short input in one call, because setting up a `Hasher` costs more than hashing one
        // block.
        Some(input) => {
            input[..prefix.len()].copy_from_slice(prefix);
            input[prefix.len()..].copy_from_slice(name);
            blake3::hash(input)
        }
        None => blake3::Hasher::new().update(prefix).update(name).finalize(),
    };

    BucketId(std::array::from_fn(|at| hash.as_bytes()[at]))
}

/// Returns an IPv4 address as it is, and the /64 of an IPv6 address, because one client can use a
/// whole /64.
fn network(address: &HeaderValue) -> String {
    let text = address.to_str().unwrap_or_default();
    if !text.as_bytes().contains(&b':') {
        // Skip parsing, because an IPv4 address has only one spelling.
        return text.to_owned();
    }

    match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V6(address)) => {
            let [a, b, c, d, ..] = address.segments();
            format!("{}/64", std::net::Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        Ok(address) => address.to_string(),
        Err(_) => text.to_owned(),
    }
}

/// How many earlier versions of a limit are remembered. An idle client's usage survives this many
/// consecutive edits of the limit.
const PREDECESSORS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn client(name: &str, is_key: bool) -> LimitClient {
        LimitClient { name: name.to_owned(), is_key, is_tenant: false }
    }

    fn limit(key: ClientKey) -> ActiveLimit {
        let window = std::time::Duration::from_mins(1);
        let rate = ("5/min".to_owned(), Allowance::Rate(RateLimit { count: 5, window, burst: 5 }));
        ActiveLimit::new((RuleId::parse("shop").unwrap(), 0), rate, key, (true, false))
    }

    #[test]
    fn sensitive_rate_limit_key_is_reported_as_digest() {
        let template = |part| {
            ClientKey::Template(vec![TemplatePart::Value(RequestValue::ClientAddress), part])
        };

        for key in [
            ClientKey::Header("x-api-key".to_owned()),
            ClientKey::Cookie("session".to_owned()),
            template(TemplatePart::Value(RequestValue::Query)),
            template(TemplatePart::Value(RequestValue::Path)),
            template(TemplatePart::Captured("key".to_owned())),
            template(TemplatePart::Header("x-api-key".to_owned())),
            template(TemplatePart::Parameter("key".to_owned())),
        ] {
            let limit = limit(key);
            assert_eq!(limit.reported(&client("secret", true)), "sha256:2bb80d53");
            assert_eq!(limit.reported(&client("198.51.100.7", false)), "198.51.100.7");
        }

        let by_host = limit(template(TemplatePart::Value(RequestValue::Host)));
        let name = "198.51.100.7 shop.example";
        assert_eq!(by_host.reported(&client(name, true)), name);
    }

    /// All nodes have to agree on the ids, or a shared limit counts a client twice.
    #[test]
    fn bucket_ids_never_change() {
        let own = blake3::hash(b"shop\n0\n5/min\n5");
        let expected = |name: &str| {
            let hash = blake3::hash(&[own.as_bytes(), name.as_bytes()].concat());
            BucketId(*hash.as_bytes().first_chunk().unwrap())
        };
        let by_header = limit(ClientKey::Header("x-api-key".to_owned()));

        assert_eq!(by_header.buckets(&client("secret", true)).own, expected("secret"));
        for long in [32, 33, 2_000].map(|length| "k".repeat(length)) {
            assert_eq!(by_header.buckets(&client(&long, true)).own, expected(&long));
        }

        let address = "198.51.100.7";
        assert_eq!(
            limit(ClientKey::Address).buckets(&client(address, false)).own,
            expected(address)
        );
        for is_key in [true, false] {
            let ambiguous = by_header.buckets(&client(address, is_key)).ambiguous.unwrap();
            assert_eq!(ambiguous.common, expected(address));
        }
    }

    #[test]
    fn rate_limit_groups_ipv6_clients_by_subnet() {
        for (address, counted) in [
            ("198.51.100.7", "198.51.100.7"),
            ("::ffff:198.51.100.7", "198.51.100.7"),
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ] {
            assert_eq!(network(&HeaderValue::from_static(address)), counted);
        }
    }

    #[test]
    fn only_for_matches_between_commas() {
        for value in ["free", r#"["free"]"#, r#"["beta","free"]"#, "beta, free"] {
            assert!(has_between_commas(value.as_bytes(), "free"), "{value}");
        }
        assert!(!has_between_commas(br#"["freedom"]"#, "free"));
    }
}
