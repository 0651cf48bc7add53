//! The processes of the binary that is trained: an orchestrator, two nodes, and commands.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::AnyError;
use crate::client::Ports;
use crate::origin::Origins;
use crate::tls::Identity;

/// For a process to start or to end.
const PROCESS_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Rules for hosts that get no requests. They fill the route table and train the control plane.
const TENANTS: usize = 300;
const NODES: [(&str, &str); 2] = [
    ("quiet", "--access-log off --traffic-threads 1"),
    ("logging", "--access-log access.log --traffic-threads 2"),
];

pub(crate) struct Fleet {
    binary: PathBuf,
    /// The working directory of all processes.
    folder: PathBuf,
    counts: Option<PathBuf>,
    /// The flag with which nodes and commands reach the orchestrator.
    orchestrator_flag: String,
    servers: Vec<Server>,
}

struct Server {
    name: &'static str,
    process: Child,
    /// The port with `/readyz` and `/metrics`.
    http: SocketAddr,
}

impl Fleet {
    pub(crate) fn new(binary: PathBuf, folder: PathBuf, counts: Option<PathBuf>) -> Fleet {
        Fleet { binary, folder, counts, orchestrator_flag: String::new(), servers: Vec::new() }
    }

    /// Returns when the rules are active at all nodes.
    pub(crate) async fn start(
        &mut self,
        identity: &Identity,
        origins: &Origins,
    ) -> Result<Vec<Ports>, AnyError> {
        fs::create_dir(&self.folder)?;
        let Identity { certificate_pem, key_pem, .. } = identity;
        fs::write(self.folder.join("ca.pem"), certificate_pem)?;
        fs::write(self.folder.join("server.pem"), format!("{certificate_pem}{key_pem}"))?;
        let rules = include_str!("rules.yaml")
            .replace("$FIRST", &origins.plain[0].to_string())
            .replace("$SECOND", &origins.plain[1].to_string())
            .replace("$THIRD", &origins.plain[2].to_string())
            .replace("$SECURE", &origins.secure.to_string());
        fs::write(self.folder.join("rules.yaml"), rules)?;

        let [grpc, http] = free_addresses()?;
        self.orchestrator_flag = format!("--orchestrator http://{grpc}");
        let arguments = format!("orchestrator --grpc-listen {grpc} --http-listen {http}");
        self.serve("orchestrator", &arguments, http).await?;
        self.run("apply rules.yaml").await?;
        let mut nodes = Vec::new();
        for (name, own) in NODES {
            let [plain, secure, peer] = free_addresses()?;
            let arguments = format!(
                "node --id {name} --data {name} {own} {} --peer-listen {peer} --listen {plain} \
                 --listen-tls {secure} --http3 --certificate server.pem --target-ca ca.pem \
                 --max-memory 4GiB --drain-timeout 2s",
                self.orchestrator_flag
            );
            self.serve(name, &arguments, peer).await?;
            nodes.push(Ports { plain, secure });
        }
        self.apply_tenants(TENANTS, origins.plain[0]).await?;
        Ok(nodes)
    }

    /// Changes rules, purges the cache and reads the state, as operators and monitoring do.
    pub(crate) async fn operate(&self, origins: &Origins) -> Result<(), AnyError> {
        for count in [1, 2, 3, 5, 20, TENANTS] {
            self.apply_tenants(count, origins.plain[1 + count % 2]).await?;
            for server in &self.servers {
                get(server.http, "/metrics").await?;
            }
        }
        self.run("purge https://static.example.test/icons/1/900.ico --wait").await?;
        self.run("purge --host static.example.test --tag assets --wait").await?;
        self.run("rule list").await?;
        self.run("status").await
    }

