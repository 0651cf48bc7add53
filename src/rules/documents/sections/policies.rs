//! Reads a rule's policies, such as `timeouts`, `retry`, `limits` and `nodes`.
//!
//! A missing field keeps the default of its type in `model`.

use std::borrow::Cow;
use std::time::Duration;

use tradewind_model::limits::{
    BUFFER_BYTES, CONDITIONS, RETRY_ATTEMPTS, SELECTORS, TIMEOUT_SECONDS,
};
use tradewind_model::rule::given::{GivenRetry, GivenTimeouts};
use tradewind_model::rule::{
    Buffering, Forwarding, Limits, NodeSelector, Retry, RetryOn, Rule, Target,
};

use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::{Percent, Size, parse_duration_for};
use crate::syntax::section::{Normal, Section};
use crate::syntax::{never_matches, text};

pub(super) fn timeouts(data: &mut Section<'_>, findings: &mut Findings) -> GivenTimeouts {
    let keys = ["connect", "perTry", "request", "idle", "total"];
    let Some(mut section) = data.section("timeouts", findings) else {
        return GivenTimeouts::default();
    };
    let [connect, per_try, request, idle, total] =
        keys.map(|key| section.read(key, limit, findings));
    GivenTimeouts { connect, per_try, request, idle, total }
}

/// Reads `retry`. Returns the settings that are explicit although they have a default, and the whole
/// policy.
pub(super) fn retry(data: &mut Section<'_>, findings: &mut Findings) -> (GivenRetry, Retry) {
    let Some(mut section) = data.section("retry", findings) else { return Default::default() };
    let attempts = section.whole("attempts", 1..=RETRY_ATTEMPTS, findings);
    let on = section.read_words("on", CONDITIONS, retry_on, findings);

    let hedge = section.flag("hedge", findings);
    let method = |name: &str| never_matches::method(name).and_then(|()| text::method(name));
    let methods = section.read_list("methods", CONDITIONS, method, findings);

    let names = section.read_words("grpcStatuses", CONDITIONS, grpc_status, findings);
    let codes = (1..).zip(GRPC_STATUSES).filter(|(_, name)| names.contains(name));
    let grpc_statuses = codes.map(|(code, _)| code).collect();

    let mut given = GivenRetry { attempts, on, ..GivenRetry::default() };
    if let Some(mut budget) = section.section("budget", findings) {
        given.ratio = budget.read("percent", Percent::parse, findings).map(Percent::ratio);
        given.min_per_second = budget.whole("minPerSecond", 0..=1_000_000, findings);
        given.window = budget.read("window", deadline, findings);
    }

    let retry = Retry { hedge, methods, grpc_statuses, ..Retry::from_given(&given) };
    (given, retry)
}

/// Reads `hostHeader`, `waitForTarget` and `connections`.
pub(super) fn forwarding(data: &mut Section<'_>, findings: &mut Findings) -> Forwarding {
    let mut forwarding = Forwarding {
        sends_target_host: data.read("hostHeader", host_header, findings) == Some("target"),
        wait_for_target: data.read("waitForTarget", deadline, findings).unwrap_or_default(),
        ..Forwarding::default()
    };

    if let Some(section) = data.section("connections", findings) {
        forwarding.reuses_connections = section.flag("reuse", findings) != Some(false);
        forwarding.closes_with_target = section.flag("closeWithTarget", findings) == Some(true);
    }
    forwarding
}

fn host_header(text: &str) -> Result<&'static str, InvalidValue> {
    ["client", "target"].into_iter().find(|word| *word == text).ok_or_else(|| {
        InvalidValue::new(format!("invalid value {}: expected client or target", quoted(text)))
            .hint("to send a fixed name, use the rewrite filter with `host`")
    })
}

pub(super) fn limits(data: &mut Section<'_>, findings: &mut Findings) -> Limits {
    let Some(mut section) = data.section("limits", findings) else { return Limits::default() };
    let max_in_flight = section.whole("maxInFlight", 1..=u32::MAX, findings);
    let max_request_body = section.read("maxRequestBody", Size::parse, findings);
    let queue = section.read("queue", deadline, findings);
    Limits { max_in_flight, max_request_body: max_request_body.map(|size| size.0), queue }
}

