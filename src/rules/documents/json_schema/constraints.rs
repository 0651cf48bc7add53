//! The JSON Schema constraints that the descriptors lack: required keys, patterns, enums and
//! ranges.
//!
//! The validation in `documents::sections` and `filters` is authoritative. This module repeats the part
//! that a schema can express, and tests compare the two. A field that is not listed here may have
//! any value of its type.

use serde_json::{Map, Value, json};
use tradewind_model::limits::{
    CHECK_THRESHOLD, MAX_PRIORITY, RETRY_ATTEMPTS, TARGET_CAPACITY, TARGET_WEIGHT,
};
use tradewind_model::rule::balance::SameSite;

use crate::documents::sections::{ACTIONS, GRPC_STATUSES, Policy, RETRY_WORDS};
use crate::filters;
use crate::syntax::descriptor::{FieldDescriptor, MessageType};
use crate::syntax::empty_lists;

const DURATION: &str = "^([0-9]{1,5}(ms|s|m|h|d)){1,4}$";
const SIZE: &str = "^[0-9]+(B|KiB|MiB|GiB|TiB)$";
const PERCENTAGE: &str = r"^[0-9]{1,3}(\.[0-9]{1,2})?%$";
const RATE: &str = r"^\s*\+?[0-9]+\s*/\s*(s|min|h|day)\s*$";
const RULE_ID: &str = "^[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?$";
const POOL_NAME: &str = "^[a-z0-9]([-a-z0-9._/]{0,251}[a-z0-9])?$";
const TARGET_URL: &str = "^([Hh][Tt][Tt][Pp][Ss]?|[Hh]2[Cc]|[Tt][Cc][Pp])://[^/]+/?$";
const ERROR_STATUS: &str = "^[45][0-9][0-9]$";

/// The JSON Schema keywords that state which keys a message requires.
pub(super) fn of_message(message: &MessageType) -> Option<Value> {
    Some(match message.name.as_str() {
        "RuleData" => json!({
            "if": { "required": ["pool"] },
            "then": { "propertyNames": { "enum": ["pool", "targets"] } },
            "else": {
                "if": { "not": { "anyOf": each_required(&ACTIONS) }, "required": ["filters"] },
                "then": { "properties": { "filters": { "contains": { "required": ["dispatch"] } } } },
                "else": { "oneOf": each_required(&ACTIONS) },
                "properties": { "targets": { "minItems": 1 } },
            },
        }),
        "Pool" => json!({ "required": ["name"] }),
        "Filter" => one_of(&filters::names().collect::<Vec<&str>>()),
        "PathMatch" | "RateLimitKey" | "HashKey" | "TargetTls" | "DispatchKey" | "Tenant" => {
            one_of(&message.keys())
        }
        "Health" => {
            json!({ "if": { "required": ["standby"] }, "then": { "required": ["active"] } })
        }
        "ActiveHealth" => one_of(&["path", "grpc", "tcp"]),
        "Jwt" => one_of(&["keysUrl", "keysFile"]),
        "TextMatch" => with_one_of("name", &["exact", "contains", "regex", "present"]),
        "Header" => with_one_of("name", &["value", "template"]),
        "ErrorPage" => with_one_of("statuses", &["html", "file"]),
        "Access" => json!({ "anyOf": each_required(&["allow", "deny"]) }),
        "BasicAuth" => json!({ "anyOf": each_required(&["users", "usersFile"]) }),
        "Redirect" | "Rewrite" => json!({ "minProperties": 1 }),
        "ForwardAuth" => json!({ "required": ["rule", "path"] }),
        "Dispatch" => json!({ "required": ["by", "rules"] }),
        "Internal" => json!({ "required": ["from"] }),
        "Mirror" => json!({ "required": ["rule"] }),
        "GroupHeaders" => one_of(&["group", "pool"]),
        "Abort" => json!({ "required": ["percent"] }),
        "RememberBy" => json!({
            "required": ["identityHeader"],
            "anyOf": each_required(&["cookies", "headers"]),
        }),
        "ClientCertificate" => json!({ "required": ["ca"] }),
        "RateLimit" => one_of(&["rate", "inFlight"]),
        "Cors" => json!({ "required": ["origins"] }),
        "Errors" => json!({ "required": ["pages"] }),
        "RegionPreference" => json!({ "required": ["use"] }),
        "Sticky" => json!({ "required": ["cookie"] }),
        "Drain" => json!({ "required": ["region"] }),
        "Target" => json!({
            "type": ["object", "string"],
            "pattern": TARGET_URL,
            "if": { "type": "object" },
            "then": one_of(&["url", "pool"]),
        }),
        _ => return None,
    })
}

