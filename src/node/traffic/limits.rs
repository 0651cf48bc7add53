//! Limits on connections, requests and memory, and the task that watches memory.
//!
//! Connection limits keep the process below its limit of file descriptors. Each client connection
//! may need a second descriptor for a target, and some descriptors are reserved for the control
//! plane. One HTTP/2 client may need many target connections. When descriptors run short, idle
//! target connections are closed first; then new ones are refused.

use std::fs::read_to_string;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;
use tradewind_model::limits::REGEX_NODE_BYTES;
use tradewind_platform::{dns, os, ticks};
use tradewind_proxy::exchange::bounds::{
    Bounds, DEFAULT_STREAMS, IDLE_CONNECTIONS, KEEP_ALIVE, SPARE_CONNECTIONS,
};
use tradewind_proxy::exchange::shedding;
use tradewind_proxy::exchange::shedding::Shedding;
use tradewind_proxy::transport::buffers::Buffers;
use tradewind_proxy::transport::stalls::Stalls;
use tradewind_proxy::upstream::idle_budget::MaxIdle;
use tradewind_telemetry::clock::Clock;

use super::memory_pressure::{MemoryPressure, REFUSE_PERCENT};

/// The limits that the operator has set. `None` derives a limit from the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeLimits {
    /// Client connections, over all traffic threads.
    pub connections: Option<usize>,
    /// Concurrent requests of one client connection.
    pub streams: Option<u32>,
    /// Idle connections to targets, over all traffic threads.
    pub idle_connections: Option<usize>,
    /// Spare connections to targets, over all traffic threads.
    pub spare_connections: Option<usize>,
    /// Concurrent requests, over all traffic threads.
    pub requests: Option<u32>,
    /// Memory of the process, in bytes.
    pub memory: Option<u64>,
    /// Memory of the response cache, in bytes.
    pub cache: Option<u64>,
    /// Body of one request, in bytes.
    pub body: Option<u64>,
    /// Idle time after which a client connection is closed.
    pub idle: Option<Duration>,
    /// Whether HTTP/3 treats every lost packet as a sign of congestion.
    pub uses_plain_cubic: bool,
}

impl NodeLimits {
    /// Divides the limits among `threads` traffic threads, and returns the limits of one thread.
    pub(crate) fn bounds(&self, threads: usize) -> Bounds {
        let (limit, reserved) = descriptors();
        let default = (Bounds::default().connections * threads).min((limit - reserved) / 2);
        let connections = self.connections.unwrap_or(default);
        let connections = connections.div_ceil(threads).max(1);

        let head = self.idle.unwrap_or(KEEP_ALIVE);
        let body = self.body.unwrap_or(u64::MAX);
        // Limit descriptors as well as connections, because one HTTP/2 client may use several
        // target connections.
        let descriptors = RawFd::try_from(limit - reserved / 2).unwrap_or(RawFd::MAX);

        let share =
            self.memory_limit().unwrap_or(u64::MAX) / WINDOW_MEMORY_DIVISOR / threads as u64;
        let windows = u32::try_from(share).unwrap_or(u32::MAX);
        let pipes = MAX_PIPES.min(limit / DESCRIPTORS_PER_PIPE).div_ceil(threads);
        let idle_connections = self.max_idle(threads, limit);

        Bounds {
            connections,
            streams: self.streams.unwrap_or(DEFAULT_STREAMS),
            descriptors,
            idle_connections,
            node_spares: self.spare_connections.unwrap_or(SPARE_CONNECTIONS),
            pipes,
            body,
            head,
            windows,
            uses_plain_cubic: self.uses_plain_cubic,
            ..Bounds::default()
        }
    }

    /// Returns the limit on idle target connections for one of `threads` threads. `descriptors` is
    /// the process's limit on file descriptors.
    fn max_idle(&self, threads: usize, descriptors: usize) -> MaxIdle {
        if let Some(limit) = self.idle_connections {
            return MaxIdle::Fixed((limit / threads).max(1));
        }

        let default = IDLE_CONNECTIONS.max(IDLE_CONNECTIONS_PER_THREAD * threads);
        MaxIdle::AbovePeak(default.min(descriptors / 4) / threads)
    }

