//! `timeouts`, `retry`, `health`, `limits` and `nodes`: how a rule is carried out.
//!
//! Reads only; what is not given keeps the default of its model type.

use std::borrow::Cow;
use std::time::Duration;

use tradewind_model::limits::{
    BUFFER_BYTES, CONDITIONS, LABEL_BYTES, RETRY_ATTEMPTS, SELECTORS, TIMEOUT_SECONDS,
};
use tradewind_model::rule::extensions::RuleExtensions;
use tradewind_model::rule::given::{GivenRetry, GivenTimeouts};
use tradewind_model::rule::{
    ActiveHealth, Buffering, Health, Limits, NodeSelector, Outlier, Probe, RetryOn,
};

use crate::schema::problems::{Findings, Flaw, ProblemCode, quoted};
use crate::schema::quantity::{Percent, Size, parse_duration_for, show_duration};
use crate::schema::section::{Normal, Section};
use crate::schema::text;

/// Reads `timeouts`.
pub(super) fn timeouts(data: &mut Section<'_>, findings: &mut Findings) -> GivenTimeouts {
    let keys = ["connect", "perTry", "request", "idle", "total"];
    let Some(mut section) = data.section("timeouts", findings) else {
        return GivenTimeouts::default();
    };
    let [connect, per_try, request, idle, total] =
        keys.map(|key| section.read(key, limit, findings));
    GivenTimeouts { connect, per_try, request, idle, total }
}

/// Reads `retry`, of which `hedge` belongs to the extensions.
pub(super) fn retry(
    data: &mut Section<'_>,
    extensions: &mut RuleExtensions,
    findings: &mut Findings,
) -> GivenRetry {
    let Some(mut section) = data.section("retry", findings) else { return GivenRetry::default() };
    let attempts = section.whole("attempts", 1..=RETRY_ATTEMPTS, findings);
    let on = section.read_words("on", CONDITIONS, retry_on, findings);
    if section.has_empty_list("on") {
        let flaw = Flaw::new("names no failure").hint("attempts: 1 says that nothing is repeated");
        findings.add(&section.place("on"), flaw);
    }
    extensions.hedge = section.flag("hedge", findings);
    let Some(mut budget) = section.section("budget", findings) else {
        return GivenRetry { attempts, on, ..GivenRetry::default() };
    };
    let ratio = budget.read("percent", Percent::parse, findings).map(Percent::ratio);
    let min_per_second = budget.whole("minPerSecond", 0..=1_000_000, findings);
    let window = budget.read("window", deadline, findings);
    GivenRetry { attempts, on, ratio, min_per_second, window }
}

/// Reads `health`.
pub(super) fn health(data: &mut Section<'_>, findings: &mut Findings) -> Health {
    let Some(mut section) = data.section("health", findings) else {
        return Health::default();
    };
    let active = active_health(&mut section, findings);
    Health { active, outlier: outlier(&mut section, findings) }
}

/// Reads `limits`.
pub(super) fn limits(data: &mut Section<'_>, findings: &mut Findings) -> Limits {
    let Some(mut section) = data.section("limits", findings) else { return Limits::default() };
    let max_in_flight = section.whole("maxInFlight", 1..=u32::MAX, findings);
    let max_request_body = section.read("maxRequestBody", Size::parse, findings);
    Limits { max_in_flight, max_request_body: max_request_body.map(|size| size.0) }
}

/// Reads `buffering`.
pub(super) fn buffering(data: &mut Section<'_>, findings: &mut Findings) -> Buffering {
    let Some(mut section) = data.section("buffering", findings) else {
        return Buffering::default();
    };
    let [request, response] = ["request", "response"]
        .map(|key| section.read(key, buffer_size, findings).map(|size| size.0));
    Buffering { request, response }
}

fn buffer_size(text: &str) -> Result<Size, Flaw> {
    let size = Size::parse(text)?;
    if size.0 <= BUFFER_BYTES {
        return Ok(size);
    }
    let flaw = Flaw::new(format!("{} is more than 1GiB", quoted(text)));
    Err(flaw.code(ProblemCode::TooLarge))
}

/// Reads `nodes`.
pub(super) fn nodes(data: &mut Section<'_>, findings: &mut Findings) -> NodeSelector {
    let Some(mut section) = data.section("nodes", findings) else {
        return NodeSelector::default();
    };
    let label = (text::label as fn(&str) -> _, label_value as fn(&str) -> _);
    NodeSelector {
        regions: section.read_list("regions", SELECTORS, text::label, findings),
        labels: section.read_pairs("labels", SELECTORS, "label", label, findings),
    }
}

/// A duration that something may take: more than nothing, at most a day.
pub(super) fn deadline(text: &str) -> Result<Duration, Flaw> {
    let deadline = limit(text)?;
    if deadline.is_zero() { Err(Flaw::new("has to be more than 0s")) } else { Ok(deadline) }
}

