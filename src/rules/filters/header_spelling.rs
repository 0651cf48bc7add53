//! Header names that differ in HTTP, but that an application may treat as the same header.
//!
//! CGI and its descendants (WSGI, FastCGI, Rack, PHP) turn header names into variables, in which
//! `_` replaces `-` and, in some servers, any other punctuation. The functions here expect names in
//! lower case.

/// Whether an application may treat both names as the same header. Equal names qualify.
#[inline]
pub fn is_read_as(name: &str, other: &str) -> bool {
    name.len() == other.len() && begins_as(name.as_bytes(), other.as_bytes())
}

/// Whether the names differ, but an application may treat them as the same header.
#[inline]
pub fn is_misread_as(name: &str, other: &str) -> bool {
    is_read_as(name, other) && name != other
}

/// Whether the name suggests an API key, as `x-api-key`, `apikey` and `private-token` do.
#[inline]
pub fn may_hold_api_key(name: &str) -> bool {
    name.ends_with("key") || name.ends_with("token")
}

/// The spelling that all names share which an application may treat as this header.
pub fn common_spelling(name: &str) -> String {
    name.replace(|character: char| !character.is_ascii_alphanumeric(), "-")
}

/// Whether `name` starts with `prefix` if all punctuation is treated as equal.
#[inline]
pub fn begins_as(name: &[u8], prefix: &[u8]) -> bool {
    let same = |(one, other): (&u8, &u8)| {
        one == other || !one.is_ascii_alphanumeric() && !other.is_ascii_alphanumeric()
    };
    name.len() >= prefix.len() && name.iter().zip(prefix).all(same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_names_differing_only_in_punctuation_are_confusable() {
        for name in ["remote_user", "remote.user", "remote~user", "remote+user"] {
            assert!(is_misread_as(name, "remote-user"), "{name}");
            assert!(is_misread_as("remote-user", name), "{name}");
        }
        assert!(is_read_as("remote-user", "remote-user"));
        assert!(!is_misread_as("remote-user", "remote-user"));
        for name in ["remoteuser", "remote0user", "remote-users", "remote--user"] {
            assert!(!is_read_as(name, "remote-user"), "{name}");
        }
    }
}