    /// Creates the load shedding state that all traffic threads share.
    pub(crate) fn shedding(&self) -> Arc<Shedding> {
        let buffers = self.memory_limit().map_or_else(Buffers::default, |memory| {
            Buffers::of(usize::try_from(memory / BUFFER_MEMORY_DIVISOR).unwrap_or(usize::MAX))
        });
        let mut shedding =
            Shedding::beyond(self.requests.unwrap_or(shedding::DEFAULT_MAX_REQUESTS), buffers);
        if let Some(limit) = self.memory_limit() {
            shedding.stalls = Arc::new(Stalls::within(limit, resident));
        }
        Arc::new(shedding)
    }

    /// The memory that the process may use, in bytes. `None` if it is neither configured nor
    /// detectable.
    pub(crate) fn memory_limit(&self) -> Option<u64> {
        self.memory.or_else(available)
    }

    /// The memory of the response cache, in bytes. It has a limit even if the process has none.
    pub(crate) fn cache_memory(&self) -> u64 {
        let memory = || self.memory.filter(|limit| *limit != u64::MAX).or_else(available);
        self.cache.unwrap_or_else(|| {
            memory().map_or(FALLBACK_CACHE_BYTES, |it| it / CACHE_MEMORY_DIVISOR)
        })
    }

    /// The memory limit for compiled path expressions, in bytes. Without it, a node could store
    /// more rules than it has memory to start with.
    pub(crate) fn expressions(&self) -> usize {
        let memory = self.memory_limit().unwrap_or(u64::MAX);
        usize::try_from(memory / 4).unwrap_or(usize::MAX).min(REGEX_NODE_BYTES)
    }

    /// Compares the memory of the process with its limit until the last request has ended.
    pub(crate) async fn watch_memory(
        self,
        shedding: Arc<Shedding>,
        clock: Clock,
        last_served: watch::Receiver<()>,
    ) {
        let Some(limit) = self.memory_limit() else { return };
        if limit != u64::MAX && os::proc_path("self").is_none() {
            tracing::warn!(
                "--max-memory limits only the cache and buffers: process memory can only be \
                 measured on Linux"
            );
        }

        watch(limit, resident, &shedding, clock, last_served).await;
    }
}

/// Polls the memory usage, and refuses requests when `MemoryPressure` decides so. Stalled responses
/// are ended before requests are refused.
async fn watch(
    limit: u64,
    read: impl Fn() -> Option<u64>,
    shedding: &Shedding,
    clock: Clock,
    mut last_served: watch::Receiver<()>,
) {
    let mut pressure = MemoryPressure::default();
    let stalls = &shedding.stalls;

    loop {
        stalls.read_memory();
        let used = read();
        // Decide whether to refuse requests. A failed measurement does not justify that, because it
        // may only mean that descriptors have run out.
        let refuse = used.is_some_and(|used| {
            if shedding.is_replaced.load(Relaxed) {
                stalls.make_room_for_successor(used, limit);
            }
            shedding.set_memory(used, limit / 100 * REFUSE_PERCENT);
            pressure.update(used, limit, clock.now())
        });

        // Pass the decision to the traffic threads, and log a change.
        if shedding.memory_is_short(refuse) {
            if refuse {
                tracing::warn!(used, limit, "refusing new requests because memory is low");
            } else {
                tracing::warn!(
                    used,
                    limit,
                    "load shedding stopped: memory usage has recovered, or shedding no longer \
                     frees memory"
                );
            }
        }

        let is_far_from_limit = used.is_some_and(|used| used.saturating_add(AMPLE_BYTES) < limit);
        tokio::select! {
            () = ticks::sleep(if is_far_from_limit { 2 * POLL_INTERVAL } else { POLL_INTERVAL }) => {}
            _ = last_served.changed() => return,
        }
    }
}

