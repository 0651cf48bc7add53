//! `tradewind node`: from flags to a running node, and its signals.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::node_arguments::NodeArguments;
use super::traffic::{each, networks};
use super::values::entries;
use crate::console::failure::Failure;
use crate::console::runtime::{Command, Signals, control_runtime, wait_for};
use crate::console::token;
use crate::control_port::background;
use crate::engine::config::Pace;
use crate::identity::grant::Grant;
use crate::identity::name::Identity;
use crate::lab::distances::Distances;
use crate::model::ids::{NodeId, PeerAddr};
use crate::model::key::PublicKey;
use crate::node::joined::Joined;
use crate::node::lifecycle::hand_over::{self, HandoverSocket, TakeError};
use crate::node::{Node, NodeError, NodeOptions, rules_file};
use crate::proxy::listener::sockets::all_interfaces;
use crate::schema::quantity::parse_duration;
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::{logs, service};
use crate::tls::store::Certificates;
use crate::wire::file_text;
use crate::wire::rules::schema::can_name_region;

/// `tradewind node`.
pub(crate) fn run(arguments: NodeArguments) -> Result<(), Failure> {
    // Before the settings are read, which warns of those that are ignored.
    logs::begin("info");
    let options = node_options(&arguments, membership(&arguments)?)?;
    let pace = drain_pace(&arguments)?;
    let path = arguments.hand_over;
    let failed = |what: &str, error: std::io::Error| {
        Failure::failed(format!("{what}: {error}")).next("check the process that runs already")
    };
    let (rules, data) = (options.rules.clone(), options.data.clone());
    let prepare = || rules.as_deref().map_or(Ok(()), rules_file::check);
    let (before, inherited) = hand_over::sockets(path.as_deref(), options.traffic.http3, prepare)
        .map_err(|error| match error {
        TakeError::Unprepared(why) => {
            let file = rules.as_deref().unwrap_or(Path::new("")).display();
            Failure::configuration(format!("the rules file {file} cannot be loaded"))
                .evidence(why)
                .next("correct it and start again; the running process keeps serving")
        }
        TakeError::Io(error) => failed("the running process does not hand over its sockets", error),
    })?;
    // One thread: see `node/blocking.rs`.
    run_to_end(1, options, async move |options| {
        let mut signals = Signals::new()?;
        // A wrong path is reported before the node serves anything.
        let handover = path.as_deref().map(HandoverSocket::make).transpose().map_err(|error| {
            Failure::configuration(format!("cannot listen on the socket of --hand-over: {error}"))
        })?;
        let running = tokio::select! {
            biased;
            // A process that ends before it serves does not replace the running one.
            () = signals.ended() => return Ok(()),
            started = Node::start_with(options, inherited, before.as_ref(), async {}) => started,
        };
        let running = running.map_err(|error| match error {
            NodeError::Settings(_) => Failure::configuration(error.to_string()),
            NodeError::NoRules => {
                Failure::configuration(format!("this process does not take over: {error}"))
                    .evidence(format!("--data is {}", data.display()))
                    .next("give it the directory of the running process, which keeps serving")
            }
            other => Failure::failed(format!("the node cannot start: {other}")),
        })?;
        tracing::info!(
            traffic = ?running.traffic_addrs(), peer = %running.peer_addr(), "the node is up"
        );
        if let Some(before) = before
            && let Err(error) = before.replaced()
        {
            running.shutdown(Duration::ZERO, pace.1, CancellationToken::new()).await;
            return Err(failed("the replaced process did not end", error));
        }
        let handover = handover.and_then(HandoverSocket::open);
        service::notify(&service::ready());
        serve(running, handover, signals, pace).await;
        Ok(())
    })
}

/// Serves until a signal arrives or a new process takes over through `handover`; then drains.
pub(super) async fn serve(
    running: Node,
    handover: Option<UnixListener>,
    mut signals: Signals,
    pace: (Duration, Duration),
) {
    let (leaving, hurry) = (CancellationToken::new(), CancellationToken::new());
    let signalled = async {
        tokio::select! {
            () = signals.ended() => service::notify("STOPPING=1"),
            () = leaving.cancelled() => {}
        }
        leaving.cancel();
        signals.ended().await;
        hurry.cancel();
        tokio::time::sleep(LAST_MOMENT).await;
    };
    tokio::select! {
        () = running.serve(handover.as_ref(), pace, &leaving, &hurry) => {}
        () = signalled => {}
    }
}