/// A duration of at most a day, where zero means that there is no limit.
fn limit(text: &str) -> Result<Duration, Flaw> {
    let longest = Duration::from_secs(TIMEOUT_SECONDS);
    let limit = parse_duration_for(text, |limit| limit <= longest)?;
    if limit > longest {
        Err(Flaw::new(format!("{} is more than a day", quoted(text))))
    } else {
        Ok(limit)
    }
}

fn retry_on(text: &str) -> Result<RetryOn, Flaw> {
    let status = || text.parse().ok().filter(|code| text.len() == 3 && (400..600).contains(code));
    match text {
        "connect_failure" => Ok(RetryOn::ConnectFailure),
        "refused_stream" => Ok(RetryOn::RefusedStream),
        _ => status().map(RetryOn::Status).ok_or_else(|| {
            let kinds = "connect_failure, refused_stream or a status from 400 to 599";
            let flaw = Flaw::new(format!("{} is not {kinds}", quoted(text)));
            flaw.suggest(text, &RETRY_WORDS, &[("error", "connect_failure"), ("timeout", "504")])
        }),
    }
}

impl Normal for RetryOn {
    fn normal(&self) -> Cow<'_, str> {
        match self {
            RetryOn::ConnectFailure => Cow::Borrowed("connect_failure"),
            RetryOn::RefusedStream => Cow::Borrowed("refused_stream"),
            RetryOn::Status(code) => Cow::Owned(code.to_string()),
        }
    }
}

fn active_health(health: &mut Section<'_>, findings: &mut Findings) -> Option<ActiveHealth> {
    let mut section = health.section("active", findings)?;
    let probe = section.choice(&["path", "grpc", "tcp"], findings).and_then(|key| match key {
        "path" => section.read(key, text::target_path, findings).map(Probe::Http),
        "grpc" => grpc_service(&mut section, findings).map(Probe::Grpc),
        _ => section.only_true(key, findings).map(|()| Probe::Tcp),
    });
    let interval = section.read("interval", deadline, findings);
    let timeout = section.read("timeout", deadline, findings);
    let host = section.read("host", text::authority, findings);
    if host.is_some() && matches!(probe, Some(Probe::Tcp)) {
        let detail = "a check with tcp sends no request";
        findings.note(&section.place("host"), ProblemCode::Conflict, detail);
    }
    let are_comparable = timeout.is_some() && interval.is_some() == section.has("interval");
    let interval = interval.unwrap_or(PROBE_INTERVAL);
    let timeout = timeout.unwrap_or(PROBE_TIMEOUT.min(interval));
    if are_comparable && timeout > interval {
        let detail = format!("is longer than interval ({})", show_duration(interval));
        findings.note(&section.place("timeout"), ProblemCode::Conflict, detail);
    }
    Some(ActiveHealth { probe: probe?, interval, timeout, host })
}

fn grpc_service(active: &mut Section<'_>, findings: &mut Findings) -> Option<String> {
    let mut section = active.section("grpc", findings)?;
    if section.has("service") {
        section.read("service", service_name, findings)
    } else {
        Some(String::new())
    }
}

/// A full name of protobuf: identifiers with dots between them.
fn service_name(text: &str) -> Result<String, Flaw> {
    let is_identifier = |part: &str| {
        let mut bytes = part.bytes();
        bytes.next().is_some_and(|first| first.is_ascii_alphabetic() || first == b'_')
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    if text.len() <= LABEL_BYTES && text.split('.').all(is_identifier) {
        Ok(text.to_owned())
    } else {
        let flaw = Flaw::new(format!("{} is not a service name", quoted(text)));
        Err(flaw.hint("package and service, such as shop.v1.Cart; leave it out for the server"))
    }
}

fn outlier(health: &mut Section<'_>, findings: &mut Findings) -> Outlier {
    let defaults = Outlier::default();
    let Some(mut section) = health.section("outlier", findings) else { return defaults };
    let consecutive = section.whole("consecutive", 1..=1_000, findings);
    let eject_for = section.read("ejectFor", deadline, findings);
    let max_ejected = section.read("maxEjected", Percent::parse, findings);
    Outlier {
        consecutive: consecutive.unwrap_or(defaults.consecutive),
        eject_for: eject_for.unwrap_or(defaults.eject_for),
        max_ejected: max_ejected.map_or(defaults.max_ejected, Percent::ratio),
    }
}

/// A label, or nothing.
pub(super) fn label_value(text: &str) -> Result<String, Flaw> {
    if text.is_empty() { Ok(String::new()) } else { text::label(text) }
}

/// What `retry.on` can name besides statuses.
pub(crate) const RETRY_WORDS: [&str; 2] = ["connect_failure", "refused_stream"];

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
