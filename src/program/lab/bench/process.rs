//! A child process of a benchmark, with its resource usage and its log.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tradewind_client::failure::CommandFailure;
use tradewind_platform::os;

use crate::lab::load::{AnyError, LoadClientPool};

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running program. Its resource usage is summed over all its descendants. Dropping this value
/// stops the program.
pub(super) struct Process {
    name: String,
    child: Child,
    /// The file that receives the program's standard error.
    said: PathBuf,
}

impl Process {
    /// Starts `command`. Standard error goes to a file in `directory`, and standard output is
    /// discarded.
    pub(super) fn start(
        name: &str,
        command: Command,
        directory: &Path,
    ) -> Result<Process, AnyError> {
        Process::start_with_output(name, command, directory, Stdio::null())
    }

    /// Starts `command`. Standard error goes to a file in `directory`, and standard output to
    /// `output`.
    pub(super) fn start_with_output(
        name: &str,
        mut command: Command,
        directory: &Path,
        output: Stdio,
    ) -> Result<Process, AnyError> {
        let fail = |error| format!("failed to start {name}: {error}");
        let said = directory.join("said");
        let errors = std::fs::File::create(&said).map_err(fail)?;
        let quiet = command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = quiet.spawn().map_err(fail)?;
        Ok(Process { name: name.to_string(), child, said })
    }

    /// Builds the error for a program that did not start, with the last line of its log.
    fn startup_failure(&self) -> CommandFailure {
        let said = self.read_log();
        let failure = CommandFailure::failed(format!("{} did not become ready", self.name));
        match said.trim().lines().last() {
            Some(last) => failure.evidence(last),
            None => failure,
        }
    }

    /// Waits until `clients` get a good response. Fails if the process exits first.
    pub(super) async fn wait_until_up(
        &self,
        clients: &LoadClientPool,
    ) -> Result<(), CommandFailure> {
        let is_up = tokio::select! {
            is_up = clients.wait_until_answered() => is_up,
            () = self.exited() => false,
        };
        if is_up { Ok(()) } else { Err(self.startup_failure()) }
    }

    /// Returns once the process has ended. Does not reap it, so that `child` can still read the
    /// exit status.
    async fn exited(&self) {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None)) {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// Returns everything that the program has written to standard error.
    pub(super) fn read_log(&self) -> String {
        std::fs::read(&self.said).map_or(String::new(), |it| String::from_utf8_lossy(&it).into())
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// User and system time, in seconds.
    pub(super) fn cpu_seconds(&self) -> f64 {
        self.sum_over_tree(cpu_seconds)
    }

    pub(super) fn resident_kib(&self) -> f64 {
        self.sum_over_tree(|pid| status(pid, "VmRSS:"))
    }

    pub(super) fn threads(&self) -> f64 {
        self.sum_over_tree(|pid| status(pid, "Threads:"))
    }

    /// The number of open files and sockets.
    pub(super) fn descriptors(&self) -> f64 {
        self.sum_over_tree(|pid| os::list_proc(&format!("{pid}/fd")).len() as f64)
    }

    pub(super) fn kill(&mut self) {
        // Errors are ignored, because the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits for the process to exit. Kills it after two seconds.
    pub(super) fn end(&mut self) {
        // Do not signal a process that has ended, because its id may already belong to another one.
        if !self.is_running() {
            return;
        }

        let _ = Command::new("kill").arg(self.child.id().to_string()).status();
        for _ in 0..100 {
            if !self.is_running() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }

        self.kill();
    }

    /// Sums `metric` over the process and all of its descendants.
    fn sum_over_tree(&self, metric: impl Fn(u32) -> f64) -> f64 {
        let mut left = vec![self.child.id()];
        let mut sum = 0.0;
        while let Some(pid) = left.pop() {
            sum += metric(pid);
            let children = format!("{pid}/task/{pid}/children");
            let text = os::read_proc(&children).unwrap_or_default();
            left.extend(text.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
        }
        sum
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGTERM comes first, so that a master process stops its workers.
        self.end();
    }
}

/// The CPU time of a process's current threads, from the nanoseconds in the first field of
/// `schedstat`. Returns 0 if the kernel does not report it.
fn cpu_seconds(pid: u32) -> f64 {
    let nanos = os::list_proc(&format!("{pid}/task")).into_iter().filter_map(|thread| {
        let text = std::fs::read_to_string(thread.join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<f64>().ok()
    });
    nanos.sum::<f64>() / 1e9
}

/// A number in a process's status (proc(5)).
fn status(pid: u32, name: &str) -> f64 {
    let text = os::read_proc(&format!("{pid}/status")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn measures_resource_usage_of_child_process() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo here >&2; exec sleep 60"]);
        let mut process = Process::start("sh", command, directory.path()).unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        while process.read_log().is_empty() || process.cpu_seconds() == 0.0 {
            assert!(Instant::now() < deadline, "{} {}", process.read_log(), process.cpu_seconds());
            std::thread::yield_now();
        }
        assert!(process.is_running() && process.resident_kib() > 0.0 && process.threads() >= 1.0);
        assert!(process.descriptors() >= 3.0);
        process.end();
        assert!(!process.is_running());
        assert!(process.startup_failure().to_string().contains("here"));
    }

    #[tokio::test(start_paused = true)]
    async fn detects_child_process_exit() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sleep");
        command.arg("600");
        let mut process = Process::start("sleep", command, directory.path()).unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(5), process.exited()).await.is_err());
        process.child.kill().unwrap();
        process.exited().await;
        assert!(!process.is_running());
    }
}