/// Runs a process with a node of these options, with so many threads for control tasks. Tasks that
/// are left when it ends are dropped, such as a name lookup or a hand-over that another process began
/// and did not continue.
pub(super) fn run_to_end(
    threads: usize,
    options: NodeOptions,
    work: impl AsyncFnOnce(NodeOptions) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (runtime, log) = (control_runtime(threads)?, options.access_log.clone());
    let work = async {
        let certificates = options.traffic.certificates.clone();
        background::spawn(reread_on_hangup(options.access_log.clone(), certificates));
        work(options).await
    };
    let done = runtime.block_on(Box::pin(work) as Command<'_>);
    runtime.shutdown_background();
    // Also after a failure: requests may have been served before it.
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
                tracing::error!(%why, "cannot read the certificates; keeping the previous ones");
            }
            Ok(Ok(_)) => tracing::info!("reloaded the certificates"),
            Err(_) => return,
        }
    }
}

/// How long the node is unready before it refuses connections, and how long requests and
/// connections may then take to finish.
pub(super) fn drain_pace(arguments: &NodeArguments) -> Result<(Duration, Duration), Failure> {
    let parse = |flag: &str, text: &str| {
        parse_duration(text).map_err(|_| {
            Failure::configuration(format!("{flag} {text:?} is not a duration such as 500ms"))
        })
    };
    Ok((
        parse("--drain-delay", &arguments.common.drain_delay)?,
        parse("--drain-timeout", &arguments.common.drain_timeout)?,
    ))
}

fn read_label(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    Some((name.trim().to_string(), value.trim().to_string()))
}

fn read_relay(text: &str) -> Option<(String, SocketAddr)> {
    let (region, address) = read_label(text)?;
    Some((region, address.parse().ok()?)).filter(|(region, _)| !region.is_empty())
}

