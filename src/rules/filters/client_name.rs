//! How reports name a client of a rate limit without giving away its API key or session cookie.
//!
//! Invariant: `redact` is idempotent, so it can be applied to a name that is already redacted.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;

/// Replaces a client's name with the start of its SHA-256 digest, such as `sha256:2bb80d53`. An
/// operator can compare the result with the digest of a known key.
///
/// Addresses, networks and digests are returned unchanged.
pub fn redact(client: &str) -> String {
    if is_address(client) || is_digest(client) {
        return client.to_owned();
    }

    let digest = digest(&SHA256, client.as_bytes());
    format!("{DIGEST_PREFIX}{}", HEXLOWER.encode(&digest.as_ref()[..DIGEST_DIGITS / 2]))
}

/// Whether the name is an IP address or a /64 network, as for clients without a key.
pub(super) fn is_address(client: &str) -> bool {
    client.trim_suffix("/64").parse::<IpAddr>().is_ok()
}

fn is_digest(client: &str) -> bool {
    client.strip_prefix(DIGEST_PREFIX).is_some_and(|digits| {
        digits.len() == DIGEST_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

const DIGEST_PREFIX: &str = "sha256:";
/// The length of a reported digest. It is long enough to distinguish the refused clients, and too
/// short to identify a random key.
const DIGEST_DIGITS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_preserves_only_addresses_and_digests() {
        // `printf %s secret | sha256sum`
        assert_eq!(redact("secret"), "sha256:2bb80d53");
        for kept in ["198.51.100.7", "2001:db8:1:2::/64", "::1", "sha256:2bb80d53"] {
            assert_eq!(redact(kept), kept);
        }
        for secret in ["198.51.100.7 secret", "sha256:2bb80d53secret", "secret/64", "2bb80d53"] {
            assert!(is_digest(&redact(secret)), "{secret}");
        }
    }
}
