//! Passwords as `htpasswd` writes them: a name, a colon and a hash.
//!
//! Knows bcrypt, the MD5 of Apache (`$apr1$`), and SHA-256 and SHA-512 of crypt. To check one takes from a
//! millisecond to a second: never on a traffic thread.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use sha_crypt::{PasswordVerifier, ShaCrypt};

use crate::model::login::User;
use crate::schema::problems::{Flaw, quoted};
use crate::schema::section::Normal;

impl Normal for User {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{}:{}", self.name, self.hash))
    }
}

/// Reads one line; hashes of other kinds are refused.
pub(crate) fn read_line(line: &str) -> Result<User, Flaw> {
    let line = line.trim();
    let usage = "make a line with: tradewind password NAME";
    let Some((name, hash)) = line.split_once(':').filter(|(name, _)| !name.is_empty()) else {
        // It may be a password.
        return Err(Flaw::new("a user is NAME:HASH").hint(usage));
    };
    if hash.is_empty() || hash == HIDDEN {
        let flaw = Flaw::new(format!("the password of {} is not shown here", quoted(name)));
        return Err(flaw.hint("read the rule with a token that may write it, or give a new hash"));
    }
    if !KINDS.iter().any(|kind| hash.starts_with(kind)) || !hash.is_ascii() {
        let detail = format!("the hash of {} is neither bcrypt, apr1 nor SHA crypt", quoted(name));
        return Err(Flaw::new(detail).hint(usage));
    }
    Ok(User { name: name.to_owned(), hash: hash.to_owned() })
}

/// Reads one line that may have `…` in place of its hash. No password matches such a line.
pub(crate) fn read_shown_line(line: &str) -> Result<User, Flaw> {
    match line.split_once(':') {
        Some((name, HIDDEN)) => Ok(User { name: name.to_owned(), hash: HIDDEN.to_owned() }),
        _ => read_line(line),
    }
}

/// Whether this is the password; takes its time.
pub(crate) fn verify(password: &str, hash: &str) -> bool {
    if let Some(rest) = hash.strip_prefix("$apr1$") {
        return rest.split_once('$').is_some_and(|(salt, expected)| {
            let made = apr1(password.as_bytes(), salt.as_bytes());
            blake3::hash(made.as_bytes()) == blake3::hash(expected.as_bytes())
        });
    }
    if hash.starts_with("$5$") || hash.starts_with("$6$") {
        let Ok(hash) = sha_crypt::PasswordHashRef::new(hash) else { return false };
        return ShaCrypt::default().verify_password(password.as_bytes(), hash).is_ok();
    }
    bcrypt::verify(password, hash).unwrap_or(false)
}

/// Name and password of a header `Authorization: Basic …`.
pub(crate) fn credentials(header: &[u8]) -> Option<(String, String)> {
    let (scheme, rest) = header.split_at_checked(6)?;
    let encoded = rest.trim_ascii();
    let text = BASE64.decode(encoded).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
    let text = String::from_utf8(text).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// The hash of Apache: a thousand rounds of MD5, and its own alphabet.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    let salt = &salt[..salt.len().min(8)];
    let second =
        Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize();
    let mut first = Md5::new().chain_update(password).chain_update(b"$apr1$").chain_update(salt);
    let mut left = password.len();
    while left > 0 {
        first.update(&second[..left.min(16)]);
        left = left.saturating_sub(16);
    }
    let mut bits = password.len();
    while bits > 0 {
        let byte = if bits & 1 == 1 { 0 } else { password[0] };
        first.update([byte]);
        bits >>= 1;
    }
    let mut hash = first.finalize();
    for round in 0..1_000 {
        let mut next = Md5::new();
        let (odd, by_three, by_seven) = (round & 1 == 1, round % 3 != 0, round % 7 != 0);
        if odd {
            next.update(password)
        } else {
            next.update(hash)
        }
        if by_three {
            next.update(salt);
        }
        if by_seven {
            next.update(password);
        }
        if odd {
            next.update(hash)
        } else {
            next.update(password)
        }
        hash = next.finalize();
    }
    let places = [(0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5)];
    let mut text = String::with_capacity(22);
    let mut write = |mut value: u32, digits: usize| {
        for _ in 0..digits {
            text.push(char::from(ALPHABET[(value & 0x3f) as usize]));
            value >>= 6;
        }
    };
    for (a, b, c) in places {
        write(u32::from(hash[a]) << 16 | u32::from(hash[b]) << 8 | u32::from(hash[c]), 4);
    }
    write(u32::from(hash[11]), 2);
    text
}

/// What stands for a hash that somebody may not see.
pub(crate) const HIDDEN: &str = "…";
const KINDS: [&str; 7] = ["$2y$", "$2b$", "$2a$", "$2x$", "$apr1$", "$5$", "$6$"];
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_other_programs_are_known() {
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
            assert!(verify(password, hash) && !verify("another", hash), "{hash}");
        }
        let bcrypt = bcrypt::hash("secret", 4).unwrap();
        assert!(verify("secret", &bcrypt) && !verify("Secret", &bcrypt));
        assert!(!verify(HIDDEN, HIDDEN) && !verify("", HIDDEN));
        assert!(!verify("secret", "$2y$nonsense") && !verify("secret", "$5$"));
    }

    #[test]
    fn only_hashes_are_taken() {
        assert_eq!(read_line(" anna:$apr1$a$b ").unwrap().name, "anna");
        for (line, cause) in [
            ("anna:secret", "neither bcrypt"),
            ("secret", "NAME:HASH"),
            ("anna:…", "not shown here"),
            ("anna:{SHA}x", "neither bcrypt"),
        ] {
            let flaw = read_line(line).unwrap_err();
            assert!(
                flaw.detail.contains(cause) && !flaw.detail.contains("secret"),
                "{}",
                flaw.detail
            );
        }
    }

    #[test]
    fn credentials_are_read_from_the_header() {
        let read = |header: &str| credentials(header.as_bytes());
        assert_eq!(read("Basic YW5uYTpzOmU="), Some(("anna".to_owned(), "s:e".to_owned())));
        assert_eq!(read("basic YW5uYTpz").unwrap().1, "s");
        for bad in ["", "Basic", "Bearer YW5uYTpz", "Basic YW5uYQ==", "Basic ?"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
