//! `cors`: lets pages of other origins use the responses (Fetch standard, section 3.2).
//!
//! Preflights get a response here, without a target. Every other response gets its headers, the
//! proxy's errors included: browsers hide the status of a response without them. Those of the target are
//! replaced, as two values for one of them count as none.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderName,
    HeaderValue, ORIGIN,
};
use http::{Response, StatusCode};

use crate::filters::active::{Activation, Answer, AnswerRequest, EditHead};
use crate::filters::kind::{Kind, Reading};
use crate::filters::received_request::ReceivedRequest;
use crate::filters::vary::vary_by;
use crate::model::limits::CONDITIONS;
use crate::model::rule::{Filter, FilterSettings, same};
use crate::routing::matcher::MatchInput;
use crate::schema::problems::{Findings, Flaw, ProblemCode, quoted};
use crate::schema::quantity::parse_duration_for;
use crate::schema::section::{Normal, Section};
use crate::schema::text;

pub(crate) const KIND: Kind =
    Kind { name: "cors", needs_targets: false, repeats: false, read, activate };

/// What `cors` says.
#[derive(Clone, Debug, PartialEq)]
struct Cors {
    origins: Vec<Origin>,
    methods: Vec<String>,
    headers: Vec<String>,
    exposed_headers: Vec<String>,
    credentials: bool,
    max_age: Option<Duration>,
}

/// An origin, or a pattern for some.
#[derive(Clone, Debug, PartialEq)]
enum Origin {
    Any,
    /// As browsers send it: in lower case, without the port of the scheme.
    Exact(String),
    /// One or more labels between scheme and suffix, which begins with a dot.
    Below {
        scheme: &'static str,
        suffix: String,
    },
}

