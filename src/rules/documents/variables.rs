//! Warnings about variables of other proxies, such as `$remote_addr`, in a valid rule.
//!
//! Tradewind uses such a text literally, which is hardly ever intended. The check follows the
//! descriptors, so it covers each message wherever it is nested.

use crate::syntax::descriptor::{MessageType, rule_data};
use crate::syntax::problems::{Problem, ProblemCode, quoted};
use crate::syntax::section::pointer_to;
use crate::syntax::tree::Tree;
use crate::syntax::variable::{Braces, ProxyVariable};
use crate::syntax::{message, variable};

const TEMPLATE_VALUES: &str = "a template supports {clientAddress}, {host}, {scheme}, {method}, \
                               {path}, {query}, {header.NAME} and {query.NAME}, as well as {name} \
                               for a named group (?<name>…) in `match`";

/// What a text is used for.
#[derive(Clone, Copy, PartialEq)]
enum TextRole {
    /// A header's `value` in a filter, which could have a `template` instead.
    EditedHeader,
    /// The value of a header of a fixed response.
    FixedHeader,
    /// A fixed path, which could be a `pathTemplate` instead.
    Path,
    /// The path that is requested from an auth service.
    AuthPath,
    /// The name of the header or cookie that identifies clients.
    KeyName,
    Template,
    /// The template that identifies the clients of a rate limit.
    KeyTemplate,
}

/// Returns the warnings about variables in an encoded rule. Their pointers begin with `/data`.
pub(crate) fn warnings(data: &[u8]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    if let Ok(tree) = message::decode(rule_data(), data) {
        check_mapping(rule_data(), &tree, "/data", &mut warnings);
    }
    warnings
}

fn check_mapping(message: &MessageType, tree: &Tree, at: &str, warnings: &mut Vec<Problem>) {
    let Tree::Map(entries) = tree else { return };

    for (key, value) in entries {
        match (message.field(key).and_then(|field| field.message()), value) {
            (Some(inner), Tree::List(items)) => {
                for (index, item) in items.iter().enumerate() {
                    let item_at = format!("{}/{index}", pointer_to(at, key));
                    check_mapping(inner, item, &item_at, warnings);
                }
            }
            (Some(inner), _) => check_mapping(inner, value, &pointer_to(at, key), warnings),
            (None, Tree::Text(text)) => {
                let role = role(message, key, at);
                warnings.extend(role.and_then(|role| warning(role, text, pointer_to(at, key))));
            }
            (None, _) => {}
        }
    }
}

fn role(message: &MessageType, key: &str, at: &str) -> Option<TextRole> {
    Some(match (message.name.as_str(), key) {
        ("Header", "value") if at.starts_with("/data/filters/") => TextRole::EditedHeader,
        ("Header", "value") => TextRole::FixedHeader,
        ("Rewrite" | "Redirect", "path" | "prefix") => TextRole::Path,
        ("ForwardAuth", "path") => TextRole::AuthPath,
        ("RateLimitKey" | "HashKey", "header" | "cookie") => TextRole::KeyName,
        ("RateLimitKey", "template") => TextRole::KeyTemplate,
        _ if key == "template" || key.ends_with("Template") => TextRole::Template,
        _ => return None,
    })
}

fn warning(role: TextRole, text: &str, pointer: String) -> Option<Problem> {
    let is_template = matches!(role, TextRole::Template | TextRole::KeyTemplate);
    let braces = if is_template { Braces::Values } else { Braces::Text };
    let found = variable::find_in(text, braces)?;

    // Say what happens to the text, and then what to write instead.
    let effect = match role {
        TextRole::KeyTemplate if !text.contains('{') => {
            "is literal text, so all clients share one limit"
        }
        TextRole::KeyTemplate => "is literal text, so it is the same for all clients",
        TextRole::KeyName => "is treated as a literal name, not as a variable",
        _ => "is sent literally",
    };

    let hint = match (role, variable::translate(text, braces)) {
        (TextRole::FixedHeader, _) => "fixed responses do not support variables".to_owned(),
        (TextRole::Path, _) => {
            "use pathTemplate to build a path for each request, or omit the path to keep \
             the requested one"
                .into()
        }
        (TextRole::AuthPath, _) => {
            "the auth service receives the requested URL in the X-Forwarded headers".to_owned()
        }
        (TextRole::KeyName, _) => {
            key_of(found).unwrap_or_else(|| "use the name without any variable syntax".to_owned())
        }
        (TextRole::EditedHeader, Some(template)) => {
            format!("use template: {} instead of value", quoted(&template))
        }
        (_, Some(template)) => format!("use {}", quoted(&template)),
        (TextRole::KeyTemplate, None) => {
            key_of(found).unwrap_or_else(|| TEMPLATE_VALUES.to_owned())
        }
        (_, None) => TEMPLATE_VALUES.to_owned(),
    };

    Some(Problem {
        pointer,
        code: ProblemCode::NoEffect,
        detail: format!("{} {effect}", quoted(found.written)),
        hint: Some(hint),
        meant: None,
    })
}

