//! Locates the prefix that a rule matched in the path as the client sent it.
//!
//! Rules match the normal form of a path, but the forwarded path keeps every byte after the prefix.

use crate::matcher;

/// Replaces the matched prefix of the path `sent` with `new`. `taken` is that prefix in normal
/// form.
///
/// The rest stays byte for byte as the client sent it, because the URL may be signed.
pub fn replace(sent: &str, taken: &str, new: &str) -> String {
    let rest = &sent[end(sent, taken)..];
    if rest.is_empty() {
        return new.to_string();
    }

    let below = rest.trim_prefix('/');
    format!("{}/{below}", new.trim_end_matches('/'))
}

/// Where a prefix of the normal path ends in the path as it was sent, which may contain encoded
/// letters and `.` segments.
fn end(sent: &str, prefix: &str) -> usize {
    let mut segments = prefix.bytes().filter(|byte| *byte == b'/').count();
    let mut end = 0;
    for segment in sent.split('/').skip(1) {
        if segments == 0 {
            break;
        }
        end += 1 + segment.len();
        segments -= usize::from(matcher::normal(segment) != ".");
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matched_prefix_is_located_in_raw_path() {
        for (sent, prefix, rest) in [
            ("/a/b%3ac", "/a", "/b%3ac"),
            ("/%61pi/./v1/x", "/api", "/./v1/x"),
            ("/./a/%2e/b/c", "/a/b", "/c"),
            ("/a", "/a", ""),
            ("/a/", "/a", "/"),
            ("/a//b", "/a", "//b"),
            ("/a/b", "", "/a/b"),
        ] {
            assert_eq!(&sent[end(sent, prefix)..], rest, "{sent}");
        }
    }
}
