//! Removes password hashes from the texts of problems.
//!
//! A problem quotes the invalid value, and a hash may have been written in any field by mistake.
//! The problems of a node's rules file are logged, and shown to everyone with read access.

/// Replaces each hash in the format of crypt(5), such as `$2y$05$…`, with `…`.
pub(super) fn without_hashes(text: String) -> String {
    if !text.contains('$') {
        return text;
    }

    let mut kept = String::new();
    let mut rest = text.as_str();
    while let Some(at) = rest.find('$') {
        let (before, word) = rest.split_at(at);
        let is_of_hash = |c: char| c.is_ascii_alphanumeric() || "$./=".contains(c);
        let (word, after) = word.split_at(word.find(|c| !is_of_hash(c)).unwrap_or(word.len()));

        kept.push_str(before);
        kept.push_str(if is_hash(word) { "…" } else { word });
        rest = after;
    }
    kept + rest
}

/// Whether a word is `$KIND$SALT$HASH` or its beginning. Variables such as `$host$uri` or `$1/$2`
/// do not qualify.
fn is_hash(word: &str) -> bool {
    let Some((kind, rest)) = word[1..].split_once('$') else { return false };
    let is_kind = matches!(kind, "1" | "2a" | "2b" | "2x" | "2y" | "5" | "6" | "apr1" | "y");
    is_kind && rest.len() >= MIN_HASH_LENGTH
}

/// The fewest characters after `$KIND$` that are treated as a hash. Every real hash has more.
const MIN_HASH_LENGTH: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn validation_errors_never_leak_password_hashes() {
        let line = "'anna:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.'";
        for settings in [
            line.to_owned(),
            format!("{{ {line} }}"),
            format!("{{ users: {line} }}"),
            format!("{{ users: [{line}, {line}] }}"),
            format!("{{ usersFile: {line} }}"),
        ] {
            let text =
                format!("id: a\ndata: {{ respond: {{}}, filters: [basicAuth: {settings}] }}");
            let problems = rules_from_yaml_or_json(&text).unwrap_err().to_string();
            assert!(problems.contains("anna:…") && !problems.contains("cF76"), "{problems}");
        }
    }

    #[test]
    fn hash_redaction_preserves_nginx_variables() {
        for text in ["https://$host$request_uri", "/$1/$2", "$1$2", "^a$", "5 $ é"] {
            assert_eq!(without_hashes(text.to_owned()), text);
        }
    }
}
