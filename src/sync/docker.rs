//! The running containers of a Docker daemon, as it reports them over its socket.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::api::{Api, Lines, Refused, Token};
use super::prefix::{NotWritten, Prefix, Source};
use crate::console::failure::Failure;
use crate::http_client::dialer::{Destination, Dialer};
use crate::import::choices::Choices;
use crate::import::containers::{self, Container, labels_of, network};
use crate::import::traefik::{Configuration, translate};
use crate::import::translation::{Import, Translation};

/// A Docker daemon, and how nodes reach its containers.
pub(crate) struct Docker {
    api: Api,
    /// The network whose addresses are used, unless labels name one.
    pub(crate) network: Option<String>,
    /// The machine, where nodes only reach published ports.
    pub(crate) published_at: Option<String>,
    pub(crate) choices: Choices,
}

impl Docker {
    /// The daemon behind a socket, given as a path or as in `DOCKER_HOST`.
    pub(crate) fn at(socket: &str) -> Result<Docker, Failure> {
        let path = socket.strip_prefix("unix://").unwrap_or(socket);
        if path.contains("://") {
            let cause = format!("{socket}: only the Unix socket of a daemon is followed");
            return Err(Failure::usage(cause).next("run this command on the machine of the daemon"));
        }
        let destination = Destination::Unix(PathBuf::from(path));
        let dialer = Dialer { destination, ..Dialer::default() };
        let api = Api::new(dialer, "http://localhost".to_owned(), Token::None);
        Ok(Docker { api, network: None, published_at: None, choices: Choices::default() })
    }

    /// What distinguishes this daemon from others.
    pub(crate) async fn source(&self) -> Result<Source, Failure> {
        let info = self.api.get("/info").await.map_err(|refused| {
            Failure::failed("the Docker daemon does not answer")
                .evidence(refused.why)
                .next("name its socket: --socket PATH; its group or root may use it")
        })?;
        let text = |key: &str| info[key].as_str().unwrap_or_default().to_owned();
        // Copies of a virtual machine have the same id, and mostly another name.
        let identity = format!("{} {}", text("ID"), text("Name"));
        Ok(Source {
            kind: "docker",
            identity,
            name: format!("the Docker daemon of {}", text("Name")),
        })
    }

