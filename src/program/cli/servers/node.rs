//! `tradewind node`: converts the flags to options, runs the node, and handles its signals.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::{Command, Signals, control_runtime, wait_for};
use tradewind_client::token;
use tradewind_control::port::background;
use tradewind_identity::name::Identity;
use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::limits;
use tradewind_node::joined::Joined;
use tradewind_node::joining::admission::NodeAdmission;
use tradewind_node::joining::error::JoinError;
use tradewind_node::joining::waiting;
use tradewind_node::lifecycle::hot_restart;
use tradewind_node::lifecycle::hot_restart::{HotRestartSocket, OldProcess, TakeError};
use tradewind_node::lifecycle::shutdown::DrainPace;
use tradewind_node::{Node, NodeError, NodeOptions, machine, rules_file};
use tradewind_platform::net::sockets::{InheritedSockets, all_interfaces};
use tradewind_platform::os::service;
use tradewind_platform::storage::text_file;
use tradewind_platform::tls::store::Certificates;
use tradewind_replication::config::Pace;
use tradewind_rules::documents::sections::can_name_region;
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_telemetry::access_log::AccessLog;

use super::node_arguments::NodeArguments;
use super::traffic::{networks, parse_each};
use super::{inherited_sockets, joining, validation};
use crate::build_info::{RELEASE, begin_server_log};
use crate::cli::values::entries;
use crate::lab::distances::SimulatedDistances;

pub(crate) fn run(arguments: NodeArguments) -> Result<(), CommandFailure> {
    // Logging starts first, because reading the settings may log warnings.
    begin_server_log();

    let admission = joining::admission(&arguments)?;
    let options = node_options(&arguments, admission.as_ref().map(|it| it.joined().clone()))?;
    let pace = drain_pace(&arguments)?;
    // Check the options before joining, which may take long and may use up the token.
    options.check().map_err(validation::invalid)?;
    if arguments.check {
        return wait_for(async { dry_run(&options, arguments.hot_restart.as_deref()) });
    }
    let passed = inherited_sockets()?;

    // The control tasks of a node share one thread; see `node/blocking.rs`.
    run_to_end(1, options, async move |options| {
        // Start the node.
        let mut signals = Signals::new()?;
        let joined = options.joined.clone();
        let (running, before, restart_socket) = tokio::select! {
            biased;
            // Exit on a signal during startup. During a hot restart, the old process keeps serving.
            () = signals.ended() => return Ok(()),
            started = start(options, admission, passed, arguments.hot_restart) => started?,
        };
        tracing::info!(
            traffic = ?running.traffic_addrs(), peer = %running.peer_addr(),
            ports = running.named_ports(), "the node is up"
        );

        // Complete a hot restart from an old process, and report readiness.
        if let Some(before) = before
            && let Err(error) = before.replaced()
        {
            running.shutdown(Duration::ZERO, pace.shutdown, CancellationToken::new()).await;
            return Err(hot_restart_failure("the old process did not exit", &error));
        }
        let restart_socket = restart_socket.and_then(HotRestartSocket::open);
        service::notify(&service::ready());

        // Serve until the node is stopped or replaced, or until the fleet refuses it.
        let mut refusal = None;
        let refused = async {
            match &joined {
                Some(joined) => refusal = Some(joined.refused().await),
                None => std::future::pending().await,
            }
        };
        serve(running, restart_socket, signals, pace, refused).await;
        refusal.map_or(Ok(()), |why| Err(joining::failure(JoinError::Refused(why))))
    })
}

/// Joins the fleet if necessary, takes over the sockets of any process at `path`, and starts the
/// node. `passed` holds the sockets from the service manager.
async fn start(
    options: NodeOptions,
    admission: Option<NodeAdmission>,
    mut passed: InheritedSockets,
    path: Option<PathBuf>,
) -> Result<(Node, Option<OldProcess>, Option<HotRestartSocket>), CommandFailure> {
    if let Some(NodeAdmission::Candidate(candidate)) = admission {
        waiting::join(&candidate, &options, &mut passed).await.map_err(joining::failure)?;
    }

    // Collect the sockets of the old process and of the service manager.
    let taken = match &path {
        Some(path) => take_sockets(path.clone(), &options).await?,
        None => None,
    };
    let (before, inherited) = taken.unzip();
    let mut inherited = inherited.unwrap_or_default();
    inherited.extend(passed);

    // Create the socket for the next hot restart now, so that a wrong path is reported before the
    // node serves anything.
    let restart_socket = path.as_deref().map(make_restart_socket).transpose()?;

    let data = options.data.clone();
    let started = Node::start_with(options, inherited, before.as_ref(), async {}).await;
    let running = started.map_err(|error| match error {
        NodeError::Settings(_) => CommandFailure::configuration(error.to_string()),
        NodeError::NoRules => CommandFailure::configuration(format!(
            "hot restart aborted: {error}"
        ))
        .evidence(format!("--data is {}", data.display()))
        .next("use the same data directory as the running process; that process keeps serving"),
        other => CommandFailure::failed(format!("failed to start the node: {other}")),
    })?;
    Ok((running, before, restart_socket))
}

