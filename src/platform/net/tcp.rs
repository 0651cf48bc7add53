//! Socket options for connections of clients and to targets.

use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

/// Enables TCP keep-alive probes (RFC 9293, section 3.8.4): the kernel ends a connection whose peer
/// does not respond. Without them a tunnel to a machine that is gone would stay open for ever. The
/// process is not woken for the probes. Accepted connections inherit the options from their
/// listener (Linux).
pub fn enable_keep_alive(socket: impl AsFd) {
    // Where an option is not supported the system's default applies.
    let _ = sockopt::set_tcp_keepidle(&socket, PROBE_AFTER);
    let _ = sockopt::set_tcp_keepintvl(&socket, PROBE_EACH);
    let _ = sockopt::set_tcp_keepcnt(&socket, PROBES);
    let _ = sockopt::set_socket_keepalive(&socket, true);
}

/// Ends connections whose peer has not acknowledged sent bytes for as long as unanswered probes take:
/// probes are only sent while there are none, and the kernel repeats these for a quarter of an hour.
/// For clients only: it also ends a connection whose peer reads nothing, which a target may do for
/// longer.
pub(crate) fn limit_unacknowledged(socket: impl AsFd) {
    let timeout = (PROBE_AFTER + PROBE_EACH * PROBES).as_millis() as u32;
    let _ = sockopt::set_tcp_user_timeout(&socket, timeout);
}

/// Silence before the first probe: less than the minutes after which firewalls and load balancers
/// forget a connection.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// Time between probes without a response.
const PROBE_EACH: Duration = Duration::from_secs(15);
/// Probes without a response that end the connection: two minutes after the last segment.
const PROBES: u32 = 4;
#[cfg(test)]
pub(crate) const PROBED: (bool, Duration, Duration, u32) = (true, PROBE_AFTER, PROBE_EACH, PROBES);
