//! The notes about settings of other proxies that protect nothing and are not translated.
//!
//! Invariant: a note says that rules lack a setting only if `LACKING` lists it, and a test compares that
//! list with the fields of rules.

use crate::missing::Note;

/// Settings that have no equivalent in rules, grouped by the rule field where they would belong.
const LACKING: [(&str, &str); 7] = [
    ("health.active", "method"),
    ("limits", "maxResponseBodyBytes limit-rate"),
    ("filters.rateLimit.key", "ipv6Subnet"),
    ("filters.forwardAuth", "headerField"),
    ("filters.clientCertificate", "auth-tls-error-page auth-tls-verify-depth"),
    ("filters.targetTls", "cipherSuites minVersion maxVersion"),
    ("filters.targetTls", "peerCertURI peerCertSANs spiffe"),
];

/// Untranslated settings that a user can write by hand, grouped by the rule field to use.
const BY_HAND: [(&str, &str); 10] = [
    ("filters.compression.types", "excludedContentTypes"),
    ("retry.on", "status disableRetryOnNetworkError retryExpression errors"),
    ("retry.methods", "retryNonIdempotentMethod retry-non-idempotent"),
    ("buffering", "disableRequestBuffer disableResponseBuffer"),
    ("filters.compression", "use-gzip enable-brotli"),
    ("filters.redirect", "sslHost http-redirect-code use-port-in-redirects"),
    ("filters.requestHeaders", "proxy-set-headers proxy-add-original-uri-header"),
    ("filters.responseHeaders", "custom-headers add-headers hide-headers publicKey"),
    ("filters.rewrite.mapPaths", "proxy-redirect-from proxy-redirect-to proxy-cookie-path"),
    ("filters.forwardAuth.signInUrl", "authSigninURL"),
];

/// Builds the note for the untranslated setting `key`. `location` names the setting in the message.
pub(crate) fn note(location: &str, key: &str) -> Note {
    let instead = match find(&BY_HAND, key) {
        Some(field) => format!("configure it manually with `{field}`"),
        None => "see docs/guides/migrating.md#terms-of-other-proxies for the closest equivalent"
            .to_owned(),
    };
    Note::new(format!("{location}: {}", reason(key)), instead)
}

/// Why a setting is left out.
pub(crate) fn reason(key: &str) -> &'static str {
    if find(&LACKING, key).is_some() {
        "this setting is not supported"
    } else {
        "this setting is not translated"
    }
}

fn find(table: &[(&'static str, &str)], key: &str) -> Option<&'static str> {
    table.iter().find(|(_, keys)| keys.split(' ').any(|it| it == key)).map(|(field, _)| *field)
}

#[cfg(test)]
mod tests {
    use tradewind_rules::syntax::descriptor::{MessageType, rule_data};

    use super::*;

    fn message(path: &str) -> &'static MessageType {
        let mut keys = path.split_terminator('.');
        keys.try_fold(rule_data(), |message, key| message.field(key)?.message()).expect(path)
    }

    /// Finds the field at `path` whose name starts with the setting's name, or is a suffix of it.
    fn similar_field(path: &str, setting: &str) -> Option<&'static str> {
        let setting = setting.replace('-', "").to_lowercase();
        message(path).keys().into_iter().find(|field| {
            let field = field.to_lowercase();
            field.starts_with(&setting) || setting.ends_with(&field)
        })
    }

    #[test]
    fn settings_reported_as_unsupported_have_no_matching_rule_field() {
        assert_eq!(similar_field("health.active", "port"), Some("port"));
        assert_eq!(similar_field("health.active", "status"), Some("statuses"));
        assert_eq!(similar_field("filters.forwardAuth", "authSigninURL"), Some("signInUrl"));
        for (path, settings) in LACKING {
            for setting in settings.split(' ') {
                assert_eq!(similar_field(path, setting), None, "translate {setting}");
                assert_eq!(find(&BY_HAND, setting), None);
            }
        }
    }

    #[test]
    fn fields_suggested_in_warnings_exist_in_schema() {
        for (path, _) in BY_HAND {
            let (parent, field) = path.rsplit_once('.').unwrap_or(("", path));
            assert!(message(parent).field(field).is_some(), "{path}");
        }
    }
}
