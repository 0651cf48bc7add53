//! Answers ACME HTTP-01 challenges, with which a CA checks that a name points to the fleet (RFC
//! 8555, section 8.3).
//!
//! The response consists of the token in the request and the thumbprint of the account's public
//! key, which does not change. A node can therefore answer for any order, even while it is cut off
//! from the orchestrator.

use std::collections::HashSet;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Response};
use tradewind_model::protocol::acme::{PATH, SELF_CHECK};

use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::exchange::url::RequestUrl;
use crate::exchange::{Exchange, url};
use crate::routes::sites::Routes;

/// Answers an ACME challenge for a name whose certificates the fleet orders.
pub(crate) fn answer_challenge(
    challenges: &ArcSwap<Challenges>,
    exchange: &Exchange,
) -> Result<(), LocalReply> {
    let parts = &exchange.parts;
    if let Some(token) = parts.uri.path().strip_prefix(PATH)
        && matches!(parts.method, Method::GET | Method::HEAD)
        && let Ok(authority) = url::authority(&parts.uri, &parts.headers, parts.version)
        && let Some(answer) = challenges.load().answer(&authority.host, token)
    {
        let mut response = Response::new(ProxyBody::full(Bytes::from(answer)));
        let kind = HeaderValue::from_static("application/octet-stream");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        return Err(response.into());
    }
    Ok(())
}

/// Whether the request is an ACME challenge for a host with TLS passthrough. The server of such a
/// host orders its own certificate, and answers challenges only over plain HTTP.
pub(super) fn is_for_passed_host(routes: &Routes, url: &RequestUrl<'_>) -> bool {
    url.uri.path().strip_prefix(PATH).is_some_and(is_token)
        && routes.passes(None, &url.authority.host)
}

/// The data that a node needs to answer ACME challenges.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Challenges {
    /// The thumbprint of the ACME account's public key. Empty without an account.
    pub thumbprint: String,
    /// The names whose certificates the fleet orders, in lower case.
    pub names: HashSet<String>,
}

impl Challenges {
    /// Returns the response to a challenge, or `None` if it is not for the fleet: the host's target
    /// may run its own ACME client.
    pub(crate) fn answer(&self, host: &str, token: &str) -> Option<String> {
        let is_own = self.names.contains(host) || token.starts_with(SELF_CHECK);
        let answers = is_own && !self.thumbprint.is_empty() && is_token(token);
        answers.then(|| format!("{token}.{}", self.thumbprint))
    }
}

/// Whether `text` has the form of an ACME token: base64url without padding.
fn is_token(text: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.len() <= MAX_TOKEN_BYTES && text.bytes().all(is_digit)
}

/// The maximum length of a token. Certificate authorities use 43 characters.
const MAX_TOKEN_BYTES: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_acme_challenges_only_for_managed_names() {
        let names = HashSet::from(["shop.example".to_owned()]);
        let challenges = Challenges { thumbprint: "thumb".to_owned(), names };
        let answer = |host: &str, token: &str| challenges.answer(host, token);
        assert_eq!(answer("shop.example", "a-Z_9").as_deref(), Some("a-Z_9.thumb"));
        assert_eq!(answer("blog.example", "a-Z_9"), None, "its target answers");
        let rehearsal = format!("{SELF_CHECK}1");
        assert_eq!(answer("blog.example", &rehearsal), Some(format!("{rehearsal}.thumb")));
        for bad in ["", "a/b", "a%2F", "<script>", &"a".repeat(513)] {
            assert_eq!(answer("shop.example", bad), None, "{bad}");
        }
        let before = Challenges { thumbprint: String::new(), ..challenges };
        assert_eq!(before.answer("shop.example", "a"), None);
    }
}