/// The descriptor limit of the process, and the part reserved for the control plane.
fn descriptors() -> (usize, usize) {
    let limit = rlimit::Resource::NOFILE.get().map_or(1_024, |(soft, _)| soft);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    (limit, RESERVED_DESCRIPTORS.min(limit / 4))
}

/// Resident memory of this process in bytes (proc(5)).
pub(crate) fn resident() -> Option<u64> {
    kib(&os::read_proc("self/status")?, "VmRSS:")
}

/// Limits the DNS lookups that run at once. Each takes a thread and a descriptor, and they must leave
/// enough of both for the rest of the process.
pub(crate) fn limit_dns_threads() {
    let tasks = cgroup_limit(&TASKS).and_then(|tasks| usize::try_from(tasks).ok());
    dns::system::limit_threads((tasks.unwrap_or(usize::MAX) / 2).min(descriptors().0 / 4));
}

/// The memory limit of the process's control groups, or the machine's memory, in bytes.
fn available() -> Option<u64> {
    let all = kib(&os::read_proc("meminfo")?, "MemTotal:")?;
    Some(cgroup_limit(&MEMORY).map_or(all, |limit| limit.min(all)))
}

/// The files that hold a limit in cgroups v1 and v2 (cgroups(7)).
struct CgroupLimit {
    controller: &'static str,
    file_v1: &'static str,
    file_v2: &'static str,
}

const MEMORY: CgroupLimit =
    CgroupLimit { controller: "memory", file_v1: "memory.limit_in_bytes", file_v2: "memory.max" };
const TASKS: CgroupLimit =
    CgroupLimit { controller: "pids", file_v1: "pids.max", file_v2: "pids.max" };

/// The lowest value of a limit among the process's control groups.
fn cgroup_limit(limit: &CgroupLimit) -> Option<u64> {
    let groups = os::read_proc("self/cgroup").unwrap_or_default();
    let files = limit_files(&groups, limit).into_iter();
    // Skip a group without a limit, whose file holds a word instead of a number.
    files.filter_map(|path| read_to_string(path).ok()?.trim().parse().ok()).min()
}

/// The limit files of the process's control groups and of their parents. Inside a container the
/// process's own group is the root.
fn limit_files(groups: &str, limit: &CgroupLimit) -> Vec<String> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (root, name) = match controllers {
            "" => ("/sys/fs/cgroup".to_string(), limit.file_v2),
            _ if controllers == limit.controller => {
                (format!("/sys/fs/cgroup/{controllers}"), limit.file_v1)
            }
            _ => continue,
        };

        let mut path = path.trim_end_matches('/');
        loop {
            files.push(format!("{root}{path}/{name}"));
            let Some(up) = path.rfind('/') else { break };
            path = &path[..up];
        }
    }
    files
}

/// Reads a line such as `VmRSS:   123 kB`, in bytes.
fn kib(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1_024)
}

