//! What a Gateway requires of the requests at one of its listeners, as notes for the routes there.

use serde_json::Value;

use super::gateways::ParentGateway;
use super::known_fields::{GATEWAY, LISTENER};
use super::objects::{Object, list};
use super::policies::{Policies, Target};
use crate::missing::{Missing, Note};

/// Kinds of `parametersRef` that describe how the proxy is deployed, and not who has access.
const DEPLOYMENT_PARAMETERS: [&str; 4] =
    ["ConfigMap", "EnvoyProxy", "GatewayParameters", "NginxProxy"];

/// The notes about the settings of a Gateway and of one of its listeners.
pub(super) fn notes(gateway: &Object, listener: &Value) -> Vec<Note> {
    let spec = gateway.spec();
    let place = format!("Gateway {}, spec", gateway.full_name());
    let mut notes = GATEWAY.check(spec, &place);
    notes.extend(LISTENER.check(listener, &format!("{place}.listeners")));
    if requires_client_certificates(spec, listener) {
        notes.push(Missing::ClientCertificate.note("frontend validation of the Gateway"));
    }
    if !spec["backendTLS"].is_null() || !spec["tls"]["backend"].is_null() {
        let what = format!("{place}: its client certificate is not presented to targets");
        notes.push(Note::new(what, "let the targets accept nodes without it"));
    }
    let parameters = &spec["infrastructure"]["parametersRef"];
    let setting = format!("{place}.infrastructure.parametersRef");
    if has_unknown_parameters(gateway) {
        notes.push(Note::unknown(&setting));
    } else if !parameters.is_null() {
        let what = format!("{setting}: it configures another proxy, and is not read");
        notes.push(Note::advice(what, "set the flags of the nodes: docs/reference/cli.md"));
    }
    notes
}

/// Whether the `parametersRef` of a Gateway may decide who has access.
pub fn has_unknown_parameters(gateway: &Object) -> bool {
    let parameters = &gateway.spec()["infrastructure"]["parametersRef"];
    !parameters.is_null() && !DEPLOYMENT_PARAMETERS.iter().any(|kind| parameters["kind"] == *kind)
}

/// The notes about the policies of a Gateway, of its class and of its namespace.
pub(super) fn policy_notes(
    gateway: &ParentGateway<'_>,
    listener: Option<&str>,
    policies: &Policies<'_>,
) -> Vec<Note> {
    let namespace = gateway.object.map_or(gateway.namespace, Object::namespace);
    let target = Target { kind: "Gateway", namespace, name: gateway.name, section: listener };
    let mut notes = policies.notes(target);
    notes.extend(policies.notes(Target { kind: "Namespace", name: namespace, ..target }));
    if let Some(name) = gateway.object.and_then(|one| one.spec()["gatewayClassName"].as_str()) {
        notes.extend(policies.notes(Target { kind: "GatewayClass", name, ..target }));
    }
    notes
}

fn requires_client_certificates(gateway: &Value, listener: &Value) -> bool {
    let frontend = &gateway["tls"]["frontend"];
    let of_port = list(&frontend["perPort"]).iter().find(|one| one["port"] == listener["port"]);
    let settings = of_port.map_or(&frontend["default"], |one| &one["tls"]);
    let is_validated = listener["protocol"] == "HTTPS" && !settings["validation"].is_null();
    is_validated || !listener["tls"]["frontendValidation"].is_null()
}
