//! Templates such as `{scheme}://{host}{path}`, whose placeholders are filled with values of the
//! request and with captured groups.
//!
//! Invariant: parsing the output of `show` yields the same parts again.

use std::borrow::Cow;

use percent_encoding::{CONTROLS, percent_encode};
use tradewind_matching::condition::first_parameter;
use tradewind_model::rule::{RequestValue, TemplatePart};

use super::kind::RuleMatch;
use super::received_request::ReceivedRequest;
use crate::syntax::problems::{InvalidValue, closest, quoted};
use crate::syntax::section::Normal;
use crate::syntax::{text, variable};

/// Parses a template. `matching` lists the captured groups that it may use.
pub(super) fn parse(
    template: &str,
    matching: &RuleMatch,
) -> Result<Vec<TemplatePart>, InvalidValue> {
    let template = text::header_value(template)?;

    let mut parts = Vec::new();
    let mut text = String::new();
    let mut rest = &template[..];
    while let Some(at) = rest.find(['{', '}']) {
        let (before, brace) = rest.split_at(at);
        text.push_str(before);

        // A doubled brace is a literal brace.
        if let Some(after) = brace.strip_prefix("{{").or(brace.strip_prefix("}}")) {
            text.push_str(&brace[..1]);
            rest = after;
            continue;
        }

        // Any other brace must open a placeholder.
        let inside = brace.strip_prefix('{').and_then(|brace| brace.split_once('}'));
        let Some((name, after)) = inside else {
            let error =
                InvalidValue::new(format!("{} contains an unmatched brace", quoted(&template)));
            return Err(error.hint("escape a literal brace by doubling it: {{ or }}"));
        };

        if !text.is_empty() {
            parts.push(TemplatePart::Text(std::mem::take(&mut text)));
        }
        parts.push(parse_placeholder(name, matching)?);
        rest = after;
    }

    text.push_str(rest);
    if !text.is_empty() {
        parts.push(TemplatePart::Text(text));
    }

    if parts.is_empty() {
        Err(InvalidValue::new("the template must not be empty"))
    } else {
        Ok(parts)
    }
}

impl Normal for Vec<TemplatePart> {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(show(self))
    }
}

/// Formats parts as the text of a template.
pub fn show(parts: &[TemplatePart]) -> String {
    let show = |part: &TemplatePart| match part {
        TemplatePart::Text(text) => text.replace('{', "{{").replace('}', "}}"),
        TemplatePart::Value(value) => {
            let name = VALUES.iter().find(|(_, known)| known == value).map(|(name, _)| *name);
            format!("{{{}}}", name.unwrap_or_default())
        }
        TemplatePart::Captured(name) => format!("{{{}}}", unscoped(name)),
        TemplatePart::Header(name) => format!("{{{HEADER_PREFIX}{name}}}"),
        TemplatePart::Parameter(name) => format!("{{{PARAMETER_PREFIX}{name}}}"),
    };
    parts.iter().map(show).collect()
}

/// Whether a template names a header or a query parameter.
pub(crate) fn has_named_value(template: &str) -> bool {
    // Set `has_problems`, so that the parser accepts unknown names as captured groups instead of
    // failing.
    let matching = RuleMatch { has_problems: true, ..RuleMatch::default() };
    let parts = parse(template, &matching).unwrap_or_default();
    parts.iter().any(TemplatePart::is_named_value)
}

/// Whether a text consists of placeholders and punctuation, such as `{scheme}://{host}`, and
/// therefore holds no secret. `may_capture` says whether an unknown name is a captured group.
pub(crate) fn has_only_placeholders(text: &str, may_capture: bool) -> bool {
    let matching = RuleMatch { has_problems: may_capture, ..RuleMatch::default() };
    let parts = parse(text, &matching).unwrap_or_default();

    let is_word = |part: &TemplatePart| matches!(part, TemplatePart::Text(text) if text.contains(char::is_alphanumeric));
    parts.iter().any(|part| !matches!(part, TemplatePart::Text(_))) && !parts.iter().any(is_word)
}

/// Fills a template with values of this request. Characters that a header cannot hold are
/// percent-encoded.
pub(super) fn filled(parts: &[TemplatePart], request: &ReceivedRequest<'_>) -> Vec<u8> {
    let mut text = Vec::new();
    let encode = |text: &mut Vec<u8>, value: &[u8]| {
        for piece in percent_encode(value, CONTROLS) {
            text.extend_from_slice(piece.as_bytes());
        }
    };

    for part in parts {
        match part {
            TemplatePart::Text(fixed) => text.extend_from_slice(fixed.as_bytes()),
            TemplatePart::Value(value) => encode(&mut text, request.value(*value).as_bytes()),
            TemplatePart::Captured(name) => {
                encode(&mut text, request.input.captured(name).as_bytes());
            }
            // A header value is valid in any other header, so it needs no encoding.
            TemplatePart::Header(name) => {
                text.extend_from_slice(request.template_headers.first(name));
            }
            TemplatePart::Parameter(name) => {
                encode(&mut text, &first_parameter(request.parts.uri.query(), name));
            }
        }
    }

    // Trim the spaces that an empty placeholder may leave at either end. A header value must not
    // have them (RFC 9110, section 5.5).
    text.trim_ascii().to_vec()
}

