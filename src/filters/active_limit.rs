//! A rate limit of an active rule: names the bucket of each request.

use std::net::IpAddr;

use http::header::HeaderValue;

use super::received_request::{ReceivedRequest, cookie};
use super::{client_name, template};
use crate::model::ids::RuleId;
use crate::model::rate_limit::{BucketId, RateLimit};
use crate::model::rule::{RequestValue, TemplatePart};

/// Whose requests are counted together.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ClientKey {
    Address,
    Header(String),
    Cookie(String),
    Template(Vec<TemplatePart>),
}

impl ClientKey {
    /// Whether its values may be credentials.
    fn may_be_secret(&self) -> bool {
        use RequestValue::{ClientAddress, Host, Method, Path, Query, Scheme};
        match self {
            ClientKey::Address => false,
            ClientKey::Header(_) | ClientKey::Cookie(_) => true,
            ClientKey::Template(parts) => parts.iter().any(|part| match part {
                TemplatePart::Text(_) => false,
                TemplatePart::Value(ClientAddress | Host | Scheme | Method) => false,
                TemplatePart::Value(Path | Query) | TemplatePart::Captured(_) => true,
                TemplatePart::Header(_) | TemplatePart::Parameter(_) => true,
            }),
        }
    }
}

/// A limit of an active rule.
#[derive(Debug)]
pub(crate) struct ActiveLimit {
    pub(crate) rule: RuleId,
    /// As the rule has it: `5/min`.
    pub(crate) rate: String,
    pub(crate) limit: RateLimit,
    /// Whether all nodes count together.
    pub(crate) is_shared: bool,
    pub(crate) is_dry_run: bool,
    key: ClientKey,
    /// A hash of what tells its buckets from others.
    own: blake3::Hash,
}

impl ActiveLimit {
    /// The limit of a rule that has `place` others before it.
    pub(super) fn new(
        (rule, place): (RuleId, usize),
        (rate, limit): (String, RateLimit),
        key: ClientKey,
        (is_shared, is_dry_run): (bool, bool),
    ) -> ActiveLimit {
        // The same at every node: a change of the limit begins anew.
        let own = blake3::hash(format!("{rule}\n{place}\n{rate}\n{}", limit.burst).as_bytes());
        ActiveLimit { rule, rate, limit, is_shared, is_dry_run, key, own }
    }

    /// Whose requests are counted together with this one. It may be a secret: see `reported`.
    pub(crate) fn client(&self, request: &ReceivedRequest<'_>) -> String {
        let headers = &request.parts.headers;
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let named = match &self.key {
            ClientKey::Address => None,
            ClientKey::Header(name) => headers.get(name).map(|value| text(value.as_bytes())),
            ClientKey::Cookie(name) => cookie(headers, name).map(text),
            ClientKey::Template(parts) => Some(text(&template::filled(parts, request))),
        };
        named.filter(|named| !named.is_empty()).unwrap_or_else(|| network(request.client))
    }

    /// The name of this client in everything that leaves the node.
    pub(crate) fn reported(&self, client: &str) -> String {
        if self.key.may_be_secret() { client_name::redact(client) } else { client.to_owned() }
    }

    /// The bucket of this client.
    pub(crate) fn bucket(&self, client: &str) -> BucketId {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.own.as_bytes()).update(client.as_bytes());
        let mut id = [0; 16];
        hasher.finalize_xof().fill(&mut id);
        BucketId(id)
    }
}

/// The address, or the /64 of an IPv6 address: a client has all of its addresses.
fn network(address: &HeaderValue) -> String {
    let text = address.to_str().unwrap_or_default();
    match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V6(address)) => {
            let [a, b, c, d, ..] = address.segments();
            format!("{}/64", std::net::Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        Ok(address) => address.to_string(),
        Err(_) => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(key: ClientKey) -> ActiveLimit {
        let window = std::time::Duration::from_secs(60);
        let rate = ("5/min".to_owned(), RateLimit { count: 5, window, burst: 5 });
        ActiveLimit::new((RuleId::parse("shop").unwrap(), 0), rate, key, (true, false))
    }

    #[test]
    fn a_key_that_may_be_a_credential_is_reported_as_a_digest() {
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
            assert_eq!(limit.reported("secret"), "sha256:2bb80d53");
            assert_eq!(limit.reported("198.51.100.7"), "198.51.100.7", "a request without a key");
        }
        let by_host = limit(template(TemplatePart::Value(RequestValue::Host)));
        assert_eq!(by_host.reported("198.51.100.7 shop.example"), "198.51.100.7 shop.example");
    }

    /// Nodes of all releases have to agree on it, or a shared limit counts a client twice.
    #[test]
    fn a_bucket_is_named_by_the_whole_key() {
        let own = blake3::hash(b"shop\n0\n5/min\n5");
        let expected = blake3::hash(&[own.as_bytes().as_slice(), b"secret"].concat());
        let bucket = limit(ClientKey::Header("x-api-key".to_owned())).bucket("secret");
        assert_eq!(bucket.0, expected.as_bytes()[..16]);
    }

    #[test]
    fn a_client_is_the_network_that_it_has() {
        for (address, counted) in [
            ("198.51.100.7", "198.51.100.7"),
            ("::ffff:198.51.100.7", "198.51.100.7"),
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ] {
            assert_eq!(network(&HeaderValue::from_static(address)), counted);
        }
    }
}
