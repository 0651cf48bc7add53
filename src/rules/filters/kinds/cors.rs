//! `cors`: lets pages of other origins use the responses (Fetch standard, section 3.2).
//!
//! The filter responds to preflights itself, without a target. It adds the CORS headers to every
//! other response, including the proxy's errors, because browsers hide the status of a response
//! without them. The target's own CORS headers are replaced, because browsers reject duplicate
//! values.
//!
//! Invariant: a cache never gives a page the CORS headers meant for another origin. With `*`, the
//! headers are the same for every request, even for one without `Origin`. Otherwise the response
//! has `Vary: Origin`.

use std::sync::Arc;
use std::time::Duration;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN,
};
use http::{Method, Response, StatusCode};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::preflight::Preflight;
use tradewind_model::limits::CONDITIONS;
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::{Activation, AnswerRequest, CrossOrigin, FilterAnswer};
use crate::filters::header_removal::remove_matching;
use crate::filters::origin::OriginPattern;
use crate::filters::vary::vary_by;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::parse_duration_for;
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "cors",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

#[derive(Clone, Debug, PartialEq)]
struct CorsSettings {
    origins: Vec<OriginPattern>,
    methods: Vec<String>,
    headers: Vec<String>,
    exposed_headers: Vec<String>,
    credentials: bool,
    max_age: Option<Duration>,
}

/// A `cors` filter with precomputed header values.
#[derive(Debug)]
struct ActiveCors {
    settings: CorsSettings,
    allows_any_origin: bool,
    methods: Option<HeaderValue>,
    headers: Option<HeaderValue>,
    exposed_headers: Option<HeaderValue>,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("origins", findings);
    let origins = settings.read_list("origins", CONDITIONS, OriginPattern::parse, findings);
    let methods = settings.read_list("methods", CONDITIONS, text::method, findings);
    let headers = settings.read_list("headers", CONDITIONS, text::header_name, findings);
    let exposed_headers =
        settings.read_list("exposedHeaders", CONDITIONS, text::header_name, findings);

    let credentials = settings.flag("credentials", findings).unwrap_or_default();
    if credentials && origins.contains(&OriginPattern::Any) {
        let error = InvalidValue::new(
            "would allow any website to send requests with your users' credentials",
        );
        let error =
            error.code(ProblemCode::Conflict).hint("list specific origins instead of \"*\"");
        findings.add(&settings.pointer_to("credentials"), error);
    }

    let max_age = settings.read("maxAge", max_age, findings);
    Some(Filter::Other(Arc::new(CorsSettings {
        origins,
        methods,
        headers,
        exposed_headers,
        credentials,
        max_age,
    })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    let Some(settings) = filter.settings::<CorsSettings>() else { return };
    let cors = Arc::new(ActiveCors::of(settings));
    activation.answer(cors.clone());
    activation.cors(cors);
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings::<CorsSettings>().map(|_| "sets CORS response headers".to_owned())
}

impl FilterSettings for CorsSettings {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl ActiveCors {
    fn of(settings: &CorsSettings) -> ActiveCors {
        let list = |names: &[String]| {
            if names.is_empty() {
                return None;
            }
            HeaderValue::from_bytes(names.join(", ").as_bytes()).ok()
        };

        ActiveCors {
            methods: list(&settings.methods),
            headers: list(&settings.headers),
            exposed_headers: list(&settings.exposed_headers),
            allows_any_origin: settings.origins.contains(&OriginPattern::Any),
            settings: settings.clone(),
        }
    }

    /// The value of `Access-Control-Allow-Origin` for a request, if its page may use the response.
    fn allowed(&self, request: &HeaderMap) -> Option<HeaderValue> {
        if self.allows_any_origin {
            return Some(HeaderValue::from_static("*"));
        }

        let origin = request.get(ORIGIN)?;
        let text = origin.to_str().ok()?;
        self.settings.origins.iter().any(|allowed| allowed.includes(text)).then(|| origin.clone())
    }
}

impl AnswerRequest for ActiveCors {
    /// Responds to a preflight. `edit` adds `Access-Control-Allow-Origin` later, as for every
    /// response.
    fn answer(&self, request: &MatchInput<'_>) -> Option<FilterAnswer<'_>> {
        let sent = Preflight::headers_of(request)?;
        let method = sent.get(ACCESS_CONTROL_REQUEST_METHOD)?;

        let mut response = Response::new(());
        *response.status_mut() = StatusCode::NO_CONTENT;

        if self.allowed(sent).is_some() {
            let fields = response.headers_mut();
            let methods = self.methods.as_ref().unwrap_or(method);
            fields.insert(ACCESS_CONTROL_ALLOW_METHODS, methods.clone());

            let headers = self.headers.as_ref().or(sent.get(ACCESS_CONTROL_REQUEST_HEADERS));
            if let Some(headers) = headers {
                fields.insert(ACCESS_CONTROL_ALLOW_HEADERS, headers.clone());
            }
            if let Some(max_age) = self.settings.max_age {
                fields.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(max_age.as_secs()));
            }
        }

        Some(FilterAnswer::Head(response))
    }

    fn may_answer(&self, method: &Method) -> bool {
        method == Method::OPTIONS
    }
}

impl CrossOrigin for ActiveCors {
    /// Checks the preflight as a browser would check its response (Fetch standard, section 4.8).
    fn allows(&self, preflight: &Preflight<'_>) -> bool {
        let CorsSettings { methods, headers, credentials, .. } = &self.settings;
        let lists = |list: &[String], name: &str| {
            list.is_empty() || list.iter().any(|it| it == name || it == "*" && !credentials)
        };

        let method = preflight.method.as_str();
        self.allowed(preflight.headers).is_some()
            && (matches!(method, "GET" | "HEAD" | "POST") || lists(methods, method))
            && preflight.announced.iter().all(|name| lists(headers, name))
    }

    fn edit(&self, head: &mut HeaderMap, request: &HeaderMap) {
        remove_matching(head, |name| match *name {
            ACCESS_CONTROL_ALLOW_ORIGIN | ACCESS_CONTROL_ALLOW_CREDENTIALS => true,
            ACCESS_CONTROL_EXPOSE_HEADERS => self.exposed_headers.is_some(),
            _ => false,
        });

        if !self.allows_any_origin {
            vary_by(head, &ORIGIN);
        }

        let Some(allowed) = self.allowed(request) else { return };
        head.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        if self.settings.credentials {
            head.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if let Some(names) = &self.exposed_headers {
            head.insert(ACCESS_CONTROL_EXPOSE_HEADERS, names.clone());
        }
    }
}

fn max_age(text: &str) -> Result<Duration, InvalidValue> {
    let age = parse_duration_for(text, |age| age.subsec_nanos() == 0)?;
    if age.subsec_nanos() > 0 {
        return Err(InvalidValue::new(format!(
            "{} is not a whole number of seconds",
            quoted(text)
        )));
    }
    Ok(age)
}
