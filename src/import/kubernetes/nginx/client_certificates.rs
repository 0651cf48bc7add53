//! The annotations `auth-tls-*`, which apply to all paths of a host, and the headers `ssl-client-*`.

use std::collections::BTreeSet;

use super::config_map::Global;
use super::settings::{NginxSettings, is_off};
use crate::client_check::ClientCheck;
use crate::draft::Draft;
use crate::filters::HeaderEdit;
use crate::kubernetes::api::object::Object;
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::secrets;
use crate::missing::{Missing, Note};

/// The fields of a client certificate, each with the header that carries it. `ssl-client-cert` is
/// sent only if an annotation asks for it.
const HEADERS: [(&str, &str); 4] = [
    ("verified", "ssl-client-verify"),
    ("subject", "ssl-client-subject-dn"),
    ("issuer", "ssl-client-issuer-dn"),
    ("pem", "ssl-client-cert"),
];

/// Reads the check of client certificates that an Ingress requires, if any. The error is a note
/// that closes the hosts of the Ingress.
pub(super) fn read(
    settings: &mut NginxSettings,
    ingress: &Object,
    global: &Global,
    cluster: &Cluster,
) -> Option<Result<ClientCheck, Note>> {
    let is_disabled = settings.values.get("auth-tls-verify-client").is_some_and(|it| is_off(it));
    let secret = settings.text("auth-tls-secret").filter(|it| !is_off(it));
    if secret.is_none() && !is_disabled {
        return None;
    }

    // Take these settings even if the check is off, so they are not reported as untranslated.
    let mode = settings.text("auth-tls-verify-client");
    let pattern = settings.text("auth-tls-match-cn");
    let passes_pem = settings.flag("auth-tls-pass-certificate-to-upstream") == Some(true);
    if is_disabled {
        return None;
    }
    let secret = secret?;

    // Trust the CA of the Secret, and then apply the mode, the allowed names and the headers.
    let location = |name: &str| format!("auth-tls-{name} of the Ingress {}", ingress.full_name());
    let check =
        trusting(&secret, &location("secret"), ingress, global, cluster).and_then(|mut check| {
            check.is_optional = match mode.as_deref() {
                None | Some("on") => false,
                // With `auth-tls-match-cn`, a certificate is still required, because a client
                // without one has no name that could match.
                Some("optional") => pattern.is_none(),
                Some(_) => return Err(Missing::ClientCertificate.note(&location("verify-client"))),
            };

            if let Some(pattern) = &pattern {
                check.common_names = names(pattern).ok_or_else(|| {
                    let what = format!(
                        "{}: only a list of literal names is supported",
                        location("match-cn")
                    );
                    Note::closing(what, "use CN=NAME or CN=(NAME|NAME) with complete names")
                })?;
            }

            check.copied = HEADERS[..HEADERS.len() - usize::from(!passes_pem)].to_vec();
            Ok(check)
        });
    Some(check)
}

fn trusting(
    secret: &str,
    location: &str,
    ingress: &Object,
    global: &Global,
    cluster: &Cluster,
) -> Result<ClientCheck, Note> {
    let mut data = global.secret(location, secret, ingress, cluster)?;
    if data.contains_key("ca.crl") {
        let what = format!(
            "{location}: the Secret contains ca.crl, but certificate revocation lists are \
                 not supported"
        );
        let instead = "remove ca.crl, and list the valid clients in auth-tls-match-cn";
        return Err(Note::closing(what, instead));
    }

    ClientCheck::trusting(data.remove("ca.crt").as_slice()).ok_or_else(|| {
        let what = format!("{location}: ca.crt not found in Secret {secret}");
        Note::closing(what, secrets::how_to_provide(cluster))
    })
}

/// The names in an expression such as `CN=(billing|shop\.example)$`.
fn names(pattern: &str) -> Option<Vec<String>> {
    let list = pattern.trim_start_matches('^').trim_end_matches('$').strip_prefix("CN=")?;
    let grouped = list.strip_circumfix('(', ')');
    let names = grouped.map_or(vec![list], |list| list.split('|').collect());

    let is_plain = |it: char| it.is_alphanumeric() || " .-_:@/".contains(it);
    let plain = |name: &str| {
        Some(name.replace("\\.", ".")).filter(|it| !it.is_empty() && it.chars().all(is_plain))
    };
    names.into_iter().map(plain).collect()
}

/// Adds the client certificate checks of a host to one of its paths, and removes the `ssl-client-*`
/// headers that the checks do not set. Otherwise a client could forge these headers through another
/// Ingress of the same pods.
pub(crate) fn check_clients(checks: &BTreeSet<&ClientCheck>, draft: &mut Draft) {
    for check in checks {
        check.apply(draft, false);
    }

    for header in HEADERS.iter().filter(|it| !checks.iter().any(|check| check.copied.contains(it)))
    {
        draft.filters.header("requestHeaders", HeaderEdit::Remove, header.1, "");
    }
}