/// Typed settings, or all problems of the given ones.
pub(super) fn node_options(
    arguments: &NodeArguments,
    joined: Option<Joined>,
) -> Result<NodeOptions, Failure> {
    let mut wrong = Vec::new();
    let own = joined.as_ref().map(|joined| joined.identity.clone());
    let mut note = |what: String| wrong.push(what);
    let id = node_id(&arguments.id, own.as_ref().map(|own| own.name.as_str()), &mut note)?;
    let labels = each(&arguments.common.labels, read_label, &mut note, |label| {
        format!("--label {label:?} is not NAME=VALUE")
    });
    let advertise = arguments.common.peer_advertise.as_deref().map(PeerAddr::parse);
    if advertise == Some(None) {
        note("--peer-advertise is not http://ADDRESS:PORT with an address literal".to_string());
    }
    let trusted = each(&arguments.trust, PublicKey::parse, &mut note, |key| {
        format!("--trust {key:?} is not 64 hexadecimal digits")
    });
    let allow_targets = networks("--allow-target", &arguments.common.allow_target, &mut note);
    let relays = each(&arguments.relays, read_relay, &mut note, |relay| {
        format!("--relay {relay:?} is not REGION=ADDRESS:PORT, such as sin=10.2.0.5:7600")
    });
    let traffic = arguments.common.traffic.options(&mut note);
    let distances = match arguments.simulate.as_deref().map(read_distances) {
        None => None,
        Some(Ok(distances)) => Some(distances),
        Some(Err(why)) => {
            note(why);
            None
        }
    };
    let (Some(id), true) = (id, wrong.is_empty()) else {
        return Err(Failure::configuration(wrong.join("\n")));
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = arguments.common.traffic_threads;
    let region = own.map_or_else(|| arguments.common.region.trim().to_string(), |own| own.region);
    if !region.is_empty() && !can_name_region(&region) {
        tracing::warn!(
            %region,
            "rules cannot select this region in nodes.regions: it has other characters than letters, \
             digits and, inside, -_./"
        );
    }
    let simulated_delay = distances.map(|it| it.delays_from(region.clone()));
    Ok(NodeOptions {
        id,
        region,
        labels: labels.into_iter().collect(),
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
        access_log: access_log(&arguments.common.access_log)?,
        joined,
        allow_targets,
        local_targets: Arc::default(),
        relays,
        simulated_delay,
        pace: Pace::default(),
    })
}

/// The name in the certificate, or the given one.
fn node_id(
    given: &str,
    certified: Option<&str>,
    note: &mut impl FnMut(String),
) -> Result<Option<NodeId>, Failure> {
    let name = certified.unwrap_or(given);
    if name.is_empty() {
        return Err(Failure::usage("--id is missing: give the node a name, or --join TOKEN"));
    }
    let id = NodeId::parse(name);
    if certified.is_some() && !given.is_empty() && given != name {
        note(format!("--id {given}: this node joined as {name}"));
    }
    if id.is_none() {
        note(format!("--id {given:?} is not [a-z0-9-]{{1,63}}"));
    }
    Ok(id)
}

/// The default is on loopback, and on all interfaces for a node with a certificate.
fn peer_listen(arguments: &NodeArguments, has_joined: bool) -> SocketAddr {
    let ip = if has_joined { all_interfaces() } else { IpAddr::from([127, 0, 0, 1]) };
    arguments.peer_listen.unwrap_or(SocketAddr::from((ip, 7500)))
}

fn orchestrators(arguments: &NodeArguments, joined: Option<&Joined>) -> Vec<String> {
    let given = entries(&arguments.orchestrators);
    match joined {
        Some(joined) if given.is_empty() => vec![format!("http://{}", joined.address)],
        _ => given,
    }
}

/// The membership of a node that has joined, or joins now.
fn membership(arguments: &NodeArguments) -> Result<Option<Joined>, Failure> {
    let mut joined = None;
    let token = arguments.join.as_deref().map(join_token);
    wait_for(async {
        let opened = Joined::open(&arguments.data, token.as_deref()).await;
        joined = opened.map_err(|why| {
            Failure::failed("the node cannot join the cluster")
                .evidence(why)
                .next("make another token: tradewind join-token --id NAME --region REGION")
        })?;
        Ok(())
    })?;
    if let Some(joined) = &joined {
        warn_of_ignored(arguments, token.as_deref(), &joined.identity);
    }
    Ok(joined)
}

/// The token of `--join`: what stands there, in the file of that name, or in standard input. A node that
/// has joined needs none, so the file may be gone.
fn join_token(given: &str) -> String {
    let read = match given {
        "-" => std::io::read_to_string(std::io::stdin()),
        path => std::fs::read_to_string(path),
    };
    read.map_or_else(|_| given.to_owned(), |text| text.trim().to_owned())
}

/// A node that has joined keeps its name, region and cluster, whatever its command says.
fn warn_of_ignored(arguments: &NodeArguments, token: Option<&str>, own: &Identity) {
    let wanted = token.and_then(Grant::parse).map(|grant| grant.identity);
    let is_other =
        |it: &Identity| (it.cluster, &it.name, &it.region) != (own.cluster, &own.name, &own.region);
    if let Some(wanted) = wanted.filter(is_other) {
        tracing::warn!(
            joined = %own.name, region = %own.region, cluster = %own.cluster.short(),
            token = %wanted.name, token_region = %wanted.region, token_cluster = %wanted.cluster.short(),
            "the token of --join is ignored: this data directory belongs to a node that has joined; \
             start a new node with another --data"
        );
    }
    let region = arguments.common.region.trim();
    if !region.is_empty() && region != own.region {
        tracing::warn!(region, certified = %own.region, "--region is ignored: the certificate has another");
    }
}

fn access_log(path: &Path) -> Result<Option<Arc<AccessLog>>, Failure> {
    let path = match path.to_str() {
        Some("off" | "false") => {
            let opened = AccessLog::unwritten();
            let opened = opened.map_err(|error| Failure::failed(format!("no thread: {error}")))?;
            return Ok(Some(Arc::new(opened)));
        }
        Some("on" | "true") => Path::new("-"),
        _ => path,
    };
    let opened = AccessLog::open(path).map_err(|error| {
        Failure::configuration(format!("--access-log {}: {error}", path.display()))
    })?;
    Ok(Some(Arc::new(opened)))
}

fn read_distances(path: &Path) -> Result<Arc<Distances>, String> {
    let read = std::fs::read(path).map_err(|error| error.to_string()).and_then(file_text::decode);
    let text = read.map_err(|error| format!("--simulate {}: {error}", path.display()))?;
    Distances::parse(&text, |text| parse_duration(text).ok())
        .map(Arc::new)
        .map_err(|error| format!("--simulate {}: {error}", path.display()))
}

/// From a second signal to the end of the process, whatever still runs: time to close the disk.
const LAST_MOMENT: Duration = Duration::from_secs(2);