/// The JSON Schema keywords for a field's value, or for each item if the field is a list.
pub(super) fn of_value(message: &MessageType, field: &FieldDescriptor) -> Option<Value> {
    Some(match (message.name.as_str(), field.name.as_str()) {
        ("Rule", "id") | ("ForwardAuth" | "Mirror", "rule") => pattern(RULE_ID),
        ("Ready", "rules") | ("Internal", "from") => pattern(RULE_ID),
        ("Timeouts", _)
        | ("Target", "latencyHint" | "idleTimeout")
        | ("ActiveHealth", "interval" | "timeout")
        | ("RuleData", "waitForTarget")
        | ("Limits", "queue")
        | ("Outlier", "ejectFor")
        | ("RetryBudget", "window")
        | ("Cache", "ttl" | "staleIfError" | "staleWhileRevalidate" | "errorTtl")
        | ("Cors" | "Sticky", "maxAge")
        | ("ForwardAuth", "remember") => pattern(DURATION),
        ("Buffering", _)
        | ("Limits", "maxRequestBody")
        | ("Compression", "minSize")
        | ("Mirror", "maxBody") => pattern(SIZE),
        (_, "percent") | ("Outlier", "maxEjected") | ("Balance", "spillBelow") => {
            pattern(PERCENTAGE)
        }
        ("PathMatch", "prefix" | "exact")
        | ("Rewrite" | "Redirect", "path" | "prefix")
        | ("ForwardAuth" | "ActiveHealth" | "Sticky", "path") => pattern("^/"),
        ("ClientCertificate", "revokedSerials") => pattern("^[0-9A-Fa-f:]+$"),
        ("ClientCertificate", "revokedFingerprints") => pattern("^:*([0-9A-Fa-f]:*){64}$"),
        ("ForwardAuth", "signInUrl") => pattern(r"^(/|(https?|\{scheme\})://)"),
        ("Match", "ports") => pattern("^[a-z][-a-z0-9]{0,62}$"),
        ("RateLimit", "rate") => pattern(RATE),
        ("Pool", "name") | ("Target" | "GroupHeaders", "pool") => pattern(POOL_NAME),
        ("Target", "url") => pattern(TARGET_URL),
        (_, "scheme") => words_in_any_case(&["http", "https"]),
        ("Target", "protocol") => words_in_any_case(&["http/1.1"]),
        ("Target", "via") => json!({ "enum": ["region", "fallback"] }),
        ("RuleData", "hostHeader") => json!({ "enum": ["client", "target"] }),
        (_, "exclusiveBy") => json!({ "enum": ["region"] }),
        (_, "startTls") => json!({ "enum": ["postgres"] }),
        ("RateLimit", "scope") => json!({ "enum": ["node", "fleet"] }),
        ("Compression", "codings") => json!({ "enum": ["zstd", "br", "gzip"] }),
        ("Balance", "policy") => json!({ "enum": Policy::ALL.map(Policy::as_str) }),
        ("Sticky", "sameSite") => words_in_any_case(&SameSite::ALL.map(SameSite::as_str)),
        ("Target", "priority") => range(0, u32::from(MAX_PRIORITY)),
        ("Retry", "on") => error_status_or(&RETRY_WORDS),
        ("Retry", "grpcStatuses") => words_in_any_case(&GRPC_STATUSES),
        ("ActiveHealth", "statuses") => json!({
            "type": ["string", "integer"],
            "pattern": "^[2-5]([0-9][0-9]|xx)$",
            "minimum": 200,
            "maximum": 599,
        }),
        ("ErrorPage", "statuses") => error_status_or(&["4xx", "5xx"]),
        ("HashKey", "clientIp")
        | ("Tenant", "host")
        | ("ActiveHealth", "tcp")
        | ("Redirect", "keepPort")
        | ("TargetTls", "insecureSkipVerify") => json!({ "const": true }),
        ("Redirect", "status") => json!({ "enum": [301, 302, 303, 307, 308] }),
        ("Redirect" | "ActiveHealth", "port") => range(1, u32::from(u16::MAX)),
        ("Respond", "status") => range(200, 599),
        ("Access", "status") => range(400, 599),
        ("RateLimit", "burst" | "inFlight") => range(1, 1_000_000),
        ("Target", "capacity") => range(1, TARGET_CAPACITY),
        ("ActiveHealth", "fall" | "rise") => range(1, CHECK_THRESHOLD),
        ("Target", "weight") => range(0, TARGET_WEIGHT),
        ("Retry", "attempts") => range(1, RETRY_ATTEMPTS),
        ("RetryBudget", "minPerSecond") => range(0, 1_000_000),
        ("Outlier", "consecutive") => range(1, 1_000),
        ("Limits", "maxInFlight") => range(1, u32::MAX),
        ("Respond", "headers") => json!({ "allOf": [{ "$ref": "#/definitions/FixedHeader" }] }),
        _ => return None,
    })
}

