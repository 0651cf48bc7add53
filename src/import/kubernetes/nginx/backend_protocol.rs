//! `backend-protocol`, and the annotations `proxy-ssl-*` for pods that speak HTTPS.

use serde_json::json;

use super::settings::{NginxSettings, is_off};
use crate::draft::Draft;
use crate::kubernetes::api::object::Object;
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::secrets;
use crate::missing::Note;

/// Reads `backend-protocol`, and returns the scheme of the targets.
pub(super) fn scheme(settings: &mut NginxSettings, draft: &mut Draft) -> &'static str {
    let protocol = settings.text("backend-protocol").unwrap_or_default().to_ascii_uppercase();
    match protocol.as_str() {
        "" | "HTTP" => "http",
        "GRPC" => "h2c",
        "HTTPS" | "GRPCS" => "https",
        "AUTO_HTTP" => {
            let what =
                "backend-protocol AUTO_HTTP: nodes always connect to the targets over plain HTTP";
            draft.note(Note::new(what, "use https:// target URLs if the targets require TLS"));
            "http"
        }
        _ => {
            let what = format!(
                "backend-protocol {protocol} is not supported because targets must use HTTP"
            );
            draft.note(Note::closing(what, "put a web server in front of the application"));
            "http"
        }
    }
}

/// Configures how the certificates of the pods are verified, and returns their server name. Unlike
/// ingress-nginx, nodes verify certificates unless an annotation turns verification off.
pub(super) fn tls(
    settings: &mut NginxSettings,
    ingress: &Object,
    cluster: &Cluster,
    draft: &mut Draft,
) -> Option<String> {
    let verify = settings.text("proxy-ssl-verify");
    if let Some(secret) = settings.text("proxy-ssl-secret") {
        trust_secret(&secret, ingress, cluster, draft);
    }

    match verify {
        Some(value) if is_off(&value) => draft.accept_any_certificate(),
        Some(_) => {}
        None => {
            let what =
                "backend-protocol: unlike ingress-nginx, nodes verify the pods' certificates";
            let instead = "to accept self-signed certificates, add the annotation \
                           nginx.ingress.kubernetes.io/proxy-ssl-verify: \"off\"; to confirm \
                           verification, set it to \"on\"";
            draft.note(Note::fault(what, instead));
        }
    }

    let name = settings.text("proxy-ssl-name")?;
    if name.contains('$') {
        let what = "proxy-ssl-name: nginx variables are not supported";
        draft.note(Note::new(what, "use the hostname from the pods' certificates"));
        return None;
    }
    Some(name.trim_end_matches('.').to_ascii_lowercase())
}

fn trust_secret(secret: &str, ingress: &Object, cluster: &Cluster, draft: &mut Draft) {
    let (_, namespace, name) = secrets::key(secret, ingress);
    let data = secrets::data(cluster, &namespace, &name);
    match data.get("ca.crt") {
        Some(ca) => draft.filters.set("targetTls", json!({ "ca": ca })),
        None => {
            let what = format!("proxy-ssl-secret: ca.crt not found in Secret {secret}");
            draft.note(Note::fault(what, secrets::how_to_provide(cluster)));
        }
    }

    if data.contains_key("tls.key") {
        let what = "proxy-ssl-secret: nodes do not present the client certificate from this Secret";
        draft.note(Note::new(
            what,
            "if the pods require a client certificate, start nodes with --target-certificate",
        ));
    }
}
