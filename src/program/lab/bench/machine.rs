//! Reads the machine's load, and assigns its CPUs. The proxy gets one CPU, and the clients and the
//! origin another, so that they never compete.

use tokio::runtime::Handle;
use tradewind_client::output::say;
use tradewind_platform::os;

use crate::lab::load::AnyError;

/// The load average of the last minute, where the system reports it.
pub(super) fn load() -> String {
    let text = os::read_proc("loadavg").unwrap_or_default();
    text.split_whitespace().next().unwrap_or("?").to_string()
}

/// Seconds of processor time that the host of a virtual machine has given to others (steal in
/// proc_stat(5)); 0 where the system does not report it.
pub(super) fn stolen() -> f64 {
    let text = os::read_proc("stat").unwrap_or_default();
    let ticks = text.split_ascii_whitespace().nth(8).and_then(|steal| steal.parse::<f64>().ok());
    // USER_HZ is 100, whatever the kernel's own clock rate.
    ticks.unwrap_or(0.0) / 100.0
}

/// Runs `start` on a thread that is pinned to the first CPU. Processes that it starts inherit the
/// pinning.
pub(super) fn on_first_cpu<R: Send>(start: impl FnOnce() -> R + Send) -> R {
    let starting = || {
        match os::usable_processors()[..] {
            // If this fails, all processes share the processors, which affects every proxy alike.
            [first, _, ..] => drop(os::pin_thread(first)),
            _ => say!("not enough CPUs for pinning: the proxies share their CPU with the clients"),
        }
        start()
    };

    std::thread::scope(|scope| match scope.spawn(starting).join() {
        Ok(started) => started,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

/// Starts the runtime for the clients and the origin. Its only thread is pinned to the last CPU,
/// and runs until the process ends.
pub(super) fn runtime_on_last_cpu() -> Result<Handle, AnyError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();

    let run = move || {
        if let [_, .., last] = os::usable_processors()[..] {
            let _ = os::pin_thread(last);
        }
        runtime.block_on(std::future::pending::<()>());
    };

    std::thread::Builder::new().name("clients".to_string()).spawn(run)?;
    Ok(handle)
}