/// Descriptors reserved for the control plane: peers, streams and files.
const RESERVED_DESCRIPTORS: usize = 512;
/// The default limit on idle target connections grows by this much per thread on a node with very
/// many threads. Each thread needs its own connections to every busy target.
const IDLE_CONNECTIONS_PER_THREAD: usize = 256;
/// Pipes for splicing, over all threads: half of what Linux allows a user by default
/// (`fs.pipe-user-pages-soft`).
const MAX_PIPES: usize = 128;
/// The number of pipes is limited to the process's descriptor limit divided by this number.
const DESCRIPTORS_PER_PIPE: usize = 128;
/// Buffered bodies may use the memory limit divided by this number.
const BUFFER_MEMORY_DIVISOR: u64 = 8;
/// HTTP/2 flow control windows may grow by the memory limit divided by this number.
const WINDOW_MEMORY_DIVISOR: u64 = 8;
/// By default, the cache may use the memory limit divided by this number.
const CACHE_MEMORY_DIVISOR: u64 = 8;
/// The default size of the cache if the system does not report how much memory it has.
const FALLBACK_CACHE_BYTES: u64 = 256 << 20;
/// While more than this many bytes are free, memory is polled half as often.
const AMPLE_BYTES: u64 = 768 << 20;
/// Interval between memory readings.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn cgroup_limits_include_parent_groups() {
        assert_eq!(
            limit_files("0::/system.slice/edge.service\n", &MEMORY),
            [
                "/sys/fs/cgroup/system.slice/edge.service/memory.max",
                "/sys/fs/cgroup/system.slice/memory.max",
                "/sys/fs/cgroup/memory.max",
            ]
        );
        assert_eq!(limit_files("0::/\n", &MEMORY), ["/sys/fs/cgroup/memory.max"]);

        assert_eq!(
            limit_files("4:memory:/a\n3:cpu,cpuacct:/a\n", &MEMORY),
            [
                "/sys/fs/cgroup/memory/a/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
            ]
        );

        assert_eq!(limit_files("4:memory:/\n3:pids:/\n", &TASKS), ["/sys/fs/cgroup/pids/pids.max"]);
        assert!(limit_files("odd", &MEMORY).is_empty());
    }

    #[test]
    fn flow_control_windows_get_one_eighth_of_memory() {
        let with = |memory| NodeLimits { memory: Some(memory), ..NodeLimits::default() };
        assert_eq!(with(256 << 20).bounds(2).windows, 16 << 20);
        assert_eq!(with(u64::MAX).bounds(2).windows, u32::MAX);
    }

    #[test]
    fn idle_connection_limit_is_split_across_threads() {
        let default = NodeLimits::default();
        assert_eq!(default.max_idle(2, 1 << 20), MaxIdle::AbovePeak(2_048));
        assert_eq!(default.max_idle(64, 1 << 20), MaxIdle::AbovePeak(256));
        assert_eq!(default.max_idle(4, 1_024), MaxIdle::AbovePeak(64));
        let configured = NodeLimits { idle_connections: Some(1_000), ..default };
        assert_eq!(configured.max_idle(16, 1_024), MaxIdle::Fixed(62));
        assert_eq!(configured.max_idle(2_000, 1_024), MaxIdle::Fixed(1));
    }

    #[test]
    fn reads_memory_usage_from_system() {
        assert_eq!(kib("VmPeak:  9 kB\nVmRSS:\t   123 kB\n", "VmRSS:"), Some(123 << 10));
        assert_eq!(kib("VmRSS: much\n", "VmRSS:"), None);
        if cfg!(target_os = "linux") {
            assert!(resident().is_some_and(|used| used > 1 << 20));
            assert!(available().is_some_and(|limit| limit > 1 << 20));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_memory_reading_does_not_stop_requests_or_monitoring() {
        let (readings, shedding) = (Cell::new(0), Shedding::default());
        let (served, last_served) = watch::channel(());
        let served = Cell::new(Some(served));
        let read = || {
            readings.set(readings.get() + 1);
            match readings.get() {
                1 => return Some(95),
                2 => assert!(!shedding.memory_is_short(true), "memory was short"),
                3 => {
                    assert!(!shedding.memory_is_short(false), "a failed reading ends refusal");
                    return Some(96);
                }
                _ => {
                    assert!(!shedding.memory_is_short(true), "the next reading counts");
                    drop(served.take());
                }
            }
            None
        };

        watch(100, read, &shedding, Clock::new(), last_served).await;
        assert_eq!(readings.get(), 4);
    }

    #[test]
    fn cache_size_defaults_to_one_eighth_of_memory() {
        let size =
            |memory, cache| NodeLimits { memory, cache, ..NodeLimits::default() }.cache_memory();
        assert_eq!(size(Some(8 << 30), None), 1 << 30);
        assert_eq!(size(Some(8 << 30), Some(0)), 0);
        assert_eq!(size(Some(u64::MAX), None), size(None, None));
    }

    #[test]
    fn connection_limit_is_split_across_threads() {
        let configured = NodeLimits { connections: Some(10), ..NodeLimits::default() };
        assert_eq!(configured.bounds(4).connections, 3);
        assert_eq!(configured.bounds(16).connections, 1);
        let derived = NodeLimits::default().bounds(1).connections;
        assert!((1..=50_000).contains(&derived), "{derived}");
    }
}
