//! Reads the `spec` of an Ingress as a list of paths. An unknown field closes the paths that it
//! affects.

use std::collections::BTreeMap;

use tradewind_model::protocol::acme::PATH;

use crate::kubernetes::api::checked::Checked;
use crate::kubernetes::api::ingress::{IngressBackend, IngressPath, PathKind};
use crate::kubernetes::api::object::Ingress;
use crate::kubernetes::api::service::PortReference;
use crate::missing::Note;

/// A path and its backend, with all hosts of the Ingress that have this same pair.
#[derive(Clone, Debug)]
pub(crate) struct PathEntry {
    /// The name of the rule for this path.
    pub(crate) name: String,
    /// The hosts of the path. The empty name matches every host.
    pub(crate) hosts: Vec<String>,
    pub(crate) path: String,
    pub(crate) kind: PathKind,
    /// The backend, or `None` if it is not a Service.
    pub(crate) service: Option<BackendService>,
    pub(crate) notes: Vec<Note>,
}

/// A port of a Service in the namespace of the Ingress.
#[derive(Clone, Debug)]
pub(crate) struct BackendService {
    pub(crate) name: String,
    pub(crate) port: PortReference,
}

/// The paths of an Ingress, followed by its default backend and its ACME solvers.
pub(crate) fn entries(ingress: &Ingress) -> Vec<PathEntry> {
    // Make one entry for each distinct path and backend, and collect its hosts.
    let mut entries: Vec<PathEntry> = Vec::new();
    let mut positions = BTreeMap::new();
    for rule in &ingress.spec.rules {
        let host = rule.host();
        let paths = &rule.http.paths;

        // If a rule's paths cannot be read, use `/` instead, so that the whole host is closed.
        let whole_host = [Checked::<IngressPath>::default()];
        let is_unreadable = paths.is_empty() && !rule.flaws.is_empty();
        for path in if is_unreadable { &whole_host[..] } else { paths } {
            let key = (format!("{path:?}"), host.is_empty());
            let position = *positions.entry(key).or_insert_with(|| {
                entries.push(entry(&path.path, path.path_type, &path.backend, path.notes("paths")));
                entries.len() - 1
            });
            entries[position].hosts.push(host.clone());
            entries[position].notes.extend(rule.notes("spec.rules"));
        }
    }

    if let Some(backend) = &ingress.spec.default_backend {
        let default = entry("/", PathKind::DefaultBackend, backend, backend.notes("backend"));
        entries.push(PathEntry { hosts: vec![String::new()], ..default });
    }

    // Number the entries, with ACME solvers last. cert-manager inserts its path at the beginning,
    // which would otherwise rename the other rules.
    entries.sort_by_key(is_solver);
    for (index, entry) in entries.iter_mut().enumerate() {
        entry.name = format!("{}.ingress.{:02}", ingress.id(), index + 1);
        entry.hosts.sort();
        entry.hosts.dedup();
        entry.notes.extend(ingress.spec.notes("spec"));
    }
    entries
}

/// Whether an entry is the path of one ACME token (RFC 8555, section 8.3).
pub(super) fn is_solver(entry: &PathEntry) -> bool {
    let token = entry.path.strip_prefix(PATH).unwrap_or_default();
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    entry.kind != PathKind::Prefix && !token.is_empty() && token.bytes().all(is_base64url)
}

fn entry(path: &str, kind: PathKind, backend: &IngressBackend, notes: Vec<Note>) -> PathEntry {
    let path = if path.is_empty() { "/" } else { path }.to_owned();
    let service = backend.service().map(|(name, port)| BackendService { name, port });
    PathEntry { name: String::new(), hosts: Vec::new(), path, kind, service, notes }
}
