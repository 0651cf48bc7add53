//! Passwords as `htpasswd` writes them: a name, a colon and a hash.
//!
//! The supported hashes are bcrypt, Apache's MD5 (`$apr1$`), and SHA-256 and SHA-512 crypt. A check
//! takes from a millisecond to a second, so it must never run on a traffic thread.

pub mod hash_cost;

use std::borrow::Cow;
use std::hint::black_box;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use sha_crypt::{Params, PasswordVerifier, ShaCrypt, password_hash};
use tradewind_model::login::User;

use self::hash_cost::{HashCost, HashKind, MAX_BCRYPT_COST, MAX_SHA_ROUNDS};
use crate::syntax::hidden::HIDDEN;
use crate::syntax::problems::{InvalidValue, quoted};
use crate::syntax::section::Normal;

impl Normal for User {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{}:{}", self.name, self.hash))
    }
}

/// Reads a `NAME:HASH` line. Refuses hashes that are unsupported or take too long to check.
pub fn read_line(line: &str) -> Result<User, InvalidValue> {
    let user = read_accepted_line(line)?;
    if HashCost::of(&user.hash).is_some_and(|cost| !cost.is_allowed()) {
        let detail = format!(
            "the password hash for {} is too expensive to verify (maximum: bcrypt cost \
             {MAX_BCRYPT_COST}, SHA crypt {MAX_SHA_ROUNDS} rounds)",
            quoted(&user.name)
        );
        return Err(InvalidValue::new(detail).hint(USAGE));
    }
    Ok(user)
}

/// Reads a `NAME:HASH` line without limiting its cost. A stored rule may have a hash of any cost,
/// and the rule's other users must still be able to authenticate.
pub(crate) fn read_accepted_line(line: &str) -> Result<User, InvalidValue> {
    let line = line.trim();
    let Some((name, hash)) = line.split_once(':').filter(|(name, _)| !name.is_empty()) else {
        // The error does not quote the line, because it may be a password.
        return Err(InvalidValue::new("a user entry must have the form NAME:HASH").hint(USAGE));
    };

    // Drop a third field, which nginx and Apache treat as a comment.
    let hash = hash.split_once(':').map_or(hash, |(hash, _)| hash);
    if hash.is_empty() || hash == HIDDEN {
        let error = InvalidValue::new(format!(
            "the password hash for {} is missing or redacted",
            quoted(name)
        ));
        return Err(
            error.hint("fetch the rule with a token that has write access, or set a new hash")
        );
    }

    if !HASH_PREFIXES.iter().any(|kind| hash.starts_with(kind)) || !hash.is_ascii() {
        let detail =
            format!("the password hash for {} must be bcrypt, apr1 or SHA crypt", quoted(name));
        return Err(InvalidValue::new(detail).hint(USAGE));
    }

    Ok(User { name: name.to_owned(), hash: hash.to_owned() })
}

/// Reads one line that may have `…` in place of its hash. No password matches such a line.
pub(crate) fn read_shown_line(line: &str) -> Result<User, InvalidValue> {
    match line.split_once(':') {
        Some((name, HIDDEN)) => Ok(User { name: name.to_owned(), hash: HIDDEN.to_owned() }),
        _ => read_accepted_line(line),
    }
}

/// Checks a password against a hash. Returns `None`, without computing anything, if the hash is
/// malformed or too expensive.
pub fn verify(password: &str, hash: &str) -> Option<bool> {
    let cost = HashCost::of(hash).filter(|cost| cost.is_allowed())?;
    match cost.kind {
        HashKind::Bcrypt => bcrypt::verify(password, hash).ok(),
        HashKind::Apr1 { .. } => {
            let (salt, expected) = hash.strip_prefix("$apr1$")?.split_once('$')?;
            let made = apr1(password.as_bytes(), salt.as_bytes());
            Some(blake3::hash(made.as_bytes()) == blake3::hash(expected.as_bytes()))
        }
        HashKind::Sha256 { .. } | HashKind::Sha512 { .. } => {
            let hash = sha_crypt::PasswordHashRef::new(hash).ok()?;
            match ShaCrypt::default().verify_password(password.as_bytes(), hash) {
                Ok(()) => Some(true),
                Err(password_hash::Error::PasswordInvalid) => Some(false),
                Err(_) => None,
            }
        }
    }
}

/// Takes as long as `verify` would for a hash of this cost, by computing a hash and discarding it.
pub fn compute_decoy(password: &str, cost: HashCost) {
    const SALT: [u8; 16] = [b'a'; 16];
    let password = black_box(password.as_bytes());
    let rounds = Params::new(cost.work).unwrap_or_default();

    match cost.kind {
        HashKind::Bcrypt => _ = black_box(bcrypt::hash_with_salt(password, cost.work, SALT)),
        HashKind::Apr1 { salt } => _ = black_box(apr1(password, &SALT[..salt])),
        HashKind::Sha256 { salt } => {
            black_box(sha_crypt::sha256_crypt(password, &SALT[..salt], rounds));
        }
        HashKind::Sha512 { salt } => {
            black_box(sha_crypt::sha512_crypt(password, &SALT[..salt], rounds));
        }
    }
}

