//! The ConfigMaps `tcp-services` and `udp-services` of ingress-nginx, in files for `import`.
//!
//! Each key is a port of the controller, and its value is `NAMESPACE/SERVICE:PORT`. A first
//! `:PROXY` suffix means that clients send a PROXY header, and a second means that the Service
//! receives one.

use serde_json::json;
use tradewind_model::rule::passthrough::Carried;

use crate::draft::{Draft, NodePort};
use crate::kubernetes::api::object::ConfigMap;
use crate::kubernetes::api::service::PortReference;
use crate::kubernetes::backends::{Backends, ServiceReference};
use crate::kubernetes::cluster::Cluster;
use crate::missing::{Missing, Note};
use crate::translation::Translation;

/// Adds a rule for each mapped port, and a note for each unmapped port.
pub(crate) fn translate(cluster: &Cluster, all: &mut Translation) {
    // Skip a live cluster. These ConfigMaps are recognised only by `tcp` in their name, so any team
    // could create one there.
    if cluster.is_live() {
        return;
    }

    for config_map in cluster.all::<ConfigMap>() {
        let is_named = |word| config_map.name().split('-').any(|part| part == word);
        for (key, value) in &config_map.spec.data {
            let Ok(number) = key.parse::<u16>() else { continue };
            let Some(value) = value.as_str() else { continue };

            if is_named("udp") {
                all.note(&config_map.source(), Missing::Udp.note(&format!("port {number}")));
            } else if is_named("tcp") {
                let mapped = all.choices.mapped_tcp_services.get(&number);
                match draft(config_map, number, value, cluster, mapped) {
                    Ok(draft) => all.drafts.push(draft),
                    Err(note) => all.note(&config_map.source(), note),
                }
            }
        }
    }
}

fn draft(
    config_map: &ConfigMap,
    number: u16,
    value: &str,
    cluster: &Cluster,
    mapped: Option<&NodePort>,
) -> Result<Draft, Note> {
    // Parse `NAMESPACE/SERVICE:PORT`.
    let mut parts = value.trim().split(':');
    let service = parts.next().and_then(|name| name.split_once('/'));
    let Some(((namespace, name), port)) = service.zip(parts.next()) else {
        return Err(Note::new(
            format!("TCP port {number}: invalid Service reference {value:?}"),
            "use the format NAMESPACE/SERVICE:PORT",
        ));
    };

    let Some(node_port) = mapped else {
        let instead = format!(
            "start nodes with --port NAME=:{number}, and import with --map-tcp-service {number}=NAME"
        );
        return Err(Note::new(
            format!("skipped TCP port {number} because it is not mapped"),
            instead,
        ));
    };

    let mut draft = Draft {
        name: format!("{namespace}.{name}.tcp-{number}"),
        source: format!("{}, port {number}", config_map.source()),
        port: node_port.clone(),
        ..Draft::default()
    };
    draft.carry(Carried::Tcp);

    // Read the two `:PROXY` suffixes: the first is for clients, and the second for the Service.
    let mut has_proxy_header = || parts.next().is_some_and(|it| it.eq_ignore_ascii_case("PROXY"));
    if has_proxy_header() {
        draft.note(Note::advice(
            "PROXY: trusted PROXY protocol senders are configured with a node flag",
            "start nodes with --proxy-protocol CIDR",
        ));
    }
    if has_proxy_header() {
        draft.set_for_connections("proxyProtocol", json!(true));
        draft.note(Note::new(
            "PROXY: nodes always send PROXY protocol version 2",
            "check that the servers accept version 2",
        ));
    }

    let port =
        port.parse().map_or_else(|_| PortReference::Name(port.to_owned()), PortReference::Number);
    let mut backends = Backends::default();
    backends.add(&ServiceReference::new(namespace, name, &port, "tcp"), cluster);
    backends.write(&mut draft);
    Ok(draft)
}