/// The hint for nginx's variables `$http_NAME` and `$cookie_NAME`.
fn key_of(variable: ProxyVariable<'_>) -> Option<String> {
    let (kind, name) = match variable.written.split_once('_')? {
        ("$http", name) => ("header", name.replace('_', "-")),
        ("$cookie", name) => ("cookie", name.to_owned()),
        _ => return None,
    };
    Some(format!("use {kind}: {} instead", quoted(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    fn of_filter(filter: &str) -> Vec<Problem> {
        let data = format!("targets: [{{ url: 'http://a' }}], filters: [{{ {filter} }}]");
        let rules = rules_from_yaml_or_json(&format!("{{ id: a, data: {{ {data} }} }}"));
        warnings(&rules.unwrap_or_else(|problems| panic!("{filter}: {problems}"))[0].data)
    }

    #[test]
    fn foreign_variable_warning_suggests_valid_template() {
        let header = "requestHeaders: { set: [{ name: a, @ }] }";
        let key = "rateLimit: { rate: 1/s, key: { @ } }";

        for (filter, wrong, right) in [
            (header, "value: 'ip=$remote_addr'", r#"template: "ip={clientAddress}""#),
            (header, "value: '$scheme://$host'", r#"template: "{scheme}://{host}""#),
            (header, "value: '{ ip: $remote_addr }'", r#"template: "{{ ip: {clientAddress} }}""#),
            (header, "template: '$remote_addr {host}'", r#"template: "{clientAddress} {host}""#),
            (header, "template: '${host}'", r#"template: "{host}""#),
            (header, "template: '%[src]'", r#"template: "{clientAddress}""#),
            (key, "template: $binary_remote_addr", r#"template: "{clientAddress}""#),
            (header, "value: $http_x_org", r#"template: "{header.x-org}""#),
            (header, "value: '{header.x-org}'", r#"template: "{header.x-org}""#),
            (header, "value: '%[req.hdr(X-Org)]'", r#"template: "{header.x-org}""#),
            (header, "template: 'Bearer $arg_id_token'", r#"template: "Bearer {query.id_token}""#),
            (key, "template: $http_x_api_key", r#"template: "{header.x-api-key}""#),
            (key, "template: $cookie_session", r#"cookie: "session""#),
            (key, "header: $http_x_api_key", r#"header: "x-api-key""#),
            (key, "cookie: $cookie_session", r#"cookie: "session""#),
            ("rewrite: { @ }", "pathTemplate: /a$uri", r#"pathTemplate: "/a{path}""#),
            ("redirect: { @ }", "pathTemplate: /$host/a", r#"pathTemplate: "/{host}/a""#),
        ] {
            let [warning] = &of_filter(&filter.replace('@', wrong))[..] else { panic!("{wrong}") };
            let (_, value) = right.split_once(": ").unwrap();
            assert!(warning.hint.as_ref().unwrap().contains(value), "{wrong}: {warning}");
            assert_eq!(of_filter(&filter.replace('@', right)), [], "{right}");
        }
    }

    #[test]
    fn warning_explains_variable_without_equivalent() {
        for (filter, at, says) in [
            ("rewrite: { path: /new/$1 }", "rewrite/path", "pathTemplate"),
            ("redirect: { path: /new/$1 }", "redirect/path", "pathTemplate"),
            ("rewrite: { pathTemplate: /new/$1 }", "rewrite/pathTemplate", "named group"),
            ("forwardAuth: { rule: b, path: '/a?to=$uri' }", "forwardAuth/path", "X-Forwarded"),
            ("rateLimit: { rate: 1/s, key: { template: $a } }", "rateLimit/key/template", "share"),
        ] {
            let [warning] = &of_filter(filter)[..] else { panic!("{filter}") };
            assert_eq!(warning.pointer, format!("/data/filters/0/{at}"));
            assert!(warning.to_string().contains(says), "{warning}");
        }
    }

    #[test]
    fn templates_without_variables_get_no_warning() {
        for template in ["{host}", "{{a}} {path}", "100 % of {host}", "/a%20b{path}", "{host}$"] {
            let filter =
                format!("requestHeaders: {{ set: [{{ name: a, template: '{template}' }}] }}");
            assert_eq!(of_filter(&filter), [], "{template}");
        }
    }
}
