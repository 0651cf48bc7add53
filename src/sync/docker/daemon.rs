//! Watches the containers of a Docker daemon over its socket, and keeps their rules up to date.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use tradewind_client::failure::CommandFailure;
use tradewind_import::choices::Choices;
use tradewind_import::translation::Import;
use tradewind_model::backoff::Backoff;
use tradewind_model::protocol::sync_source::SourceKind;
use tradewind_platform::http_client::dialer::{DialDestination, HttpDialer};

use super::files::TraefikFiles;
use super::listing::{Addressing, ContainerListing};
use super::traefiks::Traefiks;
use crate::api::{Api, ApiRequestError, Lines, TokenSource};
use crate::disk::LocalMachine;
use crate::health::{SyncActivity, SyncHealth};
use crate::prefix::{NotWritten, PrefixWriter, SourceIdentity};

/// A client of a Docker daemon, with the settings for translating its containers.
pub struct Docker {
    api: Api,
    pub addressing: Addressing,
    pub choices: Choices,
    pub files: TraefikFiles,
    traefiks: Traefiks,
    /// Whether this process has brought the rules up to date at least once.
    has_started: bool,
}

impl Docker {
    /// Creates a client for a daemon. `socket` is a path, or a `unix://` URL as in `DOCKER_HOST`.
    pub fn at(socket: &str) -> Result<Docker, CommandFailure> {
        let path = socket.trim_prefix("unix://");
        if path.contains("://") {
            let cause =
                format!("unsupported Docker address {socket:?}: only Unix sockets are supported");
            return Err(CommandFailure::usage(cause).next("run this command on the Docker host"));
        }

        let destination = DialDestination::Unix(PathBuf::from(path));
        let dialer = HttpDialer { destination, ..HttpDialer::default() };
        let api = Api::new(dialer, "http://localhost".to_owned(), TokenSource::None);

        Ok(Docker {
            api,
            addressing: Addressing::default(),
            choices: Choices::default(),
            files: TraefikFiles::default(),
            traefiks: Traefiks::default(),
            has_started: false,
        })
    }

    /// Queries the identity that distinguishes this daemon from others.
    pub async fn source(&self) -> Result<SourceIdentity, CommandFailure> {
        let info: Value = self.api.get("/info").await.map_err(|refused| {
            CommandFailure::failed("failed to connect to the Docker daemon")
                .evidence(refused.why)
                .next(
                    "pass the Docker socket with --socket PATH, and run as root or as a member \
                    of the socket's group",
                )
        })?;

        let text = |key: &str| info[key].as_str().unwrap_or_default().to_owned();
        // Podman reports a new random id each time, so its per-user root directory is used instead.
        let is_podman = info.get("BuildahVersion").is_some();
        let id = text(if is_podman { "DockerRootDir" } else { "ID" });
        // Add the name, because clones of a virtual machine share their id but rarely their name.
        let identity = format!("{id} {}", text("Name"));

        Ok(SourceIdentity { kind: SourceKind::Docker, identity, name: text("Name") })
    }

