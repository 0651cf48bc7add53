//! Tables for hints: the names that other proxies use for fields, the field that a bare value is
//! short for, and advice for keys that have no field.
//!
//! Keys are compared without regard to case, `_` and `-`.

use crate::syntax::descriptor::{FieldDescriptor, MessageType};
use crate::syntax::problems::plain_key;

/// A rough test of whether a text looks like a value of a field. Validation decides later.
type Shape = fn(&str) -> bool;

/// The field that is meant if a scalar or a list is written in place of a message. Each row has a
/// message, a field and a test of the value. The first row that fits is used.
const SHORTHANDS: &[(&str, &str, Shape)] = &[
    ("Match", "any", is_path),
    ("Match", "hosts", any),
    ("Alternative", "path", is_path),
    ("Alternative", "scheme", is_scheme),
    ("Alternative", "methods", is_method),
    ("Alternative", "clientAddress", any),
    ("PathMatch", "prefix", any),
    ("BasicAuth", "users", |text| text.contains(':')),
    ("BasicAuth", "usersFile", has_dot),
    ("Jwt", "keysUrl", any),
    ("Jwt", "keysFile", |text| text.ends_with(".json")),
    ("Cache", "ttl", |text| text.starts_with(|first: char| first.is_ascii_digit())),
    ("Compression", "codings", any),
    ("Compression", "types", any),
    ("RateLimit", "rate", any),
    ("RateLimitKey", "template", |text| text.starts_with('{')),
    ("RateLimitKey", "header", is_header),
    ("Cors", "origins", |text| text == "*" || has_dot(text) || text.contains("://")),
    ("Errors", "pages", any),
    ("Rewrite", "path", is_path),
    ("Rewrite", "host", has_dot),
    ("Target", "url", any),
    ("Redirect", "scheme", is_scheme),
    ("Redirect", "path", is_path),
    ("Redirect", "host", |text| has_dot(text) && !text.contains('/')),
    ("Redirect", "status", any),
    ("Respond", "status", any),
    ("Respond", "body", any),
    ("Balance", "policy", any),
    ("HashKey", "header", is_header),
    ("Timeouts", "request", any),
    ("Retry", "attempts", any),
    ("Retry", "on", any),
    ("RetryBudget", "percent", any),
    ("Health", "active", is_path),
    ("ActiveHealth", "path", is_path),
    ("GrpcHealth", "service", has_dot),
    ("Outlier", "consecutive", any),
    ("Limits", "maxInFlight", any),
    ("Limits", "maxRequestBody", any),
    ("NodeSelector", "labels", |text| text.contains('=')),
    ("NodeSelector", "regions", any),
];