/// Whether this field's list must have at least one item.
pub(super) fn needs_items(message: &MessageType, field: &FieldDescriptor) -> bool {
    let is_always_refused = empty_lists::refusal(message, &field.name, |_| true).is_some();
    field.is_list() && is_always_refused || message.name == "Internal" && field.name == "from"
}

/// Adds the two cases in which rule files differ from the protobuf messages: an error page may have
/// `file`, and the headers of a fixed response have no `template`.
pub(super) fn define_variants(definitions: &mut Map<String, Value>) {
    if let Some(page) = definitions.get_mut("ErrorPage") {
        page["properties"]["file"] = json!({
            "type": "string",
            "description": "A file that contains the page, used instead of `html`. Only for \
                            rule files; the path is relative to the rule file's directory.",
            "examples": ["errors/50x.html"],
        });
    }

    if let Some(header) = definitions.get("Header") {
        let properties = &header["properties"];
        let fixed = json!({
            "type": "object",
            "description": header["description"],
            "properties": { "name": properties["name"], "value": properties["value"] },
            "required": ["name", "value"],
            "additionalProperties": false,
        });
        definitions.insert("FixedHeader".to_owned(), fixed);
    }
}

fn one_of(keys: &[&str]) -> Value {
    json!({ "oneOf": each_required(keys) })
}

fn with_one_of(required: &str, keys: &[&str]) -> Value {
    json!({ "required": [required], "oneOf": each_required(keys) })
}

fn each_required(keys: &[&str]) -> Vec<Value> {
    keys.iter().map(|key| json!({ "required": [key] })).collect()
}

fn pattern(pattern: &str) -> Value {
    json!({ "pattern": pattern })
}

fn range(least: u32, most: u32) -> Value {
    json!({ "minimum": least, "maximum": most })
}

/// A case-insensitive choice of words: an `enum` for completion in editors, and a pattern for the
/// other spellings.
fn words_in_any_case(words: &[&str]) -> Value {
    let either_case = |letter: char| match letter.to_ascii_uppercase() {
        '_' => "[-_]".to_owned(),
        upper if upper.is_alphabetic() => format!("[{upper}{}]", upper.to_ascii_lowercase()),
        _ => format!("[{letter}]"),
    };
    let spellings: Vec<String> =
        words.iter().map(|word| word.chars().map(either_case).collect()).collect();
    json!({ "anyOf": [{ "enum": words }, pattern(&format!("^({})$", spellings.join("|")))] })
}

/// One of the words, or a status from 400 to 599 with or without quotes.
fn error_status_or(words: &[&str]) -> Value {
    json!({
        "type": ["string", "integer"],
        "anyOf": [
            { "enum": words },
            { "type": "string", "pattern": ERROR_STATUS },
            { "type": "integer", "minimum": 400, "maximum": 599 },
        ],
    })
}
