//! The names in `cache.sessionCookies`, and which cookies they cover.

/// The name patterns of session cookies, in which `*` matches any text. An empty list means that no
/// cookie holds a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionCookies(pub Vec<String>);

impl SessionCookies {
    /// Whether the cookie with this name holds a session.
    pub fn includes(&self, name: &[u8]) -> bool {
        let name = String::from_utf8_lossy(name);
        self.0.iter().any(|pattern| matches(pattern, &name))
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = name.strip_prefix(first) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };

    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookie_name_pattern_supports_wildcards() {
        for (pattern, name, expected) in [
            ("id", "id", true),
            ("id", "id2", false),
            ("id", "ID", false),
            ("wp_*", "wp_", true),
            ("wp_*", "xwp_1", false),
            ("*Token", "wikiToken", true),
            ("*Token", "wikiTokens", false),
            ("*SESS*", "PHPSESSID", true),
            ("ab*ba", "aba", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
