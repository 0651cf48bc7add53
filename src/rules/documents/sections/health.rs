//! `health`: active checks, and the ejection of targets whose requests fail.

use std::borrow::Cow;
use std::time::Duration;

use tradewind_model::limits::{CHECK_THRESHOLD, CONDITIONS, LABEL_BYTES};
use tradewind_model::rule::{
    ActiveHealth, CheckOptions, Exclusivity, Health, Outlier, Probe, Target, Thresholds,
};

use super::policies::deadline;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::{Percent, show_duration};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::{Normal, Section};
use crate::syntax::tree::Tree;
use crate::syntax::{hidden, text};

pub(super) fn read(data: &mut Section<'_>, state: &ReadState, findings: &mut Findings) -> Health {
    let Some(mut section) = data.section("health", findings) else { return Health::default() };
    let active = check(&mut section, "active", state, findings);

    if section.has("standby") {
        section.require("active", findings);
    }
    let standby = check(&mut section, "standby", state, findings);

    Health { active, standby, outlier: outlier(&mut section, findings) }
}

fn check(
    health: &mut Section<'_>,
    key: &str,
    state: &ReadState,
    findings: &mut Findings,
) -> Option<Box<ActiveHealth>> {
    let mut section = health.section(key, findings)?;
    let probe = section.choice(&["path", "grpc", "tcp"], findings).and_then(|key| match key {
        "path" => section.read(key, text::target_path, findings).map(Probe::Http),
        "grpc" => grpc_service(&mut section, findings).map(Probe::Grpc),
        _ => section.only_true(key, findings).map(|()| Probe::Tcp),
    });

    let interval = section.read("interval", deadline, findings);
    let timeout = section.read("timeout", deadline, findings);
    let host = section.read("host", text::authority, findings);
    let options = check_options(&mut section, state, findings);
    let thresholds = thresholds(&mut section, findings);

    if let Some(probe) = &probe {
        refuse_useless_fields(&section, probe, findings);
    }
    check_role(&section, &options, state, findings);

    // Apply the defaults, and refuse a written timeout that exceeds the interval.
    let are_comparable = timeout.is_some() && interval.is_some() == section.has("interval");
    let interval = interval.unwrap_or(PROBE_INTERVAL);
    let timeout = timeout.unwrap_or(PROBE_TIMEOUT.min(interval));
    if are_comparable && timeout > interval {
        let detail = format!("must not be longer than `interval` ({})", show_duration(interval));
        findings.note(&section.pointer_to("timeout"), ProblemCode::Conflict, detail);
    }

    Some(Box::new(ActiveHealth { probe: probe?, interval, timeout, host, options, thresholds }))
}

fn thresholds(check: &mut Section<'_>, findings: &mut Findings) -> Thresholds {
    let defaults = Thresholds::default();
    Thresholds {
        fall: check.whole("fall", 1..=CHECK_THRESHOLD, findings).unwrap_or(defaults.fall),
        rise: check.whole("rise", 1..=CHECK_THRESHOLD, findings).unwrap_or(defaults.rise),
    }
}

fn refuse_useless_fields(check: &Section<'_>, probe: &Probe, findings: &mut Findings) {
    let mut refuse = |keys: &[&str], detail: &str| {
        for key in keys.iter().filter(|key| check.has(key)) {
            findings.note(&check.pointer_to(key), ProblemCode::Conflict, detail);
        }
    };

    if let Probe::Grpc(_) = probe {
        let detail = "has no effect in a gRPC health check, which only passes on SERVING";
        refuse(&["statuses", "expectBody"], detail);
    }
    if *probe != Probe::Tcp {
        refuse(&["expect"], "requires a TCP health check; a path check uses `expectBody`");
        return refuse(&["send"], "requires a TCP health check");
    }

    refuse(&["expectBody"], "requires a path check; a TCP health check uses `expect`");
    refuse(
        &["host", "statuses", "headers"],
        "has no effect in a TCP health check, which sends no request",
    );
    if !check.has("send") && !check.has("expect") {
        refuse(&["scheme"], "has no effect in a TCP health check, which sends no request");
    }
    if !check.has("expect") {
        refuse(&["selectsRole"], "a TCP health check requires `expect` to distinguish roles");
    }
}

