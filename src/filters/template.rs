//! A text with places for what the client sent, and for parts that the conditions of the rule capture:
//! `{scheme}://{host}{path}`.
//!
//! Invariant: what `show` makes of parts, `parse` reads as the same parts.

use std::borrow::Cow;

use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::kind::RuleMatch;
use super::received_request::ReceivedRequest;
use crate::model::rule::{RequestValue, TemplatePart};
use crate::schema::problems::{Flaw, closest, quoted};
use crate::schema::section::Normal;
use crate::schema::{text, variable};

/// Reads a template of a rule with these conditions.
pub(super) fn parse(template: &str, matching: &RuleMatch) -> Result<Vec<TemplatePart>, Flaw> {
    let template = text::header_value(template)?;
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut rest = &template[..];
    while let Some(at) = rest.find(['{', '}']) {
        let (before, brace) = rest.split_at(at);
        text.push_str(before);
        if let Some(after) = brace.strip_prefix("{{").or(brace.strip_prefix("}}")) {
            text.push_str(&brace[..1]);
            rest = after;
            continue;
        }
        let inside = brace.strip_prefix('{').and_then(|brace| brace.split_once('}'));
        let Some((name, after)) = inside else {
            let flaw =
                Flaw::new(format!("{} has a brace without its other one", quoted(&template)));
            return Err(flaw.hint("a brace itself is written twice: {{ or }}"));
        };
        if !text.is_empty() {
            parts.push(TemplatePart::Text(std::mem::take(&mut text)));
        }
        parts.push(named(name, matching)?);
        rest = after;
    }
    text.push_str(rest);
    if !text.is_empty() {
        parts.push(TemplatePart::Text(text));
    }
    if parts.is_empty() { Err(Flaw::new("an empty template gives no value")) } else { Ok(parts) }
}

impl Normal for Vec<TemplatePart> {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(show(self))
    }
}

/// The template that gives these parts.
pub(crate) fn show(parts: &[TemplatePart]) -> String {
    let show = |part: &TemplatePart| match part {
        TemplatePart::Text(text) => text.replace('{', "{{").replace('}', "}}"),
        TemplatePart::Value(value) => {
            let name = VALUES.iter().find(|(_, known)| known == value).map(|(name, _)| *name);
            format!("{{{}}}", name.unwrap_or_default())
        }
        TemplatePart::Captured(name) => format!("{{{name}}}"),
    };
    parts.iter().map(show).collect()
}

/// Fills a template with values of this request. Characters that a header cannot hold are
/// percent-encoded.
pub(super) fn filled(parts: &[TemplatePart], request: &ReceivedRequest<'_>) -> String {
    let mut text = String::new();
    for part in parts {
        match part {
            TemplatePart::Text(fixed) => text.push_str(fixed),
            TemplatePart::Value(value) => {
                text.extend(utf8_percent_encode(&request.value(*value), CONTROLS));
            }
            TemplatePart::Captured(name) => {
                text.extend(utf8_percent_encode(request.input.captured(name), CONTROLS));
            }
        }
    }
    // An empty value may leave a space at either end (RFC 9110, section 5.5).
    text.trim_ascii().to_string()
}

fn named(name: &str, matching: &RuleMatch) -> Result<TemplatePart, Flaw> {
    let captures = &matching.captures;
    if let Some((_, value)) = VALUES.iter().find(|(known, _)| *known == name) {
        return Ok(TemplatePart::Value(*value));
    }
    if matching.has_problems || captures.iter().any(|known| known == name) {
        return Ok(TemplatePart::Captured(name.to_owned()));
    }
    let names = VALUES.iter().map(|(name, _)| *name);
    let names: Vec<&str> = names.chain(captures.iter().map(String::as_str)).collect();
    let flaw = Flaw::new(format!("{} is not one of {}", quoted(name), names.join(", ")));
    let captured = "a part that is captured needs a named group, (?<name>…), in every alternative";
    let meant = variable::same_value(name).or_else(|| closest(name, &names));
    Err(flaw.hint(meant.map_or(captured.to_owned(), |name| format!("did you mean {{{name}}}?"))))
}

const VALUES: [(&str, RequestValue); 6] = [
    ("clientAddress", RequestValue::ClientAddress),
    ("host", RequestValue::Host),
    ("scheme", RequestValue::Scheme),
    ("method", RequestValue::Method),
    ("path", RequestValue::Path),
    ("query", RequestValue::Query),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_read_back_as_they_are_shown() {
        use RequestValue::{ClientAddress, Host, Path, Scheme};
        let value = TemplatePart::Value;
        let text = |text: &str| TemplatePart::Text(text.to_owned());
        let captures = vec!["id".to_owned()];
        let matching = RuleMatch { only_prefixes: false, captures, has_problems: false };
        for (template, parts) in [
            ("{clientAddress}", vec![value(ClientAddress)]),
            ("{scheme}://{host}{path}", vec![value(Scheme), text("://"), value(Host), value(Path)]),
            ("plain", vec![text("plain")]),
            ("{id}", vec![TemplatePart::Captured("id".to_owned())]),
            ("{{a}} {host}", vec![text("{a} "), value(Host)]),
            ("{{{host}}}", vec![text("{"), value(Host), text("}")]),
        ] {
            assert_eq!(parse(template, &matching).unwrap(), parts, "{template}");
            assert_eq!(show(&parts), template);
        }
        for bad in ["", "{", "}", "{host", "host}", "{}", "{Host}", "{port}", "{{host}", "\n"] {
            assert!(parse(bad, &matching).is_err(), "{bad}");
        }
    }
}