    /// A process writes its counts when it exits normally, so each one is asked to end.
    pub(crate) async fn stop(mut self) -> Result<(), AnyError> {
        while let Some(Server { name, mut process, .. }) = self.servers.pop() {
            let pid = process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
            kill_process(pid.ok_or(format!("{name} has ended early"))?, Signal::TERM)?;
            let status = tokio::time::timeout(PROCESS_TIMEOUT, process.wait()).await;
            let status = status.map_err(|_| format!("{name} does not end"))??;
            if !status.success() {
                return Err(format!("{name} ended with {status}").into());
            }
            if let Some(counts) = &self.counts {
                let file = counts.join(format!("{name}.profraw"));
                if !fs::metadata(&file).is_ok_and(|file| file.len() > 0) {
                    return Err(format!("{name} wrote no counts to {}", file.display()).into());
                }
            }
        }
        Ok(())
    }

    async fn apply_tenants(&self, count: usize, target: SocketAddr) -> Result<(), AnyError> {
        let rule = |number| {
            let hosts = [format!("tenant-{number}.test"), format!("*.tenant-{number}.test")];
            serde_json::json!({ "id": format!("tenant-{number}"), "data": {
                "match": { "hosts": hosts, "any": [{ "path": { "prefix": "/shop" } }] },
                "targets": [{ "url": format!("http://{target}") }],
            }})
        };
        let rules: Vec<_> = (0..count).map(rule).collect();
        fs::write(self.folder.join("tenants.json"), serde_json::to_vec(&rules)?)?;
        self.run("apply tenants.json --wait=all --timeout 2m").await
    }

    async fn serve(
        &mut self,
        name: &'static str,
        arguments: &str,
        http: SocketAddr,
    ) -> Result<(), AnyError> {
        let log = File::create(self.folder.join(format!("{name}.log")))?;
        let mut command = self.command(name, arguments)?;
        let mut process = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        let deadline = Instant::now() + PROCESS_TIMEOUT;
        while let Err(error) = get(http, "/readyz").await {
            if process.try_wait()?.is_some() || Instant::now() > deadline {
                return Err(format!("{name} did not start: {error}").into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.servers.push(Server { name, process, http });
        Ok(())
    }

    async fn run(&self, arguments: &str) -> Result<(), AnyError> {
        let arguments = format!("{arguments} {}", self.orchestrator_flag);
        // With %m, the commands add up their counts in one file.
        let output = self.command("commands-%m", &arguments)?.output().await?;
        if output.status.success() {
            return Ok(());
        }
        let printed = [output.stdout, output.stderr].concat();
        Err(format!("`tradewind {arguments}` failed: {}", String::from_utf8_lossy(&printed)).into())
    }

    /// The command sees none of the caller's variables and saved clusters.
    fn command(&self, name: &str, arguments: &str) -> Result<Command, AnyError> {
        let mut command = Command::new(std::path::absolute(&self.binary)?);
        command.args(arguments.split_whitespace()).current_dir(&self.folder);
        command.env_clear().env("HOME", &self.folder).stdin(Stdio::null()).kill_on_drop(true);
        // The instrumented binary is linked without optimisation, so its stack frames are larger.
        command.env("RUST_MIN_STACK", (32 << 20).to_string());
        if let Some(counts) = &self.counts {
            let file = std::path::absolute(counts)?.join(format!("{name}.profraw"));
            command.env("LLVM_PROFILE_FILE", file);
        }
        Ok(command)
    }
}

/// Different loopback addresses that are free for both TCP and UDP.
fn free_addresses<const N: usize>() -> Result<[SocketAddr; N], AnyError> {
    let mut addresses = [SocketAddr::from(([127, 0, 0, 1], 0)); N];
    let mut probes = Vec::new();
    for address in &mut addresses {
        while address.port() == 0 {
            let probe = TcpListener::bind(*address)?;
            if UdpSocket::bind(probe.local_addr()?).is_ok() {
                *address = probe.local_addr()?;
            }
            probes.push(probe);
        }
    }
    Ok(addresses)
}

/// Fails unless the response is a 200.
async fn get(address: SocketAddr, path: &str) -> Result<(), AnyError> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    tokio::time::timeout(PROCESS_TIMEOUT, stream.read_to_string(&mut response)).await??;
    if response.starts_with("HTTP/1.1 200 ") {
        return Ok(());
    }
    Err(format!("{path} at {address} answered {response}").into())
}