/// Tries the remaining steps of `start` without affecting a running node.
fn dry_run(options: &NodeOptions, restart_path: Option<&Path>) -> Result<(), CommandFailure> {
    if let Some(path) = &options.rules {
        rules_file::check(path).map_err(|why| rules_file_failure(path, why))?;
    }

    // The socket has only a temporary name, and is deleted when it is dropped.
    drop(restart_path.map(make_restart_socket).transpose()?);
    validation::dry_run(Some(options), None)
}

fn make_restart_socket(path: &Path) -> Result<HotRestartSocket, CommandFailure> {
    HotRestartSocket::make(path).map_err(|error| {
        CommandFailure::configuration(format!(
            "failed to listen on the --hot-restart socket: {error}"
        ))
    })
}

fn rules_file_failure(path: &Path, why: String) -> CommandFailure {
    let cause = format!("failed to load the rules file {}", path.display());
    CommandFailure::configuration(cause).evidence(why)
}

/// Takes over the sockets of the process that listens at `path`. Returns `None` if there is no such
/// process.
async fn take_sockets(
    path: PathBuf,
    options: &NodeOptions,
) -> Result<Option<(OldProcess, InheritedSockets)>, CommandFailure> {
    let rules = options.rules.clone();
    let http3 = options.traffic.http3;
    let prepare = move || rules.as_deref().map_or(Ok(()), rules_file::check);
    let taken = tokio::task::spawn_blocking(move || hot_restart::take(&path, http3, prepare)).await;

    taken.unwrap_or_else(|error| Err(TakeError::Io(error.into()))).map_err(|error| match error {
        TakeError::Unprepared(why) => {
            rules_file_failure(options.rules.as_deref().unwrap_or(Path::new("")), why)
                .next("fix the file and try again; the running process keeps serving")
        }
        TakeError::Io(error) => {
            hot_restart_failure("failed to take over the sockets of the running process", &error)
        }
    })
}

fn hot_restart_failure(what: &str, error: &std::io::Error) -> CommandFailure {
    CommandFailure::failed(format!("{what}: {error}")).next("check the log of the running process")
}

/// Serves until a signal arrives, `stop` resolves, or a new process takes over through
/// `restart_socket`; then drains.
pub(super) async fn serve(
    running: Node,
    restart_socket: Option<UnixListener>,
    mut signals: Signals,
    pace: DrainPace,
    stop: impl Future<Output = ()>,
) {
    let leaving = CancellationToken::new();
    let hurry = CancellationToken::new();

    let signalled = async {
        // Wait for a reason to stop, and inform the service manager.
        tokio::select! {
            () = signals.ended() => service::notify("STOPPING=1"),
            () = stop => service::notify("STOPPING=1"),
            () = leaving.cancelled() => {
                // A new process has taken over. Extend systemd's timeout to cover the drain,
                // because a unit's `ExecReload` may wait for this process to exit.
                let time = pace.hot_restart.saturating_mul(2);
                service::notify(&format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()));
            }
        }

        leaving.cancel();

        // A further signal cuts the drain short.
        signals.ended().await;
        hurry.cancel();
        tokio::time::sleep(FORCED_EXIT_DELAY).await;
    };

    tokio::select! {
        () = running.serve(restart_socket.as_ref(), pace, &leaving, &hurry) => {}
        () = signalled => {}
    }
}

