//! Notifies a service manager that this process is ready or stopping (systemd's notify protocol).
//!
//! Does nothing without `NOTIFY_SOCKET` in the environment.

use std::os::unix::net::UnixDatagram;

use crate::os;

/// The notification that this process is ready. It includes the process id, which changes with a
/// hot restart.
pub fn ready() -> String {
    format!("READY=1\nMAINPID={}", std::process::id())
}

/// Sends the state to the service manager, if there is one.
pub fn notify(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&path.to_string_lossy(), state) {
        tracing::warn!(%error, "cannot notify the service manager (NOTIFY_SOCKET)");
    }
}

fn send(path: &str, state: &str) -> std::io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    match path.strip_prefix('@') {
        Some(name) => socket.send_to_addr(state.as_bytes(), &os::abstract_address(name)?)?,
        None => socket.send_to(state.as_bytes(), path)?,
    };
    Ok(())
}