/// Other proxies' names for fields. Each row has a message, the foreign keys and the equivalent
/// field.
const ALIASES: &[(&str, &str, &str)] = &[
    ("Rule", "name", "id"),
    ("Rule", "spec", "data"),
    ("RuleData", "entrypoint entrypoints listener listeners", "match.ports"),
    ("RuleData", "host domain domains hostnames server_name", "match.hosts"),
    ("RuleData", "path location", "match.any.path"),
    ("RuleData", "middlewares middleware", "filters"),
    ("RuleData", "upstream upstreams backend backends servers", "targets"),
    ("RuleData", "proxy_pass reverse_proxy to", "targets"),
    ("RuleData", "redir", "redirect"),
    ("RuleData", "retries", "retry"),
    ("RuleData", "lb_policy", "balance.policy"),
    ("RuleData", "healthCheck health_uri", "health.active"),
    ("RuleData", "client_max_body_size", "limits.maxRequestBody"),
    ("Match", "domain domains hostnames server_name", "hosts"),
    ("Match", "paths", "any"),
    ("Match", "pathPrefix", "any.path.prefix"),
    ("Match", "method", "any.methods"),
    ("Alternative", "ip ips cidr address source sourceRange", "clientAddress"),
    ("Alternative", "clientIP remote_ip remote_addr", "clientAddress"),
    ("Alternative", "directRemoteIp realip_remote_addr", "peerAddress"),
    ("Alternative", "pathPrefix", "path.prefix"),
    ("Alternative", "pathRegex pathRegexp", "path.regex"),
    ("Alternative", "protocol", "scheme"),
    ("TextMatch", "value equals", "exact"),
    ("Filter", "gzip brotli compress encode", "compression"),
    ("Filter", "proxy_cache", "cache"),
    ("Filter", "limit_req", "rateLimit"),
    ("Filter", "auth_basic", "basicAuth"),
    ("Filter", "auth_request", "forwardAuth"),
    ("Filter", "auth_jwt", "jwt"),
    ("Filter", "mtls mutualTls clientAuth ssl_verify_client", "clientCertificate"),
    ("Filter", "ipAllowList ipWhiteList", "access"),
    ("Filter", "redir redirectScheme", "redirect"),
    ("Filter", "replacePath", "rewrite"),
    ("Filter", "error_page errorPages handle_errors", "errors"),
    ("Filter", "proxy_set_header header_up customRequestHeaders", "requestHeaders.set"),
    ("Filter", "add_header header_down customResponseHeaders", "responseHeaders.set"),
    ("Filter", "if match matcher", "when"),
    ("BasicAuth", "file htpasswd auth_basic_user_file", "usersFile"),
    ("BasicAuth", "headerField", "userHeader"),
    ("ForwardAuth", "authResponseHeaders", "copyHeaders"),
    ("ForwardAuth", "addAuthCookiesToResponse", "copyCookies"),
    ("ForwardAuth", "uri", "path"),
    ("ForwardAuth", "authSigninURL auth-signin", "signInUrl"),
    ("Jwt", "jwks jwks_uri jwksUrl url", "keysUrl"),
    ("Jwt", "jwksFile file", "keysFile"),
    ("Jwt", "iss", "issuer"),
    ("Jwt", "aud", "audience"),
    ("Jwt", "header fromHeaders", "tokenHeader"),
    ("Jwt", "cookie fromCookies", "tokenCookie"),
    ("Cache", "proxy_cache_valid default_ttl", "ttl"),
    ("Compression", "encodings algorithms", "codings"),
    ("Compression", "gzip_types includedContentTypes contentTypes", "types"),
    ("Compression", "minLength minimum_length gzip_min_length minResponseBodyBytes", "minSize"),
    ("RateLimit", "by sourceCriterion", "key"),
    ("Access", "sourceRange allowList whiteList", "allow"),
    ("Access", "block denyList blackList", "deny"),
    ("Access", "code statusCode rejectStatusCode", "status"),
    ("Access", "abort", "close"),
    ("Cors", "allowOrigin allowOrigins allowedOrigins accessControlAllowOriginList", "origins"),
    ("Cors", "allowMethods allowedMethods accessControlAllowMethods", "methods"),
    ("Cors", "allowHeaders allowedHeaders accessControlAllowHeaders", "headers"),
    ("Cors", "accessControlExposeHeaders", "exposedHeaders"),
    ("Cors", "allowCredentials accessControlAllowCredentials", "credentials"),
    ("Cors", "accessControlMaxAge", "maxAge"),
    ("Errors", "status", "pages.statuses"),
    ("ErrorPage", "code codes", "statuses"),
    ("ErrorPage", "body", "html"),
    ("HeaderEdits", "delete hide", "remove"),
    ("Target", "address server", "url"),
    ("Target", "sni tls_server_name proxy_ssl_name", "serverName"),
    ("Redirect", "code statusCode", "status"),
    ("Redirect", "hostname", "host"),
    ("Respond", "code statusCode", "status"),
    ("Respond", "text message", "body"),
    ("Limits", "client_max_body_size maxBodySize maxRequestBodyBytes", "maxRequestBody"),
];