    /// Keeps the rules equal to the containers, until the prefix belongs to somebody else.
    pub(crate) async fn follow(&self, prefix: &mut Prefix, ids: &str) -> Failure {
        let (mut pause, mut logged) = (FIRST_PAUSE, String::new());
        loop {
            let why = match self.follow_events(prefix, ids, &mut pause).await {
                Ended::Refused(failure) => return failure,
                Ended::Failed(why) => why,
            };
            if why != logged {
                tracing::warn!(why, "the rules stay as they are until the next attempt");
                logged = why;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn follow_events(&self, prefix: &mut Prefix, ids: &str, pause: &mut Duration) -> Ended {
        // Before the containers are listed: what happens meanwhile is an event.
        let mut events = match self.events().await {
            Ok(events) => events,
            Err(refused) => return refused.into(),
        };
        loop {
            let import = match self.rules(ids).await {
                Ok(import) => import,
                Err(refused) => return refused.into(),
            };
            match prefix.keep(&import).await {
                Ok(_) => *pause = FIRST_PAUSE,
                Err(NotWritten::Refused(failure)) => return Ended::Refused(failure),
                Err(NotWritten::Failed(failure)) => {
                    return Ended::Failed(failure.summary());
                }
            }
            if let Err(refused) = wait(&mut events).await {
                return refused.into();
            }
        }
    }

    async fn events(&self) -> Result<Lines, Refused> {
        // Not those of health checks, which come all the time.
        let filters = json!({
            "type": ["container", "network"],
            "event": [
                "start", "die", "pause", "unpause", "rename", "health_status", "connect",
                "disconnect",
            ],
        });
        self.api.lines(&format!("/events?filters={}", encoded(&filters.to_string()))).await
    }

    /// The rules that the labels of the running containers stand for.
    async fn rules(&self, ids: &str) -> Result<Import, Refused> {
        let listed = self.api.get("/containers/json").await?;
        let mut containers: Vec<Container> =
            listed.as_array().into_iter().flatten().filter_map(|one| self.container(one)).collect();
        containers.sort_by(|one, other| one.source.cmp(&other.source));
        let (mut configuration, mut all) =
            (Configuration::default(), Translation::new(self.choices.clone()));
        for container in &containers {
            containers::add(container, &mut configuration, &mut all);
        }
        translate(&configuration, &mut all);
        Ok(all.finish(ids))
    }

    /// A container as the daemon lists it; none where it serves nobody.
    fn container(&self, listed: &Value) -> Option<Container> {
        let status = listed["Status"].as_str().unwrap_or_default();
        let is_unready =
            ["(unhealthy)", "(health: starting)"].iter().any(|end| status.ends_with(end));
        if listed["State"] != json!("running") || is_unready {
            return None;
        }
        let labels = labels_of(&listed["Labels"]);
        let own_name =
            listed["Names"][0].as_str().unwrap_or_default().trim_start_matches('/').to_owned();
        let compose =
            ["service", "project"].map(|key| labels.get(&format!("com.docker.compose.{key}")));
        let name = match compose {
            [Some(service), Some(project)] => format!("{service}-{project}"),
            _ => own_name.clone(),
        };
        let ports = listed["Ports"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|port| port["Type"] == json!("tcp"));
        let number =
            |port: &Value, key: &str| port[key].as_u64().and_then(|port| u16::try_from(port).ok());
        let mut inside: Vec<u16> =
            ports.clone().filter_map(|port| number(port, "PrivatePort")).collect();
        inside.sort_unstable();
        let outside = ports
            .filter_map(|port| Some((number(port, "PrivatePort")?, number(port, "PublicPort")?)));
        let outside: BTreeMap<u16, u16> = outside.collect();
        let host = match &self.published_at {
            Some(machine) => machine.clone(),
            None => self.address(listed, &labels)?,
        };
        Some(Container {
            name: name.replace(|c: char| !c.is_ascii_alphanumeric(), "-").to_ascii_lowercase(),
            source: format!("container {own_name}"),
            labels,
            host,
            ports: inside,
            published: self.published_at.is_some().then_some(outside),
        })
    }

    /// The address of a container in the network that it is reached by.
    fn address(&self, listed: &Value, labels: &BTreeMap<String, String>) -> Option<String> {
        if listed["HostConfig"]["NetworkMode"] == json!("host") {
            return Some("127.0.0.1".to_owned());
        }
        let networks = listed["NetworkSettings"]["Networks"].as_object()?;
        let wanted = network(labels).or(self.network.as_deref());
        let wanted = wanted.and_then(|name| networks.get(name));
        let address = |network: &Value| {
            let v4 = network["IPAddress"].as_str().filter(|ip| !ip.is_empty()).map(str::to_owned);
            let v6 = network["GlobalIPv6Address"].as_str().filter(|ip| !ip.is_empty());
            v4.or(v6.map(|ip| format!("[{ip}]")))
        };
        wanted.into_iter().chain(networks.values()).find_map(address)
    }
}

/// Why the events of a daemon are not followed any more.
enum Ended {
    Refused(Failure),
    Failed(String),
}

impl From<Refused> for Ended {
    fn from(refused: Refused) -> Ended {
        Ended::Failed(refused.why)
    }
}

/// Waits for an event and those that come with it; at most until the rules are compared all the
/// same.
async fn wait(events: &mut Lines) -> Result<(), Refused> {
    let ended = || Refused::lost("the Docker daemon has ended the events");
    let Ok(first) = tokio::time::timeout(RESYNC_INTERVAL, events.next()).await else {
        return Ok(());
    };
    first?.ok_or_else(ended)?;
    for _ in 0..MAX_BATCH {
        match tokio::time::timeout(BATCH_WINDOW, events.next()).await {
            Ok(next) => drop(next?.ok_or_else(ended)?),
            Err(_) => break,
        }
    }
    Ok(())
}

/// A value in a query.
pub(super) fn encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// Events of one `docker compose up` come within this time of each other.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// Events that are awaited together, so that they cannot delay the rules for long.
const MAX_BATCH: usize = 10;
/// How often the rules are compared without an event: somebody may have edited them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
