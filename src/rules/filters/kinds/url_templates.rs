//! `hostTemplate` and `pathTemplate`: a host and a path that are made for each request.
//!
//! This module only parses the templates, and the proxy fills them in. Invariant: if each
//! placeholder is filled with a DNS label or a path segment, the result is a valid host and a valid
//! path.

use tradewind_model::rule::{RequestValue, TemplatePart, UrlTemplates};

use crate::filters::kind::RuleMatch;
use crate::filters::template;
use crate::syntax::problems::{Findings, InvalidValue, quoted};
use crate::syntax::section::Section;
use crate::syntax::variable::Braces;
use crate::syntax::{text, variable};

/// Reads `hostTemplate` and `pathTemplate`. Returns `None` if there is neither.
pub(crate) fn read(
    section: &mut Section<'_>,
    matching: &RuleMatch,
    findings: &mut Findings,
) -> Option<Box<UrlTemplates>> {
    let host = |text: &str| checked(text, matching, host);
    let path = |text: &str| checked(text, matching, path);
    let host = section.read("hostTemplate", host, findings);
    let path = section.read("pathTemplate", path, findings);
    (host.is_some() || path.is_some()).then(|| Box::new(UrlTemplates { host, path }))
}

/// Reads `host`, which is the same for every request.
pub(crate) fn fixed_host(text: &str) -> Result<String, InvalidValue> {
    text::authority(text).map_err(|error| match variable::find(text) {
        Some(_) => error
            .hint("omit this key to keep the requested host, or build the host with hostTemplate"),
        None => error,
    })
}

/// Reads a template that has to pass `check`. If it uses variables of other proxies, the error
/// suggests the equivalent template.
fn checked(
    text: &str,
    matching: &RuleMatch,
    check: fn(Vec<TemplatePart>, &str) -> Result<Vec<TemplatePart>, InvalidValue>,
) -> Result<Vec<TemplatePart>, InvalidValue> {
    let read = |text: &str| check(template::parse(text, matching)?, text);
    read(text).map_err(|error| {
        // nginx's `$request_uri` includes the query. Suggest only `{path}` for it, because a
        // template without a query keeps the request's query.
        let meant = variable::translate(&text.replace("$request_uri", "{path}"), Braces::Values);
        match meant.filter(|meant| read(meant).is_ok()) {
            Some(meant) => error.did_you_mean(&meant),
            None => error,
        }
    })
}

fn host(parts: Vec<TemplatePart>, template: &str) -> Result<Vec<TemplatePart>, InvalidValue> {
    let of_host = |part: &TemplatePart| match part {
        TemplatePart::Value(value) => *value == RequestValue::Host,
        TemplatePart::Text(_) | TemplatePart::Captured(_) => true,
        // A client must not choose where it is redirected to, or which site of a target it reaches.
        TemplatePart::Header(_) | TemplatePart::Parameter(_) => false,
    };
    if !parts.iter().all(of_host) {
        let error = InvalidValue::new(format!(
            "{} contains a variable that cannot be used in a host",
            quoted(template)
        ));
        return Err(error.hint("a host template can contain only {host} and captured groups"));
    }

    text::authority(&example(&parts, "a")).map_err(|error| invalid_url(template, &error))?;
    Ok(parts)
}

fn path(parts: Vec<TemplatePart>, template: &str) -> Result<Vec<TemplatePart>, InvalidValue> {
    let example = example(&parts, "/a");
    text::target_path(&example).map_err(|error| invalid_url(template, &error))?;
    if example.starts_with("//") {
        return Err(InvalidValue::new(format!(
            "{} would be interpreted as a different host",
            quoted(template)
        )));
    }
    Ok(parts)
}

/// Fills a template with sample values, using `path` as the request's path.
fn example(parts: &[TemplatePart], path: &str) -> String {
    let part = |part: &TemplatePart| match part {
        TemplatePart::Text(text) => text.clone(),
        TemplatePart::Value(RequestValue::Path) => path.to_owned(),
        _ => "a".to_owned(),
    };
    parts.iter().map(part).collect()
}

fn invalid_url(template: &str, example: &InvalidValue) -> InvalidValue {
    InvalidValue::new(format!(
        "{} does not produce a valid URL: {}",
        quoted(template),
        example.detail
    ))
}