/// Runs `work` on a control runtime with `threads` threads, and then flushes the access log.
///
/// Tasks that remain at the end are dropped, such as a name lookup or a hot restart that another
/// process has abandoned.
pub(super) fn run_to_end(
    threads: usize,
    options: NodeOptions,
    work: impl AsyncFnOnce(NodeOptions) -> Result<(), CommandFailure>,
) -> Result<(), CommandFailure> {
    let runtime = control_runtime(threads)?;
    let log = options.access_log.clone();
    let work = async {
        let certificates = options.traffic.certificates.clone();
        background::spawn(reread_on_hangup(options.access_log.clone(), certificates));
        work(options).await
    };

    let done = runtime.block_on(Box::pin(work) as Command<'_>);
    runtime.shutdown_background();

    // The log is flushed even after a failure, because requests may have been served before it.
    if let Some(log) = log {
        log.flush();
    }
    done
}

/// On SIGHUP, opens the access log again after a rotation and reads renewed certificates.
async fn reread_on_hangup(log: Option<Arc<AccessLog>>, certificates: Option<Arc<Certificates>>) {
    let Ok(mut hangups) = signal(SignalKind::hangup()) else { return };
    while hangups.recv().await.is_some() {
        if let Some(log) = &log {
            log.reopen();
        }

        let Some(certificates) = certificates.clone() else { continue };
        match tokio::task::spawn_blocking(move || certificates.reload()).await {
            Ok(Err(why)) => {
                tracing::error!(%why, "failed to reload the certificates; keeping the previous ones");
            }
            Ok(Ok(_)) => tracing::info!("reloaded the certificates"),
            Err(_) => return,
        }
    }
}

/// Parses `--drain-delay` and `--drain-timeout`. The timeout has different defaults for a shutdown
/// and for a hot restart.
pub(super) fn drain_pace(arguments: &NodeArguments) -> Result<DrainPace, CommandFailure> {
    let parse = |flag: &str, text: &str| {
        parse_duration(text).map_err(|_| {
            CommandFailure::configuration(format!(
                "invalid {flag} {text:?}: expected a duration such as 500ms"
            ))
        })
    };
    let timeout = |default| {
        parse("--drain-timeout", arguments.common.drain_timeout.as_deref().unwrap_or(default))
    };

    Ok(DrainPace {
        delay: parse("--drain-delay", &arguments.common.drain_delay)?,
        shutdown: timeout("15s")?,
        hot_restart: timeout("5m")?,
    })
}

fn read_label(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    Some((name.trim().to_string(), value.trim().to_string()))
}

fn read_relay(text: &str) -> Option<(String, SocketAddr)> {
    let (region, address) = read_label(text)?;
    Some((region, address.parse().ok()?)).filter(|(region, _)| !region.is_empty())
}

/// Warns if rules cannot select the region by its name.
fn warn_about_region_name(region: &str) {
    if !region.is_empty() && !can_name_region(region) {
        tracing::warn!(
            %region,
            "this region name cannot be used in a rule's nodes.regions; region names may only \
             contain letters, digits and -_./ and must start and end with a letter or digit"
        );
    }
}

/// Converts the flags to node options. The error lists all invalid flags together.
pub(super) fn node_options(
    arguments: &NodeArguments,
    joined: Option<Joined>,
) -> Result<NodeOptions, CommandFailure> {
    // Parse the flags, and note each invalid one.
    let mut wrong = Vec::new();
    let own = joined.as_ref().map(|joined| joined.identity.clone());
    let mut note = |what: String| wrong.push(what);

    let id = node_id(&arguments.id, own.as_ref().map(|own| own.name.as_str()), &mut note)?;
    let labels = parse_each(&arguments.common.labels, read_label, &mut note, |label| {
        format!("invalid --label {label:?}: expected NAME=VALUE")
    });
    let labels = with_host_label(labels, own.as_ref());

    let advertise = arguments.common.peer_advertise.as_deref().map(PeerAddr::parse);
    if advertise == Some(None) {
        note(
            "--peer-advertise must be http://ADDRESS:PORT, where ADDRESS is an IP address"
                .to_string(),
        );
    }
    let trusted = parse_each(&arguments.trust, PublicKey::parse, &mut note, |key| {
        format!("invalid --trust {key:?}: expected 64 hexadecimal digits")
    });
    let allow_targets = networks("--allow-target", &arguments.common.allow_target, &mut note);
    let relays = parse_each(&arguments.relays, read_relay, &mut note, |relay| {
        format!(
            "invalid --relay {relay:?}: expected REGION=ADDRESS:PORT, such as sin=10.2.0.5:7600"
        )
    });

    let traffic = arguments.common.traffic.options(&mut note);
    let control_certificates = arguments.common.control_certificate.read(&mut note);
    let distances = arguments.simulate.as_deref().map(read_distances);
    let distances = distances.and_then(|read| read.map_err(&mut note).ok());

    // Fail if any flag was invalid.
    let id = match id {
        Some(id) if wrong.is_empty() => id,
        _ => return Err(CommandFailure::configuration(wrong.join("\n"))),
    };

    // Derive the remaining values. The region in the certificate overrides `--region`.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = arguments.common.traffic_threads;
    let region = own.map_or_else(|| arguments.common.region.trim().to_string(), |own| own.region);
    warn_about_region_name(&region);

    let simulated_delay = distances.map(|it| it.delays_from(region.clone()));
    Ok(NodeOptions {
        release: RELEASE,
        id,
        region,
        zone: arguments.common.zone.trim().to_owned(),
        control_certificates,
        labels,
        listen: arguments.listen.clone(),
        traffic,
        traffic_threads: if threads == 0 { cores } else { threads },
        peer_listen: peer_listen(arguments, joined.is_some()),
        peer_advertise: advertise.flatten(),
        orchestrators: orchestrators(arguments, joined.as_ref()),
        seeds: entries(&arguments.seeds),
        neighbours: entries(&arguments.neighbours),
        near: arguments.near,
        far: arguments.far,
        data: arguments.data.clone(),
        rules: arguments.rules.clone(),
        trusted: trusted.into_iter().chain(joined.as_ref().map(|joined| joined.key)).collect(),
        token: token::read(arguments.token_file.as_deref())?,
        peer_auth: arguments.peer_auth,
        access_log: Some(Arc::new(arguments.common.access_log.open()?)),
        joined,
        allow_targets,
        local_targets: Arc::default(),
        relays,
        simulated_delay,
        simulated_identity: None,
        pace: Pace::default(),
    })
}

/// Returns the node's name from its certificate, or else from `--id`. Reports an invalid or
/// conflicting name to `note`.
fn node_id(
    given: &str,
    certified: Option<&str>,
    note: &mut impl FnMut(String),
) -> Result<Option<NodeId>, CommandFailure> {
    let name = certified.unwrap_or(given);
    if name.is_empty() {
        return Err(CommandFailure::usage(
            "--id is required unless the node joins with --join TOKEN",
        ));
    }

    let id = NodeId::parse(name);
    if certified.is_some() && !given.is_empty() && given != name {
        note(format!(
            "--id {given} does not match the name {name} in the node's token or certificate"
        ));
    }
    if id.is_none() {
        note(format!("invalid --id {given:?}: must match [a-z0-9-]{{1,63}}"));
    }
    Ok(id)
}

/// Returns the address of the peer port. The default is loopback, or all interfaces for a node with
/// a certificate.
fn peer_listen(arguments: &NodeArguments, has_joined: bool) -> SocketAddr {
    let ip = if has_joined { all_interfaces() } else { IpAddr::from([127, 0, 0, 1]) };
    arguments.peer_listen.unwrap_or(SocketAddr::from((ip, 7500)))
}

/// Returns the URLs of the orchestrators. The list of a joined node already includes
/// `--orchestrator`.
fn orchestrators(arguments: &NodeArguments, joined: Option<&Joined>) -> Vec<String> {
    joined.map_or_else(|| entries(&arguments.orchestrators), |it| it.orchestrators.clone())
}

/// Adds the machine's name as the label `host` if the node is a member of a group, because a
/// member's name does not show where it runs. A label that the operator has set takes precedence.
fn with_host_label(
    given: Vec<(String, String)>,
    own: Option<&Identity>,
) -> BTreeMap<String, String> {
    let mut labels: BTreeMap<String, String> = given.into_iter().collect();
    if own.is_some_and(|own| own.group().is_some())
        && labels.len() < limits::LABELS
        && let Some(host) = machine::host_name()
    {
        labels.entry("host".to_owned()).or_insert(host);
    }
    labels
}

fn read_distances(path: &Path) -> Result<Arc<SimulatedDistances>, String> {
    let text = text_file::read(path, limits::RULE_TEXT_BYTES)
        .map_err(|error| format!("--simulate {}: {error}", path.display()))?;
    SimulatedDistances::parse(&text, |text| parse_duration(text).ok())
        .map(Arc::new)
        .map_err(|error| format!("--simulate {}: {error}", path.display()))
}

/// The time from a second signal to the forced exit of the process. It lets the node close its
/// storage.
const FORCED_EXIT_DELAY: Duration = Duration::from_secs(2);