/// The same with its headers made once.
#[derive(Debug)]
struct ActiveCors {
    settings: Cors,
    methods: Option<HeaderValue>,
    headers: Option<HeaderValue>,
    exposed_headers: Option<HeaderValue>,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("origins", findings);
    let origins = settings.read_list("origins", CONDITIONS, origin, findings);
    if settings.has_empty_list("origins") {
        let flaw = Flaw::new("names no origin").hint("\"*\" stands for any");
        findings.add(&settings.place("origins"), flaw);
    }
    let methods = settings.read_list("methods", CONDITIONS, text::method, findings);
    let headers = settings.read_list("headers", CONDITIONS, text::header_name, findings);
    let exposed_headers =
        settings.read_list("exposedHeaders", CONDITIONS, text::header_name, findings);
    let credentials = settings.flag("credentials", findings).unwrap_or_default();
    if credentials && origins.contains(&Origin::Any) {
        let flaw = Flaw::new("would let every site act in the name of its visitors");
        let flaw = flaw.code(ProblemCode::Conflict).hint("name the origins instead of \"*\"");
        findings.add(&settings.place("credentials"), flaw);
    }
    let max_age = settings.read("maxAge", max_age, findings);
    Some(Filter::Other(Arc::new(Cors {
        origins,
        methods,
        headers,
        exposed_headers,
        credentials,
        max_age,
    })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    let Some(settings) = filter.settings::<Cors>() else { return };
    let cors = Arc::new(ActiveCors::of(settings));
    activation.answer(cors.clone());
    activation.edit_every_response(cors);
}

impl FilterSettings for Cors {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl ActiveCors {
    fn of(settings: &Cors) -> ActiveCors {
        let list = |names: &[String]| {
            let value = HeaderValue::try_from(names.join(", ")).ok();
            value.filter(|_| !names.is_empty())
        };
        ActiveCors {
            methods: list(&settings.methods),
            headers: list(&settings.headers),
            exposed_headers: list(&settings.exposed_headers),
            settings: settings.clone(),
        }
    }

    /// The value for a page of this origin, if it may use responses.
    fn allowed(&self, origin: &HeaderValue) -> Option<HeaderValue> {
        let text = origin.to_str().ok()?;
        let origins = &self.settings.origins;
        if origins.contains(&Origin::Any) {
            return Some(HeaderValue::from_static("*"));
        }
        origins.iter().any(|allowed| allowed.includes(text)).then(|| origin.clone())
    }
}

impl AnswerRequest for ActiveCors {
    /// Responds to a preflight. What this origin may do is told by `edit`, as in every response.
    fn answer(&self, request: &MatchInput<'_>) -> Option<Answer<'_>> {
        let sent = request.headers.filter(|_| request.method == "OPTIONS")?;
        let (origin, method) = (sent.get(ORIGIN)?, sent.get(ACCESS_CONTROL_REQUEST_METHOD)?);
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::NO_CONTENT;
        if self.allowed(origin).is_some() {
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
        Some(Answer::Head(response))
    }

    fn is_for_preflights(&self) -> bool {
        true
    }
}

impl EditHead for ActiveCors {
    fn edit(&self, head: &mut HeaderMap, request: &ReceivedRequest<'_>) {
        for name in OF_EVERY_RESPONSE {
            head.remove(name);
        }
        if !self.settings.origins.contains(&Origin::Any) {
            vary_by(head, &ORIGIN);
        }
        let allowed = request.parts.headers.get(ORIGIN).and_then(|origin| self.allowed(origin));
        let Some(allowed) = allowed else { return };
        head.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        if self.settings.credentials {
            head.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if let Some(names) = &self.exposed_headers {
            head.insert(ACCESS_CONTROL_EXPOSE_HEADERS, names.clone());
        }
    }
}

impl Origin {
    fn includes(&self, origin: &str) -> bool {
        match self {
            Origin::Any => true,
            Origin::Exact(allowed) => allowed == origin,
            Origin::Below { scheme, suffix } => {
                let host = origin.strip_prefix(scheme).and_then(|rest| rest.strip_prefix("://"));
                let labels = host.and_then(|host| host.strip_suffix(suffix.as_str()));
                labels.is_some_and(|labels| {
                    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
                    !labels.is_empty() && !labels.starts_with('.') && labels.bytes().all(is_part)
                })
            }
        }
    }
}

impl Normal for Origin {
    fn normal(&self) -> Cow<'_, str> {
        match self {
            Origin::Any => Cow::Borrowed("*"),
            Origin::Exact(origin) => Cow::Borrowed(origin),
            Origin::Below { scheme, suffix } => Cow::Owned(format!("{scheme}://*{suffix}")),
        }
    }
}

/// Reads an origin as browsers send it: `https://shop.example`, with the port if it is another one.
fn origin(text: &str) -> Result<Origin, Flaw> {
    if text == "*" {
        return Ok(Origin::Any);
    }
    let wrong = |why: &str| Flaw::new(format!("{} is not an origin: {why}", quoted(text)));
    let Some((scheme, authority)) = text.split_once("://") else {
        let flaw = wrong("it has no scheme");
        let meant = format!("https://{text}");
        return Err(if origin(&meant).is_ok() { flaw.did_you_mean(&meant) } else { flaw });
    };
    let scheme = text::client_scheme(scheme)?.as_str();
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    if authority.contains('/') {
        return Err(wrong("it has a path"));
    }
    let (is_pattern, host) = match authority.strip_prefix("*.") {
        Some(host) => (true, host),
        None => (false, authority),
    };
    if host.contains('*') {
        return Err(wrong("a wildcard stands for whole labels at the beginning of the host"));
    }
    let host = text::authority(host)?;
    let default = if scheme == "https" { ":443" } else { ":80" };
    let host = host.strip_suffix(default).unwrap_or(&host);
    Ok(match is_pattern {
        true => Origin::Below { scheme, suffix: format!(".{host}") },
        false => Origin::Exact(format!("{scheme}://{host}")),
    })
}

fn max_age(text: &str) -> Result<Duration, Flaw> {
    let age = parse_duration_for(text, |age| age.subsec_nanos() == 0)?;
    if age.subsec_nanos() > 0 {
        return Err(Flaw::new(format!("{} is not a number of whole seconds", quoted(text))));
    }
    Ok(age)
}

/// What a response to any request may have.
const OF_EVERY_RESPONSE: [HeaderName; 3] =
    [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_EXPOSE_HEADERS];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_compared_as_browsers_send_them() {
        let includes = |pattern: &str, sent: &str| origin(pattern).unwrap().includes(sent);
        for (pattern, sent, expected) in [
            ("https://Shop.example:443/", "https://shop.example", true),
            ("https://shop.example", "http://shop.example", false),
            ("https://shop.example", "https://shop.example:8443", false),
            ("https://*.shop.example", "https://a.b.shop.example", true),
            ("https://*.shop.example", "https://shop.example", false),
            ("https://*.shop.example", "https://evil.example/.shop.example", false),
            ("https://*.shop.example", "https://evilshop.example", false),
            ("http://*.localhost:3000", "http://app.localhost:3000", true),
            ("*", "null", true),
        ] {
            assert_eq!(includes(pattern, sent), expected, "{pattern} {sent}");
            let shown = origin(pattern).unwrap().normal().into_owned();
            assert_eq!(origin(&shown).unwrap(), origin(pattern).unwrap());
        }
        for bad in ["shop.example", "https://", "https://a/b", "https://a.*.b", "ftp://a", "null"] {
            assert!(origin(bad).is_err(), "{bad}");
        }
    }
}