fn check_options(
    active: &mut Section<'_>,
    state: &ReadState,
    findings: &mut Findings,
) -> CheckOptions {
    let port = active.whole("port", 1..=u16::MAX.into(), findings);
    let scheme = active.read("scheme", text::client_scheme, findings);
    let statuses = active.read_words("statuses", CONDITIONS, statuses, findings);
    let sent_header = |text: &str| hidden::read(text, state, header_value);
    let sent_text = |text: &str| hidden::read(text, state, dialogue_text);

    CheckOptions {
        port: port.and_then(|port| port.try_into().ok()),
        scheme,
        statuses: statuses.into_iter().map(|StatusRange(first, last)| (first, last)).collect(),
        headers: active.read_pairs(
            "headers",
            CONDITIONS,
            "header",
            (header_name, sent_header),
            findings,
        ),
        send: active.read("send", sent_text, findings).unwrap_or_default(),
        expect: active.read("expect", dialogue_text, findings).unwrap_or_default(),
        expect_body: active.read("expectBody", dialogue_text, findings).unwrap_or_default(),
        selects_role: active.flag("selectsRole", findings).unwrap_or_default(),
        exclusivity: exclusivity(active, findings),
    }
}

fn exclusivity(check: &mut Section<'_>, findings: &mut Findings) -> Exclusivity {
    let only_region = |text: &str| match text {
        "region" => Ok("region"),
        _ => Err(InvalidValue::new(format!("invalid value {}: expected region", quoted(text)))),
    };
    let by_region = check.read("exclusiveBy", only_region, findings);

    match check.flag("exclusive", findings) {
        Some(true) if by_region.is_some() => Exclusivity::Region,
        Some(true) => Exclusivity::Target,
        Some(false) => Exclusivity::Shared,
        None => Exclusivity::Unstated,
    }
}

/// Refuses role settings that lack their counterparts. An invalid value has its own error.
fn check_role(
    check: &Section<'_>,
    options: &CheckOptions,
    state: &ReadState,
    findings: &mut Findings,
) {
    let is_off = |key| matches!(check.tree(key), None | Some(Tree::Flag(false)));
    let mut refuse = |key, code, detail: &str, hint: &str| {
        findings.add(&check.pointer_to(key), InvalidValue::new(detail).code(code).hint(hint));
    };

    if options.is_exclusive() && is_off("selectsRole") {
        let detail = "only a role can be exclusive";
        refuse("exclusive", ProblemCode::Conflict, detail, "add selectsRole: true");
    }
    if check.has("exclusiveBy") && is_off("exclusive") {
        let detail = "applies only to an exclusive role";
        refuse("exclusiveBy", ProblemCode::Conflict, detail, "set exclusive: true");
    }
    if options.selects_role && !check.has("exclusive") && state.is_new() {
        let detail = "does not say whether several targets may have the role";
        let hint = "add `exclusive: true` for a primary, or `exclusive: false` for replicas";
        refuse("selectsRole", ProblemCode::Unsafe, detail, hint);
    }
}

/// Refuses listed targets without a region, if their role is exclusive by region.
pub(super) fn require_regions(
    data: &Section<'_>,
    health: &Health,
    targets: &[Target],
    findings: &mut Findings,
) {
    let is_by_region = |target: &&Target| {
        let check = health.check_of(target.priority);
        check.is_some_and(|check| check.options.exclusivity == Exclusivity::Region)
    };

    if let Some(target) = targets.iter().filter(is_by_region).find(|it| it.region.is_empty()) {
        let detail = format!("{} has no region, which `exclusiveBy` requires", target.address);
        let error = InvalidValue::new(detail).code(ProblemCode::Conflict);
        findings.add(&data.pointer_to("targets"), error.hint("set `region` in every target"));
    }
}

fn header_name(text: &str) -> Result<String, InvalidValue> {
    let name = text::header_name(text)?;
    match name.as_str() {
        "host" => Err(InvalidValue::new("the Host header cannot be set here")
            .hint("use the health check's `host` field instead")),
        "content-length" | "transfer-encoding" | "upgrade" => {
            Err(InvalidValue::new(format!("a health check cannot send the {name} header"))
                .hint("remove it"))
        }
        _ => Ok(name),
    }
}

/// Reads the value of a check's header. Errors do not quote it, because it may be a secret.
fn header_value(text: &str) -> Result<String, InvalidValue> {
    text::bounded_value(text)?;
    text::header_value(text).map_err(|_| {
        InvalidValue::new(
            "a header value may only contain visible ASCII characters and spaces, and must not \
             begin or end with a space",
        )
    })
}

fn dialogue_text(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() {
        return Err(InvalidValue::new("must not be empty").hint("remove it"));
    }
    if text.ends_with("\\n") && !text.contains('\n') {
        return Err(InvalidValue::new("ends with a literal \\n instead of a line break")
            .hint("in YAML, put the string in double quotes"));
    }
    text::bounded_value(text)
}

