//! Converts the services of resolved Compose projects into containers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tradewind_rules::syntax::problems::Problems;

use super::loader::{DEFINED_IN, Loader, list};
use super::projects::Project;
use crate::docker::containers::{Container, PROJECT_LABEL, SERVICE_LABEL, labels_of};
use crate::docker::instance::{Instance, is_traefik, words};
use crate::missing::Note;
use crate::syntax::fields::text_of;
use crate::unset;

/// The longest chain of `network_mode: service:` that is followed.
const MAX_NETWORK_HOPS: usize = 8;

/// Returns the containers of all projects, and the Traefik instances among them.
pub(crate) fn read(
    projects: &[Project],
    loader: &Loader<'_>,
) -> Result<(Vec<Container>, Vec<Instance>), Problems> {
    // Count the projects that define each service, because a shared name is not a unique address.
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, _) in projects.iter().flat_map(services) {
        *uses.entry(name).or_default() += 1;
    }

    // Describe each service as the container that Compose would start for it.
    let mut containers = Vec::new();
    let mut instances = Vec::new();
    for project in projects {
        for (name, service) in services(project) {
            let file = service[DEFINED_IN].as_str().unwrap_or_default();
            let source = format!("service {name} of {file}");
            instances.extend(instance(project, service, &source, loader)?);

            let mut labels = labels(service, loader)?;
            labels.insert(SERVICE_LABEL.to_owned(), name.clone());
            if !project.name.is_empty() {
                labels.insert(PROJECT_LABEL.to_owned(), project.name.clone());
            }

            let ports = list(&service["expose"]).iter().chain(list(&service["ports"]));
            let (address, note) = address(project, name, &uses);
            containers.push(Container {
                name: container_name(project, name),
                source,
                labels,
                host: Some(address),
                port: ports.filter_map(container_port).min(),
                notes: note.into_iter().collect(),
                ..Container::default()
            });
        }
    }

    Ok((containers, instances))
}

fn services(project: &Project) -> impl Iterator<Item = (&String, &Value)> {
    project.document["services"].as_object().into_iter().flatten()
}

fn labels(service: &Value, loader: &Loader<'_>) -> Result<BTreeMap<String, String>, Problems> {
    let mut labels = BTreeMap::new();
    for path in list(&service["label_file"]).iter().filter_map(Value::as_str) {
        // Compose does not use the project's variables in these files.
        let path = Path::new(path);
        loader.add_env(path, &loader.text(path)?, &|_| None, &mut labels)?;
    }

    labels.extend(labels_of(&service["deploy"]["labels"]));
    labels.extend(labels_of(&service["labels"]));
    Ok(labels)
}

fn container_name(project: &Project, service: &str) -> String {
    let written = project.document["services"][service]["container_name"].as_str();
    written.map_or_else(|| format!("{}-{service}-1", project.name), str::to_owned)
}

/// The host name at which nodes reach a service. `uses` maps each service name to the number of
/// projects that define it.
fn address(
    project: &Project,
    service: &str,
    uses: &BTreeMap<&str, usize>,
) -> (String, Option<Note>) {
    // Follow `network_mode: service:NAME` to the service that owns the network.
    let mode = |name: &str| {
        project.document["services"][name]["network_mode"].as_str().unwrap_or_default()
    };
    let mut owner = service;
    for _ in 0..MAX_NETWORK_HOPS {
        owner = mode(owner).strip_prefix("service:").unwrap_or(owner);
    }

    if mode(owner) == "host" {
        let what = "network_mode: host: using 127.0.0.1 as the target address";
        let instead = "set the target to the Docker host's address, unless the nodes use host \
                       networking on that machine";
        return ("127.0.0.1".to_owned(), Some(Note::new(what, instead)));
    }

    // Use the name of that service, unless only a container name identifies it.
    let (address, note) = match mode(owner).strip_prefix("container:") {
        Some(container) => (container.to_owned(), None),
        None if uses.get(owner).is_some_and(|projects| *projects > 1) => {
            let what = format!(
                "service {owner} is defined in several projects, so its container name is \
                     used as the target"
            );
            let instead =
                "add a target for each additional replica, or use `tradewind sync docker`";
            (container_name(project, owner), Some(Note::advice(what, instead)))
        }
        None => (owner.to_owned(), None),
    };

    // Report an address that depends on an unset variable.
    if unset::is_in(&address) || unset::is_in(mode(owner)) {
        return (owner.to_owned(), Some(unset::note(&format!("{address}{}", mode(owner)))));
    }
    (address, note)
}

