//! The `spec` of an Ingress as a list of paths. Fields that are not known give closing notes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_model::protocol::acme::PATH;

use crate::kubernetes::objects::{Object, list};
use crate::missing::Note;

/// A path with its backend, and all hosts of the Ingress that have both.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The name of its rule.
    pub(crate) name: String,
    /// The empty name stands for every host.
    pub(crate) hosts: Vec<String>,
    pub(crate) path: String,
    pub(crate) kind: PathKind,
    /// None if the backend is not a Service.
    pub(crate) service: Option<ServicePort>,
    pub(crate) notes: Vec<Note>,
}

/// The `pathType` of a path, or the default backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathKind {
    Exact,
    Prefix,
    ImplementationSpecific,
    DefaultBackend,
}

/// A port of a Service in the namespace of the Ingress.
#[derive(Clone, Debug)]
pub(crate) struct ServicePort {
    pub(crate) name: String,
    /// A number, or the name of a port.
    pub(crate) port: Value,
}

/// The paths of an Ingress, followed by its default backend and its ACME solvers.
pub(crate) fn entries(ingress: &Object) -> Vec<Entry> {
    let spec = ingress.spec();
    let known = ["ingressClassName", "defaultBackend", "backend", "tls", "rules"];
    let mut common = unknown_fields(spec, "spec", &known);
    for key in ["tls", "rules"] {
        if !spec[key].is_null() && !spec[key].is_array() {
            common.push(Note::unknown(&format!("spec.{key}")));
        }
    }
    for tls in list(&spec["tls"]) {
        common.extend(unknown_fields(tls, "spec.tls", &["hosts", "secretName"]));
    }
    let mut entries: Vec<Entry> = Vec::new();
    let mut positions = BTreeMap::new();
    for rule in list(&spec["rules"]) {
        let host = rule["host"].as_str().unwrap_or_default().to_ascii_lowercase();
        let mut notes = unknown_fields(rule, "spec.rules", &["host", "http"]);
        notes.extend(unknown_fields(&rule["http"], "spec.rules.http", &["paths"]));
        if !rule["host"].is_null() && !rule["host"].is_string() {
            notes.push(Note::unknown("spec.rules.host"));
        }
        let paths = &rule["http"]["paths"];
        if !paths.is_null() && !paths.is_array() {
            notes.push(Note::unknown("spec.rules.http.paths"));
        }
        // A rule whose paths cannot be read still takes its host.
        let whole_host = [json!({})];
        let is_unreadable = list(paths).is_empty() && !notes.is_empty();
        for path in if is_unreadable { &whole_host[..] } else { list(paths) } {
            let key = (path.to_string(), host.is_empty());
            let position = *positions.entry(key).or_insert_with(|| {
                entries.push(read_path(path));
                entries.len() - 1
            });
            entries[position].hosts.push(host.clone());
            entries[position].notes.extend(notes.clone());
        }
    }
    let default =
        if spec["backend"].is_null() { &spec["defaultBackend"] } else { &spec["backend"] };
    if !default.is_null() {
        let entry = read_path(&json!({ "backend": default }));
        entries.push(Entry { hosts: vec![String::new()], kind: PathKind::DefaultBackend, ..entry });
    }
    // cert-manager inserts its path at the beginning, which must not rename the other rules.
    entries.sort_by_key(is_solver);
    for (index, entry) in entries.iter_mut().enumerate() {
        entry.name = format!("{}.ingress.{:02}", ingress.id(), index + 1);
        entry.hosts.sort();
        entry.hosts.dedup();
        entry.notes.extend(common.clone());
    }
    entries
}

/// Whether an entry is the path of one ACME token (RFC 8555, section 8.3).
pub(super) fn is_solver(entry: &Entry) -> bool {
    let token = entry.path.strip_prefix(PATH).unwrap_or_default();
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    entry.kind != PathKind::Prefix && !token.is_empty() && token.bytes().all(is_base64url)
}

fn read_path(path: &Value) -> Entry {
    let mut notes = unknown_fields(path, "paths", &["path", "pathType", "backend"]);
    let kind = match path["pathType"].as_str() {
        Some("Exact") => PathKind::Exact,
        Some("Prefix") => PathKind::Prefix,
        Some("ImplementationSpecific") => PathKind::ImplementationSpecific,
        _ => {
            if !path["pathType"].is_null() {
                notes.push(Note::unknown(&format!("pathType {}", path["pathType"])));
            }
            PathKind::ImplementationSpecific
        }
    };
    if !path["path"].is_null() && !path["path"].is_string() {
        notes.push(Note::unknown(&format!("path {}", path["path"])));
    }
    let backend = &path["backend"];
    let known = ["service", "resource", "serviceName", "servicePort"];
    notes.extend(unknown_fields(backend, "backend", &known));
    notes.extend(unknown_fields(&backend["service"], "backend.service", &["name", "port"]));
    // `serviceName` and `servicePort` are the fields of the API version v1beta1.
    let name = backend["service"]["name"].as_str().or(backend["serviceName"].as_str());
    let port = &backend["service"]["port"];
    let ports = [&port["number"], &port["name"], &backend["servicePort"]];
    let port = ports.into_iter().find(|port| !port.is_null()).cloned().unwrap_or_default();
    Entry {
        name: String::new(),
        hosts: Vec::new(),
        path: path["path"].as_str().filter(|text| !text.is_empty()).unwrap_or("/").to_owned(),
        kind,
        service: name.map(|name| ServicePort { name: name.to_owned(), port }),
        notes,
    }
}

fn unknown_fields(value: &Value, place: &str, known: &[&str]) -> Vec<Note> {
    match value {
        Value::Null => Vec::new(),
        Value::Object(fields) => fields
            .iter()
            .filter(|(key, value)| !value.is_null() && !known.contains(&key.as_str()))
            .map(|(key, _)| Note::unknown(&format!("{place}.{key}")))
            .collect(),
        _ => vec![Note::unknown(place)],
    }
}
