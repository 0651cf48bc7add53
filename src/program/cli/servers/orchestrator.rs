//! `tradewind orchestrator`, and the subcommands that maintain its data.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_client::runtime::{Signals, run_control, wait_for};
use tradewind_client::{local_data, token};
use tradewind_orchestrator::{Orchestrator, OrchestratorOptions, offline_admin};
use tradewind_platform::net::sockets::all_interfaces;
use tradewind_platform::os::service;

use super::orchestrator_arguments::{OrchestratorArguments, OrchestratorCommand};
use super::token_secrets::reconciler::TokenReconciler;
use super::{inherited_sockets, validation};
use crate::build_info::{begin_server_log, local_orchestrator};
use crate::cli::rules::recovery;

pub(crate) fn run(arguments: OrchestratorArguments) -> Result<(), CommandFailure> {
    if let Some(command) = arguments.command {
        return run_command(command);
    }

    begin_server_log();
    let options = options(&arguments)?;
    let token_reconciler = token_reconciler(&arguments)?;
    if arguments.check {
        return wait_for(async { validation::dry_run(None, Some(&options)) });
    }

    let inherited = inherited_sockets()?;
    run_control(async move {
        let mut signals = Signals::new()?;
        let running = tokio::select! {
            started = Orchestrator::start_with(options, inherited) => started,
            // Startup may wait for etcd, so a signal has to interrupt it.
            () = signals.ended() => return Ok(()),
        };
        let running = running.map_err(|error| {
            CommandFailure::failed(format!("failed to start the orchestrator: {error}"))
        })?;

        // Run until a signal arrives, and renew the tokens of `--token-secret` meanwhile.
        service::notify(&service::ready());
        match token_reconciler {
            Some(reconciler) => tokio::select! {
                () = signals.ended() => {}
                never = reconciler.run(&arguments.token_secrets, &running) => match never {},
            },
            None => signals.ended().await,
        }

        // Shut down. A second signal ends the wait.
        service::notify("STOPPING=1");
        tokio::select! {
            () = running.shutdown() => {}
            () = signals.ended() => {}
        }
        Ok(())
    })
}

/// Validates the flags, and converts them to options.
fn options(arguments: &OrchestratorArguments) -> Result<OrchestratorOptions, CommandFailure> {
    let token = token::read(arguments.token_file.as_deref())?;
    let store = arguments.store.as_deref().filter(|store| !store.is_empty());
    let store = store.map(|store| arguments.etcd.options(store)).transpose()?;
    let acme = arguments.acme.settings()?;
    let notify = arguments.notify.webhook()?;

    let mut wrong = Vec::new();
    let traces = arguments.traces.options(&mut |what| wrong.push(what));
    let control_certificates = arguments.control_certificate.read(&mut |what| wrong.push(what));
    if !wrong.is_empty() {
        return Err(CommandFailure::configuration(wrong.join("\n")));
    }

    // Listen on loopback by default, and on all interfaces with `--advertise`.
    let loopback = IpAddr::from([127, 0, 0, 1]);
    let ip = if arguments.advertise.is_some() { all_interfaces() } else { loopback };
    let or_default =
        |given: Option<SocketAddr>, port: u16| given.unwrap_or(SocketAddr::from((ip, port)));

    Ok(OrchestratorOptions {
        grpc_listen: or_default(arguments.grpc_listen, 7400),
        http_listen: or_default(arguments.http_listen, 7401),
        keys: arguments.keys.clone(),
        cluster: arguments.cluster.clone(),
        token,
        // A shared store means several orchestrators. More frequent beacons let nodes notice a
        // failed one sooner, and switch to another.
        beacon_interval: Duration::from_millis(if store.is_some() { 500 } else { 1_000 }),
        store,
        traces,
        advertise: arguments.advertise.clone(),
        rollouts: arguments.rollouts.clone(),
        acme,
        control_certificates,
        notify,
        ..local_orchestrator(&arguments.data)
    })
}

/// Creates the reconciler that renews the tokens in Kubernetes Secrets. Returns `None` without
/// `--token-secret`.
fn token_reconciler(
    arguments: &OrchestratorArguments,
) -> Result<Option<TokenReconciler>, CommandFailure> {
    if arguments.token_secrets.is_empty() {
        return Ok(None);
    }
    if arguments.advertise.is_none() {
        let cause =
            "--token-secret requires an advertised address to embed in the generated tokens";
        return Err(CommandFailure::usage(cause).next("add --advertise HOST"));
    }

    TokenReconciler::new(&arguments.data, None).map(Some)
}

fn run_command(command: OrchestratorCommand) -> Result<(), CommandFailure> {
    match command {
        OrchestratorCommand::Move(arguments) => wait_for(arguments.run()),
        OrchestratorCommand::Recover(arguments) => wait_for(recovery::run(arguments)),
        OrchestratorCommand::Backup { to, data } => {
            offline_admin::back_up(&local_data::or_found(data), &to)
                .map_err(|error| CommandFailure::failed(format!("the backup failed: {error}")))?;
            say!(
                "saved the backup to {}; also back up cluster.key, and authority.key if it exists",
                to.display()
            );
            Ok(())
        }
        OrchestratorCommand::Keys { data } => {
            let key = offline_admin::show_key(&local_data::or_found(data)).map_err(|error| {
                CommandFailure::failed(format!("failed to read the cluster key: {error}"))
            })?;
            say!("{key}");
            Ok(())
        }
    }
}
