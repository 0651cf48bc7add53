//! Rust source as words and marks, without comments and literals.

/// Names, numbers, `::` and single marks, in their order.
pub(crate) fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            _ if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            _ if rest.starts_with("/*") => past(rest, "*/"),
            '"' => string(rest),
            '\'' => character(rest),
            _ => {
                let length = word(rest);
                if let Some(literal) = raw_string(rest, length) {
                    literal
                } else {
                    words.push(rest[..length].to_string());
                    length
                }
            }
        };
        rest = rest[length..].trim_start();
    }
    words
}

fn past(text: &str, end: &str) -> usize {
    text.find(end).map_or(text.len(), |at| at + end.len())
}

fn word(text: &str) -> usize {
    let in_word = |c: char| c.is_alphanumeric() || c == '_';
    match text.find(|c| !in_word(c)).unwrap_or(text.len()) {
        0 if text.starts_with("::") => 2,
        0 => text.chars().next().map_or(0, char::len_utf8),
        length => length,
    }
}

fn string(text: &str) -> usize {
    let mut escaped = false;
    for (at, mark) in text.char_indices().skip(1) {
        match mark {
            '"' if !escaped => return at + 1,
            _ => escaped = mark == '\\' && !escaped,
        }
    }
    text.len()
}

/// `'x'` and `'\n'` are literals; in `'static`, only the quote is skipped.
fn character(text: &str) -> usize {
    let mut marks = text.char_indices().skip(1);
    match (marks.next(), marks.next()) {
        (Some((_, '\\')), Some((at, escaped))) => {
            let after = at + escaped.len_utf8();
            after + past(&text[after..], "'")
        }
        (_, Some((at, '\''))) => at + 1,
        _ => 1,
    }
}

/// `r"…"` and `br#"…"#`, where the word before the mark ends after `prefix` bytes.
fn raw_string(text: &str, prefix: usize) -> Option<usize> {
    let after = &text[prefix..];
    let hashes = after.len() - after.trim_start_matches('#').len();
    let opens = matches!(&text[..prefix], "r" | "br" | "cr") && after[hashes..].starts_with('"');
    let body = prefix + hashes + 1;
    opens.then(|| body + past(&text[body..], &format!("\"{}", "#".repeat(hashes))))
}

#[test]
fn tokeniser_skips_comments_and_literals() {
    let cases = [
        ("a::b // c::d\ne", "a :: b e"),
        ("a /* b */ c", "a c"),
        (r#"a("b \" c", 'd', '"', '\'', '\u{7f}')"#, "a ( , , , , )"),
        ("r\"a\" br##\"b\"# c\"## r#for d", "r # for d"),
        ("&'a str", "& a str"),
    ];
    for (text, expected) in cases {
        assert_eq!(words(text).join(" "), expected, "{text}");
    }
}