/// Parses the user name and password in an `Authorization: Basic …` header.
pub fn credentials(header: &[u8]) -> Option<(String, String)> {
    let (scheme, rest) = header.split_at_checked(6)?;
    if !scheme.eq_ignore_ascii_case(b"basic ") {
        return None;
    }

    let text = BASE64.decode(rest.trim_ascii()).ok()?;
    let text = String::from_utf8(text).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Computes Apache's `$apr1$` hash: 1,000 rounds of MD5, encoded with its own alphabet.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    let salt = &salt[..salt.len().min(8)];
    let second =
        Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize();

    // Build the initial digest from the password, the salt and one byte of `second` for each byte
    // of the password.
    let mut first = Md5::new().chain_update(password).chain_update(b"$apr1$").chain_update(salt);
    let mut left = password.len();
    while left > 0 {
        first.update(&second[..left.min(16)]);
        left = left.saturating_sub(16);
    }

    // Add one byte for each bit of the password's length.
    let mut bits = password.len();
    while bits > 0 {
        let byte = if bits & 1 == 1 { 0 } else { password[0] };
        first.update([byte]);
        bits >>= 1;
    }

    // Hash the digest 1,000 times, mixing in the password and the salt in a fixed pattern.
    let mut hash = first.finalize();
    for round in 0..1_000 {
        let mut next = Md5::new();
        let odd = round & 1 == 1;

        if odd {
            next.update(password)
        } else {
            next.update(hash)
        }
        if round % 3 != 0 {
            next.update(salt);
        }
        if round % 7 != 0 {
            next.update(password);
        }
        if odd {
            next.update(hash)
        } else {
            next.update(password)
        }

        hash = next.finalize();
    }

    // Encode the digest, taking its bytes three at a time in this shuffled order.
    let orders = [(0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5)];
    let mut text = String::with_capacity(22);
    let mut write = |mut value: u32, digits: usize| {
        for _ in 0..digits {
            text.push(char::from(ALPHABET[(value & 0x3f) as usize]));
            value >>= 6;
        }
    };

    for (a, b, c) in orders {
        write(u32::from(hash[a]) << 16 | u32::from(hash[b]) << 8 | u32::from(hash[c]), 4);
    }
    write(u32::from(hash[11]), 2);
    text
}

const USAGE: &str = "generate an entry with: tradewind password NAME";
const HASH_PREFIXES: [&str; 7] = ["$2y$", "$2b$", "$2a$", "$2x$", "$apr1$", "$5$", "$6$"];
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifies_openssl_and_bcrypt_password_hashes() {
        // Made with `openssl passwd`.
        for (password, hash) in [
            ("secret", "$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi."),
            ("a-password-of-more-than-sixteen-bytes", "$apr1$ab$cBUHBPxEaWTXAqU/jhEtZ."),
            ("secret", "$5$saltsalt$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA"),
            (
                "pässword with space",
                "$6$saltsalt$FHeq5xYXdTEJEhkA0n.SDqxz6bLy6O5kghZgmr7oMtdyYL7qVdlgHEov/\
                 lwBBpyoKbTns3KX9gn63f0jzfZ.n/",
            ),
        ] {
            let results = (verify(password, hash), verify("another", hash));
            assert_eq!(results, (Some(true), Some(false)), "{hash}");
        }

        let bcrypt = bcrypt::hash("secret", 4).unwrap();
        assert_eq!(
            (verify("secret", &bcrypt), verify("Secret", &bcrypt)),
            (Some(true), Some(false))
        );
    }

    #[test]
    fn unusable_password_hash_cannot_be_verified() {
        for unusable in [HIDDEN, "$2y$nonsense", "$2y$10$short", "$5$", "$6$rounds=999999999$a$bb"]
        {
            assert_eq!(verify(HIDDEN, unusable), None, "{unusable}");
        }
    }

    #[test]
    fn htpasswd_comment_is_ignored() {
        assert_eq!(read_line("anna:$apr1$a$b:Anna Müller: sales").unwrap().hash, "$apr1$a$b");
    }

    #[test]
    fn htpasswd_rejects_plaintext_and_unsupported_hashes() {
        assert_eq!(read_line(" anna:$apr1$a$b ").unwrap().name, "anna");
        for (line, cause) in [
            ("anna:secret", "must be bcrypt"),
            ("secret", "NAME:HASH"),
            ("anna:…", "redacted"),
            ("anna:{SHA}x", "must be bcrypt"),
            ("anna:$2y$18$a", "is too expensive"),
            ("anna:$6$rounds=999999999$a$b", "is too expensive"),
        ] {
            let error = read_line(line).unwrap_err();
            assert!(
                error.detail.contains(cause) && !error.detail.contains("secret"),
                "{}",
                error.detail
            );
        }
    }

    #[test]
    fn parses_basic_auth_header() {
        let read = |header: &str| credentials(header.as_bytes());
        assert_eq!(read("Basic YW5uYTpzOmU="), Some(("anna".to_owned(), "s:e".to_owned())));
        assert_eq!(read("basic YW5uYTpz").unwrap().1, "s");
        for bad in ["", "Basic", "Bearer YW5uYTpz", "Basic YW5uYQ==", "Basic ?"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
