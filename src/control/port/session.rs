//! Dashboard sessions: after a login, a cookie takes the place of the token.
//!
//! Invariant: the token cannot be derived from the cookie. The cookie only proves that its owner
//! had the token within `LIFETIME`.
//!
//! Cookies are not bound to a port, so other programs on the same host may see this cookie.
//! `access` therefore accepts it only for the dashboard's endpoints. Browsers also send it when a
//! user follows a link from another site, so `access` refuses cross-origin changes.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{COOKIE, HeaderMap};

/// Issues and verifies session cookies. Ports with the same secret accept each other's cookies.
pub(super) struct Sessions {
    key: [u8; 32],
    /// The cookie's name. It depends on the secret, so that clusters on one host name do not
    /// collide.
    name: String,
}

impl Sessions {
    pub(super) fn new(secret: &[u8]) -> Sessions {
        let key = blake3::derive_key("tradewind 2026 session of a control port's page", secret);
        let id = blake3::keyed_hash(&key, b"name").to_hex();
        Sessions { key, name: format!("tradewind-{}", &id[..8]) }
    }

    /// Returns the `Set-Cookie` value for a login. `now` and the token's expiry `expires` are Unix
    /// times in seconds. `holder` is empty for the cluster token.
    pub(super) fn cookie(&self, holder: &str, now: u64, expires: u64, is_secure: bool) -> String {
        let end = expires.min(now + LIFETIME);
        let name = &self.name;
        let proof = self.proof(end, holder).to_hex();
        let age = end.saturating_sub(now);
        let holder = BASE64_URL_SAFE_NO_PAD.encode(holder);
        let secure = if is_secure { "; Secure" } else { "" };

        format!(
            "{name}={end}.{proof}.{holder}; Path=/; Max-Age={age}; HttpOnly; \
             SameSite=Lax{secure}"
        )
    }

    /// Returns the holder of the request's session cookie, if the cookie is valid at `now`.
    pub(super) fn holder(&self, headers: &HeaderMap, now: u64) -> Option<String> {
        // Other applications on the same host may have set cookies that are not ASCII.
        let lines = headers.get_all(COOKIE).iter().map(|line| line.as_bytes());
        lines.flat_map(|line| line.split(|byte| *byte == b';')).find_map(|cookie| {
            let cookie = str::from_utf8(cookie).ok()?;
            let value = cookie.trim().strip_prefix(&self.name)?.strip_prefix('=')?;
            self.check(value, now)
        })
    }

    fn check(&self, value: &str, now: u64) -> Option<String> {
        let mut parts = value.splitn(3, '.');
        let end = parts.next()?.parse::<u64>().ok()?;
        let proof = blake3::Hash::from_hex(parts.next()?).ok()?;
        let holder = BASE64_URL_SAFE_NO_PAD.decode(parts.next()?).ok()?;
        let holder = String::from_utf8(holder).ok()?;

        // `==` on a `blake3::Hash` takes constant time, so timing reveals nothing about the proof.
        let is_valid = (now..=now + LIFETIME).contains(&end) && proof == self.proof(end, &holder);
        is_valid.then_some(holder)
    }

    fn proof(&self, end: u64, holder: &str) -> blake3::Hash {
        blake3::keyed_hash(&self.key, format!("{end}.{holder}").as_bytes())
    }
}

/// The lifetime of a session in seconds, long enough for a working day.
const LIFETIME: u64 = 12 * 60 * 60;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn headers(cookie: &str) -> HeaderMap {
        HeaderMap::from_iter([(COOKIE, cookie.parse().unwrap())])
    }

    #[test]
    fn session_is_found_among_non_ascii_cookies() {
        let sessions = Sessions::new(b"secret");
        let set = sessions.cookie("anna", NOW, u64::MAX, false);
        let line = [b"town=k\xf6ln; ", set.split(';').next().unwrap().as_bytes()].concat();
        let line = http::HeaderValue::from_bytes(&line).unwrap();

        let holder = sessions.holder(&HeaderMap::from_iter([(COOKIE, line)]), NOW);

        assert_eq!(holder.as_deref(), Some("anna"));
    }

    #[test]
    fn session_cookie_is_bound_to_secret_and_lifetime() {
        let sessions = Sessions::new(b"secret");
        let set = sessions.cookie("anna", NOW, u64::MAX, false);
        let pair = set.split(';').next().unwrap();
        assert!(!set.contains("secret") && set.contains("HttpOnly; SameSite=Lax"), "{set}");
        assert!(!set.contains("Secure"));
        assert!(sessions.cookie("", NOW, u64::MAX, true).ends_with("; Secure"));
        let beside = headers(&format!("theme=dark; {pair}; other=1"));
        for (at, holder) in
            [(NOW, Some("anna")), (NOW + LIFETIME, Some("anna")), (NOW + LIFETIME + 1, None)]
        {
            assert_eq!(sessions.holder(&beside, at).as_deref(), holder, "at {at}");
        }
        assert_eq!(Sessions::new(b"other").holder(&beside, NOW), None, "of another secret");
    }

    #[test]
    fn session_cookie_expires_with_token() {
        let sessions = Sessions::new(b"secret");
        let set = sessions.cookie("anna", NOW, NOW + 60, false);
        assert!(set.contains("Max-Age=60;"), "{set}");
        let cookie = headers(set.split(';').next().unwrap());
        assert!(sessions.holder(&cookie, NOW + 60).is_some());
        assert_eq!(sessions.holder(&cookie, NOW + 61), None);
    }

    #[test]
    fn tampered_session_cookie_is_rejected() {
        let sessions = Sessions::new(b"secret");
        let set = sessions.cookie("anna", NOW, u64::MAX, false);
        let (name, value) = set.split(';').next().unwrap().split_once('=').unwrap();
        let (end, proof) = value.split_once('.').unwrap();
        let (proof, holder) = proof.split_once('.').unwrap();
        let later = end.parse::<u64>().unwrap() + 60;
        let other = BASE64_URL_SAFE_NO_PAD.encode("bert");

        for changed in [
            format!("{name}={later}.{proof}.{holder}"),
            format!("{name}={end}.{proof}.{other}"),
            format!("{name}={end}.{proof}."),
            format!("{name}={end}.{proof}"),
            format!("{name}={end}.{}.{holder}", "0".repeat(64)),
            format!("{name}={end}."),
            format!("{name}="),
            format!("{name}x={value}"),
            String::new(),
        ] {
            assert_eq!(sessions.holder(&headers(&changed), NOW), None, "{changed}");
        }
    }
}
