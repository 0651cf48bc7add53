//! Fills in the host and path templates of a rule for a request.
//!
//! Invariant: an inserted value cannot change the structure of the URL.
//! - In a host, a capture consists of letters, digits, hyphens, underscores and dots.
//! - In a path, a capture adds no query and no `..` segment.
//! - In a query, a capture stays within one value.
//! - A header or query parameter never appears in a host, and stays within one segment of a path.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use tradewind_matching::condition::first_parameter;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::interpretations;
use tradewind_model::rule::{
    PathRewrite, Redirect, RequestValue, Rewrite, TemplatePart, UrlTemplates,
};
use tradewind_rules::filters::{FilterInput, TemplateHeaders};

use crate::exchange::url;
use crate::exchange::url::RequestUrl;
use crate::transport::failure::RequestFailure;

/// Fills in URL templates with the values of one request.
#[derive(Clone, Copy)]
pub(crate) struct Filler<'r> {
    pub(crate) url: &'r RequestUrl<'r>,
    pub(crate) asked: &'r MatchInput<'r>,
    pub(crate) input: &'r FilterInput,
    pub(crate) headers: &'r dyn TemplateHeaders,
}

impl Filler<'_> {
    /// Returns the redirect with its host and path templates filled in.
    pub(crate) fn redirect<'f>(
        &self,
        rule: &'f Redirect,
    ) -> Result<Cow<'f, Redirect>, RequestFailure> {
        let Some(templates) = &rule.templates else { return Ok(Cow::Borrowed(rule)) };
        let (host, path) = self.url_parts(templates)?;
        let mut rule = rule.clone();
        rule.host = host.or(rule.host);
        rule.path = path.map(PathRewrite::Whole).or(rule.path);
        Ok(Cow::Owned(rule))
    }

    /// Returns the rewrite with its host and path templates filled in.
    pub(crate) fn rewrite<'f>(
        &self,
        rule: &'f Rewrite,
    ) -> Result<Cow<'f, Rewrite>, RequestFailure> {
        let Some(templates) = &rule.templates else { return Ok(Cow::Borrowed(rule)) };
        let (host, path) = self.url_parts(templates)?;
        let mut rule = rule.clone();
        rule.host = host.or(rule.host);
        rule.path = path.map(PathRewrite::Whole).or(rule.path);
        Ok(Cow::Owned(rule))
    }

    fn url_parts(
        &self,
        templates: &UrlTemplates,
    ) -> Result<(Option<String>, Option<String>), RequestFailure> {
        let host = templates.host.as_ref().map(|parts| self.host(parts)).transpose()?;
        let path = templates.path.as_ref().map(|parts| self.path(parts)).transpose()?;
        Ok((host, path))
    }

    fn host(&self, parts: &[TemplatePart]) -> Result<String, RequestFailure> {
        let mut host = String::new();
        for part in parts {
            let value = match part {
                TemplatePart::Text(text) => {
                    host.push_str(text);
                    continue;
                }
                TemplatePart::Value(_) => &*self.url.authority.host,
                TemplatePart::Captured(name) => self.input.captured(name),
                // Validation rejects a rule with a header or parameter in its host template.
                TemplatePart::Header(_) | TemplatePart::Parameter(_) => return Err(INVALID),
            };

            let is_of_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.[]:".contains(&byte);
            let is_own = matches!(part, TemplatePart::Value(_));
            let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            if !value.bytes().all(|byte| is_label(byte) || is_own && is_of_host(byte)) {
                return Err(INVALID);
            }
            host.push_str(value);
        }

        host.make_ascii_lowercase();
        match url::parse(&host) {
            Ok(parsed) if !parsed.host.is_empty() => Ok(host),
            _ => Err(INVALID),
        }
    }

    fn path(&self, parts: &[TemplatePart]) -> Result<String, RequestFailure> {
        let mut path = String::new();
        for part in parts {
            let in_query = path.contains('?');
            match part {
                TemplatePart::Text(text) => path.push_str(text),
                // The path and the query are inserted as they were sent, because they are already
                // encoded.
                TemplatePart::Value(RequestValue::Path) if !in_query => {
                    path.push_str(self.url.uri.path());
                }
                TemplatePart::Value(RequestValue::Query) if in_query => {
                    path.push_str(self.url.uri.query().unwrap_or_default());
                }
                TemplatePart::Value(value) => {
                    path.extend(utf8_percent_encode(&self.value(*value), IN_VALUES));
                }
                TemplatePart::Captured(name) => {
                    let kept = if in_query { IN_QUERIES } else { IN_PATHS };
                    path.extend(utf8_percent_encode(self.input.captured(name), kept));
                }
                TemplatePart::Header(name) => {
                    push_named_value(&mut path, self.headers.first(name), in_query)?;
                }
                TemplatePart::Parameter(name) => {
                    let value = first_parameter(self.url.uri.query(), name);
                    push_named_value(&mut path, &value, in_query)?;
                }
            }
        }

        let (without_query, _) = path.split_once('?').unwrap_or((&path, ""));
        // Two adjacent parts may combine into `..`, so the whole path is checked.
        let is_valid =
            url::normal_path(without_query).is_ok_and(|normal| !interpretations::climbs(&normal));
        if !is_valid || without_query.starts_with("//") {
            return Err(INVALID);
        }
        Ok(path)
    }

    fn value(&self, value: RequestValue) -> Cow<'_, str> {
        match value {
            RequestValue::ClientAddress => self
                .asked
                .client
                .map_or(Cow::Borrowed(""), |it| it.to_canonical().to_string().into()),
            RequestValue::Host => Cow::Borrowed(&self.url.authority.host),
            RequestValue::Scheme => Cow::Borrowed(self.url.scheme),
            RequestValue::Method => Cow::Borrowed(self.asked.method),
            RequestValue::Path => Cow::Borrowed(self.url.uri.path()),
            RequestValue::Query => Cow::Borrowed(self.url.uri.query().unwrap_or_default()),
        }
    }
}

/// Appends the value of a header or of a query parameter. In a path, fails unless the value is
/// exactly one segment.
///
/// Encoding is not enough there: some targets decode `%2F`, `%5C` and `%3B` before they split the
/// path, and most drop empty segments and `.`.
fn push_named_value(url: &mut String, value: &[u8], in_query: bool) -> Result<(), RequestFailure> {
    let is_separator = |byte: &u8| b"/\\;".contains(byte) || byte.is_ascii_control();
    let is_segment = !value.iter().all(|byte| *byte == b'.') && !value.iter().any(is_separator);
    if !in_query && !is_segment {
        return Err(NO_SEGMENT);
    }

    url.extend(percent_encode(value, IN_VALUES));
    Ok(())
}

const NO_SEGMENT: RequestFailure = RequestFailure::BadRequest(
    "a required header or query parameter is missing or is not a single path segment",
);
const INVALID: RequestFailure =
    RequestFailure::BadRequest("the rule produced an invalid URL for this request");

/// The characters to percent-encode in a plain text value from the request.
const IN_VALUES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
/// The characters to percent-encode when a capture is inserted into a path. They exclude `%` and
/// the delimiters that a path allows, because a capture is already encoded for a path.
const IN_PATHS: &AsciiSet = &IN_VALUES
    .remove(b'%')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b';')
    .remove(b'=')
    .remove(b':')
    .remove(b'@');
/// The characters to percent-encode when a capture is inserted into a query. They include
/// delimiters such as `&` and `=`.
const IN_QUERIES: &AsciiSet = &IN_VALUES.remove(b'%');