fn parse_placeholder(name: &str, matching: &RuleMatch) -> Result<TemplatePart, InvalidValue> {
    let captures = &matching.captures;
    if let Some((_, value)) = VALUES.iter().find(|(known, _)| *known == name) {
        return Ok(TemplatePart::Value(*value));
    }

    // Groups are checked before `header.` and `query.`, because a group's name may contain a dot.
    if let Some(known) = captures.iter().find(|known| unscoped(known) == name) {
        return Ok(TemplatePart::Captured(known.clone()));
    }
    if let Some(header) = name.strip_prefix(HEADER_PREFIX) {
        return header_part(header);
    }
    if let Some(parameter) = name.strip_prefix(PARAMETER_PREFIX) {
        return parameter_part(parameter);
    }
    if matching.has_problems {
        return Ok(TemplatePart::Captured(name.to_owned()));
    }

    let names = VALUES.iter().map(|(name, _)| *name).chain(["header.NAME", "query.NAME"]);
    let names: Vec<&str> = names.chain(captures.iter().map(|it| unscoped(it))).collect();
    let error = InvalidValue::new(format!("{} is not one of {}", quoted(name), names.join(", ")));

    let captured = "to use a captured value, add a named group, (?<name>…), to every alternative \
                    of `match` or of the filter's `when`";
    let meant = variable::in_template(name).or_else(|| closest(name, &names).map(str::to_owned));
    Err(error.hint(meant.map_or(captured.to_owned(), |name| format!("did you mean {{{name}}}?"))))
}

/// Returns the name of a captured group as the user wrote it, without the hash that
/// `RuleMatch::with_groups_of` appends.
fn unscoped(name: &str) -> &str {
    name.split_once(' ').map_or(name, |(name, _)| name)
}

fn header_part(name: &str) -> Result<TemplatePart, InvalidValue> {
    let name = text::header_name(name)?;
    if name == "host" {
        let error = InvalidValue::new("HTTP/2 and HTTP/3 requests do not have a \"host\" header");
        return Err(error.hint("did you mean {host}?"));
    }
    Ok(TemplatePart::Header(name))
}

fn parameter_part(name: &str) -> Result<TemplatePart, InvalidValue> {
    if name.is_empty() || name.contains(['&', '=', '%', '{']) {
        let error =
            InvalidValue::new(format!("{} is not a valid query parameter name", quoted(name)));
        return Err(error.hint("use a single name without percent-encoding, such as {query.page}"));
    }
    Ok(TemplatePart::Parameter(name.to_owned()))
}

const HEADER_PREFIX: &str = "header.";
const PARAMETER_PREFIX: &str = "query.";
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
    fn template_round_trips_through_parser() {
        use RequestValue::{ClientAddress, Host, Path, Scheme};
        let value = TemplatePart::Value;
        let text = |text: &str| TemplatePart::Text(text.to_owned());
        let captures = vec!["id".to_owned(), "query.old".to_owned()];
        let matching = RuleMatch { captures, ..RuleMatch::default() };

        for (template, parts) in [
            ("{clientAddress}", vec![value(ClientAddress)]),
            ("{scheme}://{host}{path}", vec![value(Scheme), text("://"), value(Host), value(Path)]),
            ("plain", vec![text("plain")]),
            ("{id}", vec![TemplatePart::Captured("id".to_owned())]),
            ("{query.old}", vec![TemplatePart::Captured("query.old".to_owned())]),
            ("{header.x-a}", vec![TemplatePart::Header("x-a".to_owned())]),
            ("{query.Ids[]}", vec![TemplatePart::Parameter("Ids[]".to_owned())]),
            ("{{a}} {host}", vec![text("{a} "), value(Host)]),
            ("{{{host}}}", vec![text("{"), value(Host), text("}")]),
        ] {
            assert_eq!(parse(template, &matching).unwrap(), parts, "{template}");
            assert_eq!(show(&parts), template);
        }

        for bad in ["", "{", "}", "{host", "host}", "{}", "{Host}", "{port}", "{{host}", "\n"] {
            assert!(parse(bad, &matching).is_err(), "{bad}");
        }
        for bad in ["{header.}", "{header.a b}", "{header.Host}", "{query.}", "{query.a=b}"] {
            assert!(parse(bad, &matching).is_err(), "{bad}");
        }
    }
}
