//! `--check`: stands in for the steps of a start that bind ports and create files.
//!
//! Settings are not validated here. A start and `--check` build the same options, and pass them to
//! the same checks, so a new check belongs to the options of the node or the orchestrator.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::{fs, io};

use rustix::fs::{Access, access};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_node::NodeOptions;
use tradewind_orchestrator::OrchestratorOptions;
use tradewind_platform::net::sockets::all_interfaces;

/// Checks the directories and the ports of the servers in one process, and reports success. Needs a
/// runtime.
pub(super) fn dry_run(
    node: Option<&NodeOptions>,
    orchestrator: Option<&OrchestratorOptions>,
) -> Result<(), CommandFailure> {
    let mut control = Vec::new();
    let mut traffic = Vec::new();

    if let Some(options) = orchestrator {
        check_directory("--data", &options.data, true)?;
        if let Some(keys) = &options.keys {
            check_directory("--keys", keys, false)?;
        }
        options.dry_run().map_err(invalid)?;
        control.extend([options.grpc_listen, options.http_listen]);
    }

    if let Some(options) = node {
        check_directory("--data", &options.data, false)?;
        options.check_data().map_err(invalid)?;
        control.push(options.peer_listen);
        traffic = options.traffic_addresses();
    }

    check_ports(&control, &traffic)?;
    say!("the settings are valid");
    Ok(())
}

pub(super) fn invalid(error: impl std::error::Error) -> CommandFailure {
    CommandFailure::configuration(error.to_string())
}

/// Checks that a directory exists or can be created. Unless `is_written` is set, a directory that
/// already has files may be read-only.
fn check_directory(flag: &str, path: &Path, is_written: bool) -> Result<(), CommandFailure> {
    let try_out = || -> io::Result<()> {
        let path = std::path::absolute(path)?;
        let mut ancestors = path.ancestors();
        let existing = ancestors.find(|it| it.symlink_metadata().is_ok()).unwrap_or(&path);
        if existing != path {
            // Only an attempt shows whether a file system accepts new directories.
            let probe = existing.join(format!(".tradewind-check-{}", std::process::id()));
            return fs::create_dir(&probe).and_then(|()| fs::remove_dir(&probe));
        }

        let is_empty = fs::read_dir(&path)?.next().is_none();
        if is_written || is_empty {
            access(&path, Access::WRITE_OK)?;
        }
        Ok(())
    };

    try_out().map_err(|error| {
        CommandFailure::configuration(format!("cannot use {flag} {}: {error}", path.display()))
    })
}

/// Checks that the machine has all addresses, and that no control port overlaps another port. The
/// ports themselves are left alone, because the running server has them.
fn check_ports(control: &[SocketAddr], traffic: &[SocketAddr]) -> Result<(), CommandFailure> {
    for (index, address) in control.iter().enumerate() {
        let mut others = control[..index].iter().chain(traffic);
        if others.any(|other| covers(address, other) || covers(other, address)) {
            return Err(CommandFailure::configuration(format!("two listeners use {address}")));
        }
    }

    for address in control.iter().chain(traffic) {
        let mut any_port = *address;
        any_port.set_port(0);
        TcpListener::bind(any_port).map_err(|error| {
            CommandFailure::configuration(format!("cannot listen on {address}: {error}"))
        })?;
    }
    Ok(())
}

/// Whether a socket at `wider` also gets the connections for `other`.
fn covers(wider: &SocketAddr, other: &SocketAddr) -> bool {
    let has_family =
        wider.is_ipv4() == other.is_ipv4() || wider.is_ipv6() && all_interfaces().is_ipv6();
    wider.port() != 0
        && wider.port() == other.port()
        && (wider.ip() == other.ip() || wider.ip().is_unspecified() && has_family)
}