/// The container side of a TCP port mapping, such as 80 for `8080:80/tcp`.
fn container_port(port: &Value) -> Option<u16> {
    let text = text_of(port.get("target").unwrap_or(port))?;
    let (number, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
    if port["protocol"].as_str().unwrap_or(protocol) != "tcp" {
        return None;
    }

    number.rsplit(':').next()?.split('-').next()?.parse().ok()
}

/// How Traefik is started, if the service runs it.
fn instance(
    project: &Project,
    service: &Value,
    source: &str,
    loader: &Loader<'_>,
) -> Result<Option<Instance>, Problems> {
    let command = |key: &str| match &service[key] {
        Value::String(line) => words(line),
        other => list(other).iter().filter_map(text_of).collect(),
    };
    let arguments = [command("entrypoint"), command("command")].concat();
    if !is_traefik(service["image"].as_str().unwrap_or_default(), &arguments) {
        return Ok(None);
    }

    let mut instance = Instance { source: source.to_owned(), arguments, ..Instance::default() };

    // Collect the variables. Those in `environment` override those in `env_file`.
    let variables =
        |name: &str| loader.host.variable(name).or_else(|| project.variables.get(name).cloned());
    for entry in list(&service["env_file"]) {
        let path = entry.as_str().or(entry["path"].as_str()).unwrap_or_default();
        match loader.host.read(Path::new(path)) {
            Ok(Some(text)) => {
                loader.add_env(Path::new(path), &text, &variables, &mut instance.environment)?
            }
            Ok(None) if entry["required"] == false => {}
            _ => instance.unread_env_files.push(unset::removed(path)),
        }
    }

    let file = Path::new(service[DEFINED_IN].as_str().unwrap_or_default());
    for (name, value) in labels_of(&service["environment"]) {
        // A name without a value takes its value from the host or from the project's `.env` file.
        let value = if value.is_empty() { variables(&name) } else { Some(value) };
        loader.take_bytes(file, value.as_ref().map_or(0, String::len))?;
        instance.environment.extend(value.map(|value| (name, value)));
    }

    // Record where volumes and configs are mounted.
    for volume in list(&service["volumes"]) {
        let source = if volume["type"] == "bind" { volume["source"].as_str() } else { None };
        let target = volume["target"].as_str().unwrap_or_default();
        instance.mounts.insert(PathBuf::from(target), source.map(PathBuf::from));
    }

    for config in list(&service["configs"]) {
        let name = config.as_str().or(config["source"].as_str()).unwrap_or_default();
        let target = Path::new("/").join(config["target"].as_str().unwrap_or(name));
        let source = project.document["configs"][name]["file"].as_str();
        instance.mounts.insert(target, source.map(PathBuf::from));
    }

    Ok(Some(instance))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_container_port_in_short_and_long_syntax() {
        for text in ["80", "8080:80", "127.0.0.1:8080:80", "8080:80/tcp", "[::1]:8080:80"] {
            assert_eq!(container_port(&json!(text)), Some(80), "{text}");
        }
        assert_eq!(container_port(&json!({ "target": 80, "published": 8080 })), Some(80));
        assert_eq!(container_port(&json!({ "target": 53, "protocol": "udp" })), None);
        assert_eq!(container_port(&json!("53:53/udp")), None);
    }
}
