//! Detects variables in texts that Tradewind would use literally. Such a text is valid, but hardly
//! ever intended.
//!
//! The module recognises the variables of nginx, Apache, Caddy, HAProxy, Envoy and Traefik,
//! captured groups, and the placeholders of Tradewind's own templates.

/// A variable of another proxy, such as `$host`, that was found in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProxyVariable<'t> {
    /// The variable as it is written, such as `$remote_addr`.
    pub(crate) written: &'t str,
    /// The equivalent template placeholder, such as `clientAddress`.
    pub(crate) same: Option<&'static str>,
}

/// The meaning of braces in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Braces {
    /// The text is fixed, so braces are ordinary characters.
    Text,
    /// The text is a template, so braces mark placeholders.
    Values,
}

/// The first variable in a fixed text.
pub(crate) fn find(text: &str) -> Option<ProxyVariable<'_>> {
    find_in(text, Braces::Text)
}

/// Finds the first variable in a text. A template's own placeholders are skipped.
pub(crate) fn find_in(text: &str, braces: Braces) -> Option<ProxyVariable<'_>> {
    next(text, braces).map(|(_, variable)| variable)
}

/// Translates a text with another proxy's variables into a template. Returns `None` if a variable
/// has no equivalent placeholder.
pub(crate) fn translate(text: &str, braces: Braces) -> Option<String> {
    let fixed = |text: &str| match braces {
        Braces::Text => text.replace('{', "{{").replace('}', "}}"),
        Braces::Values => text.to_owned(),
    };

    let mut template = String::new();
    let mut rest = text;
    while let Some((at, variable)) = next(rest, braces) {
        let value = in_template(name_of(variable.written))?;
        template.push_str(&format!("{}{{{value}}}", fixed(&rest[..at])));
        rest = &rest[at + variable.written.len()..];
    }
    Some(template + &fixed(rest))
}

/// The template placeholder, without braces, that is equivalent to the variable with this name.
pub(crate) fn in_template(name: &str) -> Option<String> {
    if let Some(value) = same_value(name) {
        return Some(value.to_owned());
    }

    let argument = |forms: &[(&str, &str)]| {
        let found = forms.iter().find_map(|(open, end)| name.strip_circumfix(open, end));
        found.filter(|argument| !argument.is_empty() && !argument.contains([':', '(', ')']))
    };
    if let Some(header) = argument(&HEADER_FORMS) {
        return Some(format!("header.{}", header.to_ascii_lowercase().replace('_', "-")));
    }
    argument(&PARAMETER_FORMS).map(|parameter| format!("query.{parameter}"))
}

fn name_of(written: &str) -> &str {
    written.trim_matches(['$', '%', '{', '}', '[', ']'])
}

/// The equivalent of a variable among the placeholders that take no argument, such as `host`.
fn same_value(name: &str) -> Option<&'static str> {
    let has = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    EQUIVALENTS.iter().find(|(names, _)| has(names)).map(|(_, value)| *value)
}

/// The first variable, and where it begins.
fn next(text: &str, braces: Braces) -> Option<(usize, ProxyVariable<'_>)> {
    let marks: &[char] = if braces == Braces::Text { &['$', '%', '{'] } else { &['$', '%'] };
    text.match_indices(marks).find_map(|(at, _)| {
        let written = &text[at..at + length(&text[at..])?];
        Some((at, ProxyVariable { written, same: same_value(name_of(written)) }))
    })
}

/// The length of the variable at the start of `text`, if there is one.
fn length(text: &str) -> Option<usize> {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.-:()".contains(byte);

    // This closure measures a variable whose name is enclosed by `open` and `close`.
    let between = |open: &str, close: &str| {
        let rest = text.strip_prefix(open)?;
        let end = rest.find(close)?;
        let is_one = end > 0 && rest.as_bytes()[..end].iter().all(is_name);
        is_one.then_some(open.len() + end + close.len())
    };

    let plain = || {
        let rest = text.strip_prefix('$')?;
        let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let end = rest.bytes().take_while(is_word).count();
        (end > 0).then_some(1 + end)
    };

    let is_capital = |end: &usize| {
        let name = &text.as_bytes()[1..*end];
        name[0].is_ascii_uppercase() && !name.iter().any(u8::is_ascii_lowercase)
    };

    between("${", "}")
        .or_else(plain)
        .or_else(|| between("%[", "]"))
        .or_else(|| between("%{", "}"))
        // Envoy writes `%NAME%`, which must not be confused with an escape such as `%20`.
        .or_else(|| between("%", "%").filter(|end| *end > 5 && is_capital(end)))
        .or_else(|| between("{", "}"))
}

/// The prefixes and suffixes around the header name in variables for request headers.
const HEADER_FORMS: [(&str, &str); 5] = [
    ("header.", ""),
    ("http_", ""),
    ("http.request.header.", ""),
    ("req.hdr(", ")"),
    ("REQ(", ")"),
];
/// The prefixes and suffixes around the parameter name in variables for query parameters.
const PARAMETER_FORMS: [(&str, &str); 4] =
    [("query.", ""), ("arg_", ""), ("http.request.uri.query.", ""), ("url_param(", ")")];

/// Names of variables, with the equivalent template placeholder.
const EQUIVALENTS: [(&[&str], &str); 6] = [
    (
        &[
            "clientAddress",
            "remote_addr",
            "binary_remote_addr",
            "realip_remote_addr",
            "remote_host",
            "remote_ip",
            "client_ip",
            "http.request.remote.host",
            "src",
            "DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT",
        ],
        "clientAddress",
    ),
    (
        &[
            "host",
            "http_host",
            "server_name",
            "hostport",
            "http.request.host",
            "req.hdr(host)",
            "REQ(:AUTHORITY)",
        ],
        "host",
    ),
    (&["scheme", "http.request.scheme", "REQUEST_SCHEME", "REQ(:SCHEME)"], "scheme"),
    (&["method", "request_method", "http.request.method", "REQ(:METHOD)"], "method"),
    (&["path", "uri", "document_uri", "http.request.uri.path", "REQ(:PATH)"], "path"),
    (&["query", "args", "query_string", "http.request.uri.query"], "query"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_variable_syntax_of_other_proxies() {
        for (text, written, same) in [
            ("$remote_addr", "$remote_addr", Some("clientAddress")),
            ("a ${host}:80", "${host}", Some("host")),
            ("/new/$1", "$1", None),
            ("{clientAddress}", "{clientAddress}", Some("clientAddress")),
            ("{http.request.uri.path}x", "{http.request.uri.path}", Some("path")),
            ("%[src]", "%[src]", Some("clientAddress")),
            ("%[req.hdr(host)]", "%[req.hdr(host)]", Some("host")),
            ("%REQ(:PATH)%", "%REQ(:PATH)%", Some("path")),
            ("%{REMOTE_ADDR}", "%{REMOTE_ADDR}", Some("clientAddress")),
            ("/items/{id}", "{id}", None),
        ] {
            assert_eq!(find(text), Some(ProxyVariable { written, same }), "{text}");
        }
        for plain in ["100 %", "/a%20b%20c", "{\"group\":\"a\"}", "a$", "${}", "{}", "max-age=60"] {
            assert_eq!(find(plain), None, "{plain}");
        }
    }
}