    /// Keeps the rules in sync with the containers. Returns only after a permanent failure, such as
    /// another source owning the prefix.
    pub async fn follow(&mut self, prefix: &mut PrefixWriter, ids: &str) -> CommandFailure {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut logged = String::new();
        let health = prefix.shared().health.clone();

        loop {
            let why = match self.follow_events(prefix, ids, &mut backoff).await {
                FollowError::Refused(failure) => return failure,
                FollowError::Failed(failure) => {
                    health.record_failure(SyncActivity::Updating, &failure);
                    failure.summary()
                }
                FollowError::Invalid(problems) => {
                    let cause =
                        "failed to translate the container labels or Traefik's configuration files";
                    health.record_failure(SyncActivity::Updating, &CommandFailure::failed(cause));
                    problems
                }
            };

            if why != logged {
                tracing::warn!(
                    why,
                    "sync failed; leaving the rules unchanged until the next attempt"
                );
                logged = why;
            }

            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    async fn follow_events(
        &mut self,
        prefix: &mut PrefixWriter,
        ids: &str,
        backoff: &mut Backoff,
    ) -> FollowError {
        // Subscribing before the containers are listed ensures that no change is missed.
        let mut events = match self.events().await {
            Ok(events) => events,
            Err(refused) => return refused.into(),
        };

        let mut logged = String::new();
        loop {
            let import = match self.rules(prefix, ids).await {
                Ok(import) => import,
                Err(ended) => return ended,
            };

            // Write the rules, and record the outcome for the heartbeats.
            let mut next_comparison = RESYNC_INTERVAL;
            match prefix.keep(&import).await {
                Ok(()) => {
                    backoff.reset();
                    logged.clear();
                    self.has_started = true;
                    prefix.shared().health.record_success(SyncActivity::Updating);
                }
                Err(NotWritten::Refused(failure)) => return FollowError::Refused(failure),
                // Keep handling events while no orchestrator answers, because pools can still be
                // written at a node.
                Err(NotWritten::Failed(failure)) if prefix.is_in_outage() => {
                    self.has_started = true;
                    prefix.shared().health.record_failure(SyncActivity::Updating, &failure);
                    next_comparison = OUTAGE_INTERVAL;

                    let why = failure.summary();
                    if why != logged {
                        tracing::warn!(why, "failed to write routes; will retry");
                        logged = why;
                    }
                }
                Err(NotWritten::Failed(failure)) => return FollowError::Failed(failure),
            }

            let health = &prefix.shared().health;
            if let Err(refused) = wait(&mut events, &mut self.files, health, next_comparison).await
            {
                return refused.into();
            }
        }
    }

    async fn events(&self) -> Result<Lines, ApiRequestError> {
        // The filter leaves out the frequent events that each run of a health check causes.
        let filters = json!({
            "type": ["container", "network"],
            "event": [
                "start", "die", "pause", "unpause", "rename", "health_status", "connect",
                "disconnect",
            ],
        });
        self.api.lines(&format!("/events?filters={}", encoded(&filters.to_string()))).await
    }

    /// Translates the current containers and Traefik's files into rules.
    async fn rules(&mut self, prefix: &mut PrefixWriter, ids: &str) -> Result<Import, FollowError> {
        // List the containers. Include stopped ones, because Traefik's may be among them.
        let listed: Value = self.api.get("/containers/json?all=1").await?;
        let listing = ContainerListing::new(&listed, &self.addressing);
        self.traefiks.update(&listing, &self.api).await?;

        let mut containers = listing.applications();
        containers.extend(self.traefiks.containers());
        containers.sort_by(|one, other| one.source.cmp(&other.source));

        // Translate them with Traefik's files. A static file replaces Traefik's flags and
        // variables.
        let mut documents =
            self.files.documents(self.choices.clone()).map_err(FollowError::Refused)?;
        let has_static_file = documents.has_static_file();
        let instances = if has_static_file { Vec::new() } else { self.traefiks.instances() };
        documents.add_containers(containers, instances);

        let translated = documents.translate_on(&LocalMachine);
        let translated =
            translated.map_err(|problems| FollowError::Invalid(problems.to_string()))?;
        let markers = self.traefiks.markers(ids, has_static_file).map_err(FollowError::Refused)?;

        // Refuse to start if settings that may protect routes are missing.
        if !self.has_started {
            if let Some(note) = translated.unread_files.first() {
                let failure =
                    CommandFailure::usage(format!("no rules were changed: {}", note.what));
                return Err(FollowError::Refused(failure.next(note.instead.clone())));
            }
            if !has_static_file {
                let held = prefix.ids().await.map_err(FollowError::Failed)?;
                Traefiks::check_markers(ids, &held, &markers).map_err(FollowError::Refused)?;
            }
        }

        let mut import = translated.translation.finish(ids);
        import.rules.extend(markers);
        Ok(import)
    }
}

/// Why `follow_events` has stopped.
enum FollowError {
    Refused(CommandFailure),
    Failed(CommandFailure),
    /// The input cannot be translated. The text may quote labels and files, so it is only logged.
    Invalid(String),
}

impl From<ApiRequestError> for FollowError {
    fn from(refused: ApiRequestError) -> FollowError {
        let failure =
            CommandFailure::failed("failed to query the Docker daemon").evidence(refused.why);
        FollowError::Failed(failure.next(
            "check that the daemon is running (`docker ps` on its host) and that `sync` has access \
             to its socket",
        ))
    }
}

/// Waits for a batch of events, for a change to Traefik's files, or until `next_comparison` has
/// elapsed.
async fn wait(
    events: &mut Lines,
    files: &mut TraefikFiles,
    health: &SyncHealth,
    next_comparison: Duration,
) -> Result<(), ApiRequestError> {
    let ended = || ApiRequestError::lost("the Docker daemon closed the event stream");
    let deadline = Instant::now() + next_comparison;

    // Wait for the first event, and poll Traefik's files meanwhile.
    let first = loop {
        let event = tokio::time::timeout(FILE_POLL_INTERVAL, events.next::<Value>()).await;

        let has_changed = files.reload();
        if files.are_rejected() {
            let cause =
                "Traefik's configuration files are invalid; keeping the previous configuration";
            health.record_failure(SyncActivity::Reloading, &CommandFailure::failed(cause));
        } else {
            health.record_success(SyncActivity::Reloading);
        }

        match event {
            Ok(first) => break first,
            Err(_) if has_changed || Instant::now() >= deadline => return Ok(()),
            Err(_) => {}
        }
    };
    first?.ok_or_else(ended)?;

    // Events that follow closely are handled in the same update.
    for _ in 0..MAX_BATCH {
        match tokio::time::timeout(BATCH_WINDOW, events.next::<Value>()).await {
            Ok(next) => drop(next?.ok_or_else(ended)?),
            Err(_) => break,
        }
    }
    Ok(())
}

/// Percent-encodes a query value.
pub(crate) fn encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// How long to wait for the next event of a batch, such as those of one `docker compose up`.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// The maximum number of further events in a batch, so that a stream of events cannot delay an
/// update for long.
const MAX_BATCH: usize = 10;
/// How often the rules are compared even without an event, in case an operator has edited them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How often the rules are compared while no orchestrator answers, so that routes are written soon
/// after it returns.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// How often Traefik's files are read. A change takes effect after two identical reads.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
