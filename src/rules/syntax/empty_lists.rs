//! Decides for each list and map of a rule whether it may be written without entries.
//!
//! Protobuf cannot distinguish an empty list from an omitted one. Where omitting a list widens a
//! rule, `[]` would therefore mean "everything", although a template that has run out of entries
//! means "nothing". Such a list is refused in every text, whether or not its rule is new. Stored
//! rules cannot contain one.
//!
//! Invariant: every list and map in `rule.proto` has a row in `decision`. A test checks this.

use crate::syntax::descriptor::MessageType;
use crate::syntax::problems::InvalidValue;

/// Whether a list or a map may be empty.
#[derive(Clone, Copy)]
enum Decision {
    /// An empty list means "none", like an omitted one. The field's reader may still require entries.
    Allowed,
    /// An empty list is an error, with this message and this hint.
    Refused(&'static str, &'static str),
    /// Like `Refused`, unless the mapping has this other key, which then restricts the rule.
    RefusedWithout(&'static str, &'static str, &'static str),
}

/// Returns the error for an empty list or map under `key`, or `None` if it may be empty. `has`
/// says whether the same mapping has another key.
pub(crate) fn refusal(
    message: &MessageType,
    key: &str,
    has: impl Fn(&str) -> bool,
) -> Option<InvalidValue> {
    match decision(&message.name, key)? {
        Decision::Allowed => None,
        Decision::RefusedWithout(other, ..) if has(other) => None,
        Decision::Refused(detail, hint) | Decision::RefusedWithout(_, detail, hint) => {
            Some(InvalidValue::new(detail).hint(hint))
        }
    }
}

fn decision(message: &str, key: &str) -> Option<Decision> {
    of_conditions(message, key)
        .or_else(|| of_protection(message, key))
        .or_else(|| of_other_filters(message, key))
        .or_else(|| of_forwarding(message, key))
}

/// The lists that select requests and nodes.
fn of_conditions(message: &str, key: &str) -> Option<Decision> {
    Some(match (message, key) {
        ("Match", "hosts") => Decision::Refused(
            "is empty, so the rule would apply to every host",
            "list the hosts, or omit the key to match all hosts",
        ),
        ("Match", "any") => Decision::Refused(
            "is empty, so the rule would match every request",
            "list the conditions, or omit the key to match all requests",
        ),
        ("Match", "ports") => Decision::Refused(
            "is empty, so the rule would apply to the default ports",
            "list the rule's ports, or omit the key",
        ),
        ("Filter", "when") => Decision::Refused(
            "is empty, so the filter would never apply",
            "omit `when` to apply the filter to all requests",
        ),
        ("Alternative" | "Condition", "methods") => Decision::Refused(
            "is empty, so it would match every method",
            "list the methods, or omit the key to match all methods",
        ),
        ("Alternative" | "Condition", "clientAddress" | "peerAddress") => Decision::Refused(
            "is empty, so it would match every client",
            "list the addresses, or omit the key to match all clients",
        ),
        ("Alternative" | "Condition", "headers" | "headerText" | "query" | "queryText") => {
            Decision::Refused(
                "is empty, so it would match every request",
                "list the required values, or omit the key to require none",
            )
        }
        ("NodeSelector", "regions" | "labels") => Decision::Refused(
            "is empty, so it would select every node",
            "add an entry, or omit the key to select all nodes",
        ),
        ("Alternative", "not") | ("Ready", "rules") => Decision::Allowed,
        _ => return None,
    })
}

/// The lists of the filters that refuse requests.
fn of_protection(message: &str, key: &str) -> Option<Decision> {
    Some(match (message, key) {
        ("Access", "allow") => Decision::Refused(
            "is empty, so every request that is not denied would be allowed",
            "list the conditions, or use `deny: [{}]` to refuse all requests",
        ),
        ("Jwt", "issuers") => Decision::RefusedWithout(
            "issuer",
            "is empty, so the token's issuer would not be checked",
            "list the accepted issuers",
        ),
        ("Jwt", "audience") => Decision::Refused(
            "is empty, so tokens would not need an audience",
            "list the accepted audiences, or omit the key if the tokens have none",
        ),
        ("Jwt", "claims") => Decision::RefusedWithout(
            "audience",
            "is empty, so every valid token would be accepted",
            "list the required claims, or omit the key to require none",
        ),
        ("ClientCertificate", "names" | "commonNames") => Decision::Refused(
            "is empty, so any certificate issued by the listed CAs would be accepted",
            "list the allowed names, or omit the key to allow any name",
        ),
        ("ForwardAuth", "copyCookies") => Decision::Refused(
            "must list at least one cookie",
            "omit this key to forward all cookies",
        ),
        ("RateLimit", "onlyFor") => Decision::Refused(
            "is empty, so the limit would apply to every user",
            "list the headers and their values, or omit the key to limit all users",
        ),
        ("Access", "deny")
        | ("BasicAuth", "users")
        | ("ClientCertificate", "copyFields" | "revokedSerials" | "revokedFingerprints")
        | ("ForwardAuth", "copyHeaders")
        | ("Jwt", "copyClaims")
        | ("RememberBy", "cookies" | "headers") => Decision::Allowed,
        _ => return None,
    })
}

fn of_other_filters(message: &str, key: &str) -> Option<Decision> {
    Some(match (message, key) {
        ("Cache", "sessionCookies") => Decision::Refused(
            "must list at least one cookie",
            "list the cookies that the application reads, or use [none] if it does not depend on \
             cookies",
        ),
        ("Cache", "purgeFrom") => Decision::Refused(
            "is empty, so every client's PURGE would be forwarded to the target",
            "list the networks, or omit the key to forward PURGE",
        ),
        ("Compression", "types" | "codings") => Decision::Refused(
            "is empty, so the whole default list would apply",
            "add an entry, or remove the filter to turn compression off",
        ),
        ("Cors", "origins") => {
            Decision::Refused("must list at least one origin", "use \"*\" to allow any origin")
        }
        ("Cors", "methods" | "headers") => Decision::Refused(
            "is empty, so a preflight response would allow whatever the page asks for",
            "add an entry, or omit the key to allow all",
        ),
        ("Cors", "exposedHeaders") => Decision::Refused(
            "is empty, so pages could read all headers that the target exposes",
            "list the headers, or omit the key to let the target decide",
        ),
        ("Errors", "pages") => {
            Decision::Refused("must list at least one page", "add a page, or remove the filter")
        }
        ("ErrorPage", "statuses") => Decision::Refused(
            "must list at least one status",
            "use a status from 400 to 599, 4xx or 5xx",
        ),
        ("Tcp", "alpn") => Decision::Refused(
            "is empty, so clients of every protocol would be accepted",
            "list the protocols, or omit the key to accept all",
        ),
        ("RuleData", "filters")
        | ("Cache", "ignoreQuery")
        | ("Dispatch" | "Replay", "rules")
        | ("HeaderEdits" | "GroupHeaders", "set" | "add" | "remove") => Decision::Allowed,
        _ => return None,
    })
}

/// The lists of a rule's action and of its policies.
fn of_forwarding(message: &str, key: &str) -> Option<Decision> {
    Some(match (message, key) {
        ("Balance", "regions") => Decision::Refused(
            "is empty, so nodes would use the targets of every region",
            "add an entry, or omit the key to use all regions",
        ),
        ("RegionPreference", "from") => Decision::Refused(
            "is empty, so the entry would apply to every node",
            "list the regions, or omit `from` to match all nodes",
        ),
        ("RegionPreference", "use") => Decision::Refused(
            "must list at least one group of regions",
            "use a list such as [[own], [any]]",
        ),
        ("RegionStep", "regions") => Decision::Refused("the list must not be empty", "remove it"),
        ("Retry", "on") => Decision::Refused(
            "must list at least one failure type",
            "use attempts: 1 to disable retries",
        ),
        ("Retry", "methods") => Decision::Refused(
            "is empty, so the rule would inherit the methods of its sites",
            "use `methods: [GET]` to retry only the default methods",
        ),
        ("Retry", "grpcStatuses") => Decision::Refused(
            "is empty, so the rule would inherit the statuses of its sites",
            "omit the key, or use `attempts: 1` to disable retries",
        ),
        ("ActiveHealth", "statuses") => Decision::Refused(
            "must list at least one status",
            "omit this key to accept 2xx and 3xx",
        ),
        ("RuleData", "targets")
        | ("Internal", "from")
        | ("ActiveHealth" | "Respond", "headers") => Decision::Allowed,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::descriptor::rule_data;

    /// The lists and maps of this message and of the messages within it that have no decision.
    fn undecided(message: &MessageType) -> Vec<String> {
        let mut names = Vec::new();
        for field in message.declared() {
            if field.repeated && decision(&message.name, &field.name).is_none() {
                names.push(format!("{}.{}", message.name, field.name));
            }
            names.extend(field.message().into_iter().flat_map(undecided));
        }
        names
    }

    #[test]
    fn every_list_and_map_has_a_decision() {
        let undecided = undecided(rule_data());

        assert!(undecided.is_empty(), "decide here whether these may be empty: {undecided:?}");
    }
}
