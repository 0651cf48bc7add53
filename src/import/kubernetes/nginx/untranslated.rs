//! The annotations of ingress-nginx that are not translated, and how each of them affects a route.

use super::settings::{NginxSettings, is_listed, is_off};
use crate::draft::Draft;
use crate::missing::{Missing, Note};
use crate::omitted;

/// Annotations that need a feature that rules lack.
const MISSING: [(&str, Missing); 8] = [
    ("limit-connections", Missing::ClientShare),
    ("global-rate-limit", Missing::ClientShare),
    ("custom-http-errors", Missing::ErrorService),
    ("default-backend", Missing::ErrorService),
    ("stream-snippet", Missing::Tcp),
    ("enable-modsecurity", Missing::Plugin),
    ("modsecurity-snippet", Missing::Plugin),
    ("enable-owasp-core-rules", Missing::Plugin),
];

/// Authentication annotations that ingress-nginx applies only together with another annotation.
const INCOMPLETE: &str = "auth-secret auth-tls-verify-client auth-tls-match-cn";

/// Annotations that change requests or responses, but protect nothing.
const NOT_PROTECTING: &str = "custom-headers proxy-cookie-domain proxy-cookie-path \
    proxy-redirect-from proxy-redirect-to limit-rate ssl-ciphers use-port-in-redirects \
    enable-opentelemetry enable-opentracing auth-tls-error-page auth-tls-verify-depth";

/// Annotations that tune nginx, or that only refine another annotation.
const HARMLESS: &str = "auth-realm auth-secret-type auth-signin auth-signin-redirect-param \
    auth-response-headers auth-method auth-cache-key auth-cache-duration auth-proxy-set-headers \
    auth-request-redirect auth-always-set-cookie auth-snippet auth-keepalive \
    auth-keepalive-requests auth-keepalive-share-vars auth-keepalive-timeout \
    auth-tls-pass-certificate-to-upstream enable-global-auth \
    affinity-mode affinity-canary-behavior session-cookie-* upstream-hash-by-subset \
    upstream-hash-by-subset-size limit-rate-after global-rate-limit-* modsecurity-transaction-id \
    proxy-buffering proxy-buffers* proxy-buffer-size proxy-busy-buffers-size \
    proxy-max-temp-file-size proxy-request-buffering proxy-http-version \
    proxy-next-upstream-timeout client-body-buffer-size connection-proxy-header service-upstream \
    websocket-services enable-rewrite-log preserve-trailing-slash \
    relative-redirects http2-push-preload proxy-ssl-* ssl-prefer-server-ciphers mirror-request-body \
    mirror-host load-balance disable-proxy-intercept-errors fastcgi-index fastcgi-params-configmap \
    opentelemetry-operation-name opentelemetry-trust-incoming-span opentracing-trust-incoming-span";

/// Adds a note for each setting that was not translated, and for each invalid value.
pub(super) fn report_remaining(settings: NginxSettings, draft: &mut Draft) {
    for (name, value) in &settings.values {
        let missing = MISSING.iter().find(|(known, _)| known == name);
        let is_known =
            missing.is_some() || is_listed(name, NOT_PROTECTING) || is_listed(name, INCOMPLETE);
        if is_listed(name, HARMLESS) || is_known && is_off(value) {
            continue;
        }

        draft.note(match missing {
            Some((_, missing)) => missing.note(name),
            None if is_listed(name, NOT_PROTECTING) => omitted::note(name, name),
            None if is_listed(name, INCOMPLETE) => Note::closing(
                format!(
                    "{name} implies authentication, but no authentication method is configured"
                ),
                "add auth-type or auth-tls-secret, or remove the annotation",
            ),
            None => ignored(name),
        });
    }

    for note in settings.invalid {
        draft.note(note);
    }
}

/// The note for a setting that had no effect in ingress-nginx.
pub(super) fn ignored(name: &str) -> Note {
    let what = format!("ignoring unknown annotation {name} (also unknown to ingress-nginx)");
    Note::new(what, "no action is needed unless the name is misspelt")
}