/// Advice for keys that have no field. Each row has a message (`*` for all), keys and the advice.
const ADVICE: &[(&str, &str, &str)] = &[
    (
        "*",
        "enabled enable disabled",
        "settings have no enable flag; remove a setting to disable it",
    ),
    (
        "RuleData",
        "tls ssl certificate ssl_certificate listen entryPoints",
        "ports and certificates are not configured in rules; see --listen-tls and \
         `tradewind certificate`",
    ),
    (
        "RuleData",
        "root try_files file_server",
        "serving files is not supported; use a web server as the target",
    ),
    (
        "Rule",
        "rules",
        "put multiple rules in a list at the top level of the file, and remove this line",
    ),
    (
        "RuleData",
        "rule",
        "conditions belong in match, \
      for example match: { hosts: [shop.example.com] }",
    ),
    ("RuleData", "priority", "the most specific matching rule handles a request; omit this key"),
    (
        "RuleData",
        "header headers",
        "header conditions belong in match.any; to edit headers, use the requestHeaders and \
         responseHeaders filters",
    ),
    (
        "Filter",
        "header headers",
        "use the requestHeaders and responseHeaders filters to edit headers, \
         for example responseHeaders: { set: [{ name: x-edge, value: eu }] }",
    ),
    ("Filter", "stripPrefix", "match the path by prefix, and use rewrite: { prefix: / }"),
    (
        "Filter",
        "addPrefix",
        "build the path with a template, for example rewrite: { pathTemplate: \"/api{path}\" }",
    ),
    (
        "Filter",
        "inFlightReq limit_conn",
        "use rateLimit: { inFlight: 10 } for each client, or limits: { maxInFlight: 1000 } on the \
         rule for all clients together",
    ),
    ("Filter", "auth authentication", "use the basicAuth, forwardAuth or jwt filter"),
    (
        "Alternative",
        "host hosts",
        "list the rule's hosts in match.hosts, or use a regular expression in the condition, \
         for example hostRegex: \"www[.].+\"",
    ),
    ("Condition", "not", "`not` cannot be nested inside another `not`"),
    (
        "Access",
        "clientAddress path methods",
        "conditions belong in allow or deny, \
      for example allow: [{ clientAddress: [10.0.0.0/8] }]",
    ),
    ("Access", "default", "`allow` already denies all other requests; omit this key"),
    ("BasicAuth", "user username password", USERS_ADVICE),
    (
        "ForwardAuth",
        "address url service",
        "create a rule with the auth service as its target, and reference it here, \
         for example rule: login, path: /oauth2/auth",
    ),
    (
        "ForwardAuth",
        "trustForwardHeader",
        "the node's --trusted-proxies flag controls which forwarded headers are \
         trusted; omit this key",
    ),
    ("ForwardAuth", "timeout timeouts", "set timeouts in the auth service's own rule"),
    (
        "Jwt",
        "secret key",
        "shared secrets are not supported; use the issuer's public keys, \
         for example keysUrl: \"https://id.example.com/keys\"",
    ),
    (
        "RateLimit",
        "average period window events requests limit per",
        "set the count and the period (s, min or h) as a single value, for example rate: 100/min",
    ),
    (
        "RateLimit",
        "zone nodelay",
        "requests are never delayed, and no zone is needed; omit this key",
    ),
    ("RateLimitKey", "ip clientIp clientAddress", "omit `key` to limit by client address"),
    (
        "Compression",
        "level gzip_comp_level",
        "the compression level is not configurable; omit this key",
    ),
    (
        "ErrorPage",
        "file",
        "`file` is only supported by commands that read a rules file; put the page in \
         `html` instead",
    ),
    (
        "Limits",
        "rate rps burst",
        "use the rateLimit filter, for example filters: [{ rateLimit: { rate: 10/s } }]",
    ),
    (
        "Header",
        "template",
        "a fixed response does not support header templates; use the responseHeaders filter",
    ),
    (
        "Redirect",
        "permanent",
        "use status 301 or 308 for a permanent redirect, for example status: 308",
    ),
    (
        "Redirect",
        "regex replacement",
        "capture named groups in the match's path.regex, and use them \
      in pathTemplate",
    ),
    ("Rewrite", "stripPrefix", "match the path by prefix, and use prefix: /"),
    (
        "Errors",
        "service query",
        "error pages are defined in the rule, not fetched from a service, \
         for example pages: [{ statuses: [5xx], html: Sorry }]",
    ),
    (
        "Rewrite",
        "regex replacement",
        "capture named groups in the match's path.regex, and use them \
      in pathTemplate",
    ),
    (
        "Target",
        "host port",
        "put the host and port in `url`, for example url: \"http://10.1.0.10:8080\"",
    ),
    ("Target", "maxConns maxconn", "use capacity: N to overflow to other targets at N requests"),
    ("ActiveHealth", "unhealthyThreshold failureThreshold", "use fall: N"),
    ("ActiveHealth", "healthyThreshold successThreshold", "use rise: N"),
    ("Target", "backup", "use priority: 1 to make a target a standby"),
];