/// Refuses a queue in which no request would ever wait. The members of a pool may bring their own
/// capacity.
pub(super) fn check_queue(data: &Section<'_>, rule: &Rule, findings: &mut Findings) {
    if rule.limits.queue.is_none() || rule.pools.is_some() {
        return;
    }

    let lacks_capacity = |target: &Target| target.weight > 0 && target.capacity.is_none();
    let error = if rule.targets().is_empty() {
        InvalidValue::new("has no effect without targets, and is not inherited")
            .hint("move this setting to the rules that define the targets")
    } else if rule.targets().iter().any(lacks_capacity) {
        InvalidValue::new("has no effect unless every target has a capacity")
            .hint("set each target's `capacity` to the requests that one node may have open there")
    } else {
        return;
    };
    findings.add(&(data.pointer_to("limits") + "/queue"), error.code(ProblemCode::Conflict));
}

pub(super) fn buffering(data: &mut Section<'_>, findings: &mut Findings) -> Buffering {
    let Some(mut section) = data.section("buffering", findings) else {
        return Buffering::default();
    };
    let [request, response] = ["request", "response"]
        .map(|key| section.read(key, buffer_size, findings).map(|size| size.0));
    Buffering { request, response }
}

fn buffer_size(text: &str) -> Result<Size, InvalidValue> {
    let size = Size::parse(text)?;
    if size.0 <= BUFFER_BYTES {
        return Ok(size);
    }
    let error = InvalidValue::new(format!("{} exceeds the maximum of 1GiB", quoted(text)));
    Err(error.code(ProblemCode::TooLarge))
}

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

/// Reads a duration that is longer than zero and at most a day.
pub(super) fn deadline(text: &str) -> Result<Duration, InvalidValue> {
    let deadline = limit(text)?;
    if deadline.is_zero() {
        Err(InvalidValue::new("must be greater than 0s"))
    } else {
        Ok(deadline)
    }
}

/// Reads a duration of at most a day. Zero means no limit.
fn limit(text: &str) -> Result<Duration, InvalidValue> {
    let longest = Duration::from_secs(TIMEOUT_SECONDS);
    let limit = parse_duration_for(text, |limit| limit <= longest)?;
    if limit > longest {
        Err(InvalidValue::new(format!("{} exceeds the maximum of one day", quoted(text))))
    } else {
        Ok(limit)
    }
}

fn retry_on(text: &str) -> Result<RetryOn, InvalidValue> {
    let status = || text.parse().ok().filter(|code| text.len() == 3 && (400..600).contains(code));
    match text {
        "connect_failure" => Ok(RetryOn::ConnectFailure),
        "refused_stream" => Ok(RetryOn::RefusedStream),
        _ => status().map(RetryOn::Status).ok_or_else(|| {
            let kinds = "connect_failure, refused_stream or a status from 400 to 599";
            let error = InvalidValue::new(format!(
                "invalid retry condition {}: expected {kinds}",
                quoted(text)
            ));
            if grpc_status(text).is_ok() {
                return error.hint("list gRPC statuses in retry.grpcStatuses");
            }
            error.suggest(text, &RETRY_WORDS, &[("error", "connect_failure"), ("timeout", "504")])
        }),
    }
}

/// Reads the name of a gRPC status, also as Envoy and Linkerd spell it (`resource-exhausted`).
fn grpc_status(text: &str) -> Result<&'static str, InvalidValue> {
    let name = text.to_ascii_uppercase().replace('-', "_");
    GRPC_STATUSES.into_iter().find(|known| *known == name).ok_or_else(|| {
        let error = InvalidValue::new(format!("{} is not a gRPC error status", quoted(text)));
        let error = error.hint("use a status name such as UNAVAILABLE or RESOURCE_EXHAUSTED");
        error.suggest(&name, &GRPC_STATUSES, &[("14", "UNAVAILABLE")])
    })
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

/// Reads a label that may be empty.
pub(super) fn label_value(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() { Ok(String::new()) } else { text::label(text) }
}

/// The values of `retry.on` other than status codes.
pub(crate) const RETRY_WORDS: [&str; 2] = ["connect_failure", "refused_stream"];

/// The gRPC error statuses in the order of their codes, starting at 1.
pub(crate) const GRPC_STATUSES: [&str; 16] = [
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
