//! Header names that differ for HTTP, but that an application may take for the same one.
//!
//! CGI and its descendants (WSGI, FastCGI, Rack, PHP) turn header names into variables, in which
//! `_` stands for `-` and, in some servers, for any other punctuation. All names are in lower case.

/// Whether an application may take one name for the other; true for equal names.
#[inline]
pub fn is_read_as(name: &str, other: &str) -> bool {
    name.len() == other.len() && begins_as(name.as_bytes(), other.as_bytes())
}

/// Whether an application may take one name for the other although they differ.
#[inline]
pub fn is_misread_as(name: &str, other: &str) -> bool {
    is_read_as(name, other) && name != other
}

/// Whether an application may take the beginning of a name for this prefix.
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
    fn all_punctuation_is_read_alike_and_nothing_else_is() {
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