/// Advice for values of the wrong type that no guess corrects. Each row has a message, a field and
/// the advice.
const VALUE_ADVICE: &[(&str, &str, &str)] = &[
    (
        "Access",
        "deny",
        "`allow` already denies all other requests; to deny specific requests, list conditions, \
         for example deny: [{ clientAddress: [192.0.2.0/24] }]",
    ),
    ("BasicAuth", "users", USERS_ADVICE),
    (
        "RuleData",
        "site",
        "put the site's hosts and filters at the same level as `site`, and set site: {}",
    ),
    (
        "RuleData",
        "retry",
        "set the total number of attempts (1 disables retries), \
         for example retry: { attempts: 1 }",
    ),
    (
        "Balance",
        "hash",
        "choose a header, a cookie or the client address, for example hash: { clientIp: true }",
    ),
    (
        "Filter",
        "forwardAuth",
        "create a rule with the auth service as its target, and reference it here, \
         for example forwardAuth: { rule: login, path: /oauth2/auth }",
    ),
    (
        "RateLimit",
        "key",
        "omit `key` to limit by client address, or choose a header, a cookie or a template, \
         for example key: { header: x-api-key }",
    ),
];

const USERS_ADVICE: &str =
    "`users` must be a list of NAME:HASH entries; generate one with: tradewind password NAME";

/// The name under which the tables list a message. `Condition`, the type inside `not`, shares the
/// rows of `Alternative`.
pub(super) fn name_of(message: &MessageType) -> &str {
    if message.name == "Condition" { "Alternative" } else { &message.name }
}

/// The fields that may be meant if a scalar or a list is written in place of this message.
pub(super) fn shorthands(message: &MessageType) -> impl Iterator<Item = (&FieldDescriptor, Shape)> {
    let rows = SHORTHANDS.iter().filter(|(name, _, _)| *name == name_of(message));
    rows.filter_map(|(_, key, shape)| Some((message.field(key)?, *shape)))
}

/// Translates another proxy's key to the dotted path of the equivalent field.
pub(super) fn alias(message: &MessageType, key: &str) -> Option<&'static str> {
    look_up(ALIASES, message, key)
}

/// The advice for an unknown key in this message.
pub(super) fn advice(message: &MessageType, key: &str) -> Option<&'static str> {
    look_up(ADVICE, message, key)
}

/// The advice for a value of the wrong type in this field.
pub(super) fn value_advice(message: &MessageType, field: &FieldDescriptor) -> Option<&'static str> {
    look_up(VALUE_ADVICE, message, &field.name)
}

fn look_up(
    table: &[(&str, &str, &'static str)],
    message: &MessageType,
    key: &str,
) -> Option<&'static str> {
    let key = plain_key(key);
    let names = ["*", &message.name, name_of(message)];
    let mut rows = table.iter().filter(|(name, _, _)| names.contains(name));
    let row = rows.find(|(_, keys, _)| keys.split(' ').any(|known| plain_key(known) == key));
    row.map(|(_, _, found)| *found)
}

fn any(_: &str) -> bool {
    true
}

fn is_path(text: &str) -> bool {
    text.starts_with('/')
}

fn has_dot(text: &str) -> bool {
    text.contains('.')
}

fn is_scheme(text: &str) -> bool {
    text.eq_ignore_ascii_case("http") || text.eq_ignore_ascii_case("https")
}

fn is_method(text: &str) -> bool {
    let methods = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    methods.iter().any(|method| method.eq_ignore_ascii_case(text))
}

fn is_header(text: &str) -> bool {
    let name = text.to_ascii_lowercase();
    name.starts_with("x-") || name == "authorization"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::descriptor::MESSAGES;

    #[test]
    fn hint_tables_refer_to_existing_fields() {
        let shorthands = SHORTHANDS.iter().map(|(message, key, _)| (*message, *key));
        for (name, path) in shorthands.chain(ALIASES.iter().map(|(name, _, path)| (*name, *path))) {
            let mut message = MESSAGES.named(name);
            for key in path.split('.') {
                let field = message.and_then(|message| message.field(key));
                message = field.unwrap_or_else(|| panic!("{name} has no {path}")).message();
            }
        }
        for (name, _, _) in ADVICE.iter().chain(VALUE_ADVICE) {
            assert!(*name == "*" || MESSAGES.named(name).is_some(), "{name}");
        }
    }
}