/// The first and the last status of a range.
#[derive(PartialEq)]
struct StatusRange(u16, u16);

fn statuses(text: &str) -> Result<StatusRange, InvalidValue> {
    let code = |digits: &str| {
        let digits =
            text.strip_suffix("xx").map_or(text.to_owned(), |class| class.to_owned() + digits);
        digits.parse().ok().filter(|code| digits.len() == 3 && (200..600).contains(code))
    };

    code("00").zip(code("99")).map(|(first, last)| StatusRange(first, last)).ok_or_else(|| {
        let error = InvalidValue::new(format!("{} is not a status from 200 to 599", quoted(text)));
        error.hint("list status codes or classes, such as [2xx, 401]")
    })
}

impl Normal for StatusRange {
    fn normal(&self) -> Cow<'_, str> {
        let StatusRange(first, last) = *self;
        Cow::Owned(if first == last { first.to_string() } else { format!("{}xx", first / 100) })
    }
}

fn grpc_service(active: &mut Section<'_>, findings: &mut Findings) -> Option<String> {
    let mut section = active.section("grpc", findings)?;
    if section.has("service") {
        section.read("service", service_name, findings)
    } else {
        Some(String::new())
    }
}

/// Reads a fully qualified gRPC service name: identifiers separated by dots.
fn service_name(text: &str) -> Result<String, InvalidValue> {
    let is_identifier = |part: &str| {
        let mut bytes = part.bytes();
        bytes.next().is_some_and(|first| first.is_ascii_alphabetic() || first == b'_')
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };

    if text.len() <= LABEL_BYTES && text.split('.').all(is_identifier) {
        Ok(text.to_owned())
    } else {
        let error = InvalidValue::new(format!("{} is not a valid service name", quoted(text)));
        Err(error.hint(
            "use the full name, such as shop.v1.Cart, or omit this key to check the whole server",
        ))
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

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn warns_if_health_check_has_no_server_name() {
        for (host, count) in [("'*.example'", 1), ("shop.example", 0)] {
            let target = "{ url: 'https://10.0.0.1', serverName: '{host}' }";
            let rule = format!(
                "{{ id: a, data: {{ match: {{ hosts: [{host}] }}, targets: [{target}], \
                 health: {{ active: {{ path: / }} }} }} }}"
            );
            let data = rules_from_yaml_or_json(&rule).unwrap().remove(0).data;
            assert_eq!(crate::documents::warnings::warnings(&data).len(), count, "{host}");
        }
    }

    #[test]
    fn invalid_health_check_and_retry_options_are_rejected() {
        for (fields, message) in [
            ("health: { active: { path: /, statuses: [200-299] } }", "such as [2xx, 401]"),
            ("health: { active: { path: /, statuses: [1xx] } }", "from 200 to 599"),
            ("health: { active: { path: /, statuses: [] } }", "omit this key"),
            ("health: { active: { path: /, port: 0 } }", "65535"),
            ("health: { active: { tcp: true, statuses: [200] } }", "sends no request"),
            ("health: { active: { grpc: {}, statuses: [200] } }", "only passes on SERVING"),
            ("health: { active: { path: /, exclusive: true } }", "add selectsRole"),
            ("health: { active: { path: /, selectsRole: true } }", "`exclusive: false` for"),
            ("health: { active: { path: /, exclusiveBy: region } }", "set exclusive: true"),
            ("health: { active: { path: /, exclusiveBy: zone } }", "expected region"),
            (
                "health: { active: { path: /, selectsRole: true, exclusive: true, exclusiveBy: region } }",
                "has no region",
            ),
            ("health: { active: { path: /, expect: ok } }", "uses `expectBody`"),
            ("health: { active: { tcp: true, expectBody: ok } }", "uses `expect`"),
            ("health: { active: { grpc: {}, expectBody: ok } }", "only passes on SERVING"),
            ("health: { active: { path: /, fall: 0 } }", "100"),
            ("health: { active: { path: /, rise: 101 } }", "100"),
            ("retry: { grpcStatuses: [OK] }", "such as UNAVAILABLE"),
            ("retry: { on: [unavailable] }", "retry.grpcStatuses"),
            ("retry: { methods: [post] }", "upper case"),
        ] {
            let rule = format!("id: a\ndata: {{ targets: [{{ url: 'h2c://a' }}], {fields} }}");
            let problems = rules_from_yaml_or_json(&rule).unwrap_err().to_string();
            assert!(problems.contains(message), "{fields}: {problems}");
        }
    }
}
