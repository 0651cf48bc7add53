//! `errors`: replaces errors with custom pages, or with JSON for clients that ask for it.

use std::borrow::Cow;
use std::sync::Arc;

use tradewind_model::limits::{CONDITIONS, ERROR_PAGES, RESPOND_BODY_BYTES};
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::error_response::{ErrorResponse, RenderedErrorPage, ReplaceError};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::{Normal, Section};

pub(crate) const KIND: FilterKind = FilterKind {
    name: "errors",
    effect: FilterEffect::Modifies,
    // The sites' filters apply too, because a filter without a page for the status falls through to
    // the next one.
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

/// The settings of the `errors` filter.
#[derive(Clone, Debug, PartialEq)]
struct ErrorPages(Vec<ErrorPage>);

#[derive(Clone, Debug, PartialEq)]
struct ErrorPage {
    statuses: Vec<ErrorStatuses>,
    html: String,
    replace_targets: bool,
}

/// One status code, or the whole class 4xx or 5xx.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ErrorStatuses {
    One(u16),
    Client,
    Server,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("pages", findings);

    let mut pages = Vec::new();
    for element in settings.elements("pages", ERROR_PAGES, findings) {
        let Some(mut page) = element.open(findings) else { continue };
        page.require("statuses", findings);
        page.require("html", findings);

        let statuses = page.read_words("statuses", CONDITIONS, statuses, findings);
        let html = page.text("html", findings).unwrap_or_default().to_owned();
        if html.len() > RESPOND_BODY_BYTES {
            let detail = format!("an error page must not exceed {RESPOND_BODY_BYTES} bytes");
            findings.note(&page.pointer_to("html"), ProblemCode::TooLarge, detail);
        }

        let replace_targets = page.flag("replaceTargets", findings).unwrap_or_default();
        pages.push(ErrorPage { statuses, html, replace_targets });
    }

    Some(Filter::Other(Arc::new(ErrorPages(pages))))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(errors) = filter.settings::<ErrorPages>() {
        activation.replace_error(Arc::new(errors.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let ErrorPages(pages) = filter.settings()?;
    let statuses: Vec<_> =
        pages.iter().flat_map(|page| &page.statuses).map(Normal::normal).collect();
    Some(format!("serves error pages for {}", statuses.join(", ")))
}

impl FilterSettings for ErrorPages {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl ReplaceError for ErrorPages {
    fn page(&self, error: &ErrorResponse<'_>) -> Option<RenderedErrorPage> {
        let status = error.status.as_u16();
        let names = |statuses: &ErrorStatuses| match statuses {
            ErrorStatuses::One(one) => *one == status,
            ErrorStatuses::Client => (400..500).contains(&status),
            ErrorStatuses::Server => (500..600).contains(&status),
        };

        let page = self.0.iter().find(|page| {
            (page.replace_targets || !error.of_target) && page.statuses.iter().any(names)
        })?;
        Some(if error.as_json { error.json() } else { error.filled(&page.html) })
    }
}

fn statuses(text: &str) -> Result<ErrorStatuses, InvalidValue> {
    let one = || text.parse().ok().filter(|code| text.len() == 3 && (400..600).contains(code));
    match text {
        "4xx" => Ok(ErrorStatuses::Client),
        "5xx" => Ok(ErrorStatuses::Server),
        _ => one().map(ErrorStatuses::One).ok_or_else(|| {
            let error = InvalidValue::new(format!("{} is not an error status", quoted(text)));
            let ranges = [("400-499", "4xx"), ("500-599", "5xx")];
            error.hint(STATUSES_HINT).suggest(text, &["4xx", "5xx"], &ranges)
        }),
    }
}

impl Normal for ErrorStatuses {
    fn normal(&self) -> Cow<'_, str> {
        match self {
            ErrorStatuses::One(code) => Cow::Owned(code.to_string()),
            ErrorStatuses::Client => Cow::Borrowed("4xx"),
            ErrorStatuses::Server => Cow::Borrowed("5xx"),
        }
    }
}

const STATUSES_HINT: &str = "use a status from 400 to 599, 4xx or 5xx";

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn error(request_id: &str) -> ErrorResponse<'_> {
        ErrorResponse {
            status: StatusCode::BAD_GATEWAY,
            of_target: false,
            as_json: false,
            detail: "the target closed the connection",
            request_id,
        }
    }

    fn page(statuses: ErrorStatuses, html: &str, replace_targets: bool) -> ErrorPage {
        ErrorPage { statuses: vec![statuses], html: html.to_owned(), replace_targets }
    }

    #[test]
    fn error_page_fills_placeholders_and_preserves_other_braces() {
        let html = "<style>p { color: red }</style><p>{status} {reason}: {detail} {requestId}{x}";
        let body = error("<b>'7'").filled(html).body;
        let expected = "<style>p { color: red }</style><p>502 Bad Gateway: the target closed the \
                        connection &lt;b&gt;&#39;7&#39;{x}";
        assert_eq!(body, expected);
    }

    #[test]
    fn first_matching_error_page_is_used() {
        let errors = ErrorPages(vec![
            page(ErrorStatuses::One(502), "one", false),
            page(ErrorStatuses::Server, "all", true),
        ]);
        let of = |status, of_target| {
            let error = ErrorResponse { status, of_target, ..error("7") };
            errors.page(&error).map(|page| page.body)
        };
        assert_eq!(of(StatusCode::BAD_GATEWAY, false).as_deref(), Some("one"));
        assert_eq!(of(StatusCode::BAD_GATEWAY, true).as_deref(), Some("all"));
        assert_eq!(of(StatusCode::NOT_FOUND, false), None);
        let json = errors.page(&ErrorResponse { as_json: true, ..error("7") }).unwrap();
        assert!(json.body.contains("\"requestId\":\"7\""), "{}", json.body);
    }
}
