//! Converts regular expressions. In other proxies they may match any part of a text, whereas in
//! rules they must match the whole text.

/// Converts an expression that may match anywhere into one that matches the whole text. The anchors
/// of each top-level branch are handled separately.
pub(crate) fn whole(expression: &str) -> String {
    let (flags, expression) = flags(expression);
    let branches: Vec<String> = branches(expression).into_iter().map(whole_branch).collect();
    format!("{flags}{}", branches.join("|"))
}

/// Removes the anchors of a branch, and pads its unanchored ends with `.*`.
fn whole_branch(branch: &str) -> String {
    let (has_start, branch) = match branch.strip_prefix('^') {
        Some(rest) => (true, rest),
        None => (branch.starts_with(".*"), branch),
    };
    let has_end = ends_with_anchor(branch);
    let branch = if has_end { &branch[..branch.len() - 1] } else { branch };

    let before = if has_start { "" } else { ".*" };
    let is_open = !has_end && !branch.ends_with(".*") && !branch.ends_with(".*)");
    let after = if is_open { ".*" } else { "" };
    format!("{before}{branch}{after}")
}

/// Escapes a text for use in a regular expression.
pub(crate) fn literal(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if ".+*?()|[]{}^$\\".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Splits an expression into its unescaped literal prefix and the rest.
pub(crate) fn literal_start(expression: &str) -> (String, &str) {
    if branches(expression).len() > 1 {
        return (String::new(), expression);
    }

    let mut start = String::new();
    let mut rest = expression;
    while let Some(first) = rest.chars().next() {
        let (c, length) = match first {
            '\\' => match rest.chars().nth(1) {
                Some(c) if !c.is_alphanumeric() => (c, 1 + c.len_utf8()),
                _ => break,
            },
            c if ".+*?()|[]{}^$".contains(c) => break,
            c => (c, c.len_utf8()),
        };

        // A character with a quantifier is not part of the literal prefix.
        if rest[length..].starts_with(['*', '+', '?', '{']) {
            break;
        }
        start.push(c);
        rest = &rest[length..];
    }

    (start, rest)
}

/// Names the unnamed capture groups of an expression `part1`, `part2` and so on.
pub(crate) fn with_named_groups(expression: &str) -> String {
    let mut named = String::new();
    let mut count = 0;
    let mut in_class = false;
    let mut chars = expression.chars().peekable();

    while let Some(c) = chars.next() {
        named.push(c);
        match c {
            '\\' => named.extend(chars.next()),
            '[' => in_class = true,
            ']' => in_class = false,
            '(' if !in_class && chars.peek() != Some(&'?') => {
                count += 1;
                named.push_str(&format!("?<part{count}>"));
            }
            _ => {}
        }
    }

    named
}

/// Converts a replacement into a template: `$1` and `${1}` become `{part1}`. Returns `None` if a
/// `$` is not followed by a group number.
pub(crate) fn template(replacement: &str) -> Option<String> {
    let mut template = String::new();
    let mut rest = replacement;
    while let Some(at) = rest.find('$') {
        template.push_str(&escaped_braces(&rest[..at]));

        let after = &rest[at + 1..];
        let (name, next) = match after.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => after.split_at(after.bytes().take_while(u8::is_ascii_digit).count()),
        };
        let number: u32 = name.parse().ok()?;
        template.push_str(&format!("{{part{number}}}"));
        rest = next;
    }

    template.push_str(&escaped_braces(rest));
    Some(template)
}

fn escaped_braces(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}")
}

/// Splits off leading flags such as `(?i)`.
fn flags(expression: &str) -> (&str, &str) {
    let inner = expression.strip_prefix("(?");
    let end = inner.and_then(|inner| inner.find(|c: char| !c.is_ascii_alphabetic()));
    match end {
        Some(end) if expression[end + 2..].starts_with(')') => expression.split_at(end + 3),
        _ => ("", expression),
    }
}

/// Splits an expression at each top-level `|`.
pub(crate) fn branches(expression: &str) -> Vec<&str> {
    let mut depth = 0usize;
    let mut in_class = false;
    let mut escaped = false;
    let mut start = 0;
    let mut found = Vec::new();

    for (at, c) in expression.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ']' => in_class = false,
            _ if in_class => {}
            '[' => in_class = true,
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => {
                found.push(&expression[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }

    found.push(&expression[start..]);
    found
}

fn ends_with_anchor(expression: &str) -> bool {
    let Some(before) = expression.strip_suffix('$') else { return false };
    let slashes = before.len() - before.trim_end_matches('\\').len();
    slashes.is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_partial_match_regex_to_full_match() {
        for (part, all) in [
            ("^/api/v[0-9]+$", "/api/v[0-9]+"),
            ("^/api", "/api.*"),
            (r"\.php$", r".*\.php"),
            ("^/a$|/b", "/a|.*/b.*"),
            ("(?i)^/img/.*", "(?i)/img/.*"),
            (r"^/price\$", r"/price\$.*"),
            ("^(www|m)[.]shop$", "(www|m)[.]shop"),
        ] {
            assert_eq!(whole(part), all, "{part}");
        }
    }

    #[test]
    fn converts_numbered_capture_groups_to_named_groups() {
        assert_eq!(
            with_named_groups(r"/(a|b)/(?:c)\(/[(]/(.*)"),
            r"/(?<part1>a|b)/(?:c)\(/[(]/(?<part2>.*)"
        );
        assert_eq!(template("/x/${2}/$1").as_deref(), Some("/x/{part2}/{part1}"));
        assert_eq!(template("/x/$name"), None);
    }

    #[test]
    fn extracts_literal_prefix_from_regex() {
        assert_eq!(literal_start(r"/api/v1\.0/.*"), ("/api/v1.0/".to_owned(), ".*"));
        assert_eq!(literal_start("/ab?c").0, "/a");
    }

    #[test]
    fn escapes_regex_metacharacters_in_literal() {
        assert_eq!(literal("/a.b"), r"/a\.b");
    }
}
