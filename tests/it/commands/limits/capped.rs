//! Runs the binary in a temporary directory, with caps on its memory and CPU time.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::harness::{DEADLINE, Process, binary, eventually, free_ports, http, isolated};

/// The cap on a process's heap and stacks. Unlike a cap on its address space, this ignores what an
/// allocator only reserves.
const MEMORY_BYTES: usize = 1 << 30;
/// The cap on a process's CPU time: several times what a debug binary needs for the slowest case.
const CPU_SECONDS: u32 = 120;

/// Whether an input was accepted, or else the message of the refusal.
pub(super) type Outcome = Result<(), String>;

pub(super) struct Sandbox {
    directory: TempDir,
}

/// A node or an orchestrator, which ends when this is dropped.
pub(super) struct Server {
    /// The node's peer port, or the orchestrator's gRPC port.
    pub address: SocketAddr,
    _process: Process,
}

impl Sandbox {
    pub(super) fn new() -> Sandbox {
        Sandbox { directory: tempfile::tempdir().unwrap() }
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    /// Creates a file of zeros that takes no space on the disk.
    pub(super) fn sparse(&self, name: &str, bytes: usize) {
        File::create(self.directory.path().join(name)).unwrap().set_len(bytes as u64).unwrap();
    }

    /// Runs a command to its end. Its words are separated by spaces.
    pub(super) fn run(&self, line: &str) -> Outcome {
        let output = self.command(line).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(()),
            Some(_) => Err(message.into_owned()),
            // Reaching a cap ends the process with a signal, which must not pass for a refusal.
            None => Err(output.status.to_string()),
        }
    }

    pub(super) fn validate(&self, text: &str) -> Outcome {
        self.write("rules.yaml", text);
        self.run("validate rules.yaml")
    }

    pub(super) fn node(&self) -> Server {
        let ports = free_ports(2);
        let (traffic, address) = (ports[0], ports[1]);
        let line = format!(
            "node --id a --data node --traffic-threads 1 --listen {traffic} --peer-listen {address}"
        );
        let process = Process::of(self.command(&line));
        eventually(DEADLINE, "the node responds", || http(address, "GET", "/livez", None));
        Server { address, _process: process }
    }

    pub(super) fn orchestrator(&self, flags: &str) -> Server {
        let ports = free_ports(2);
        let (address, http) = (ports[0], ports[1]);
        let line = format!(
            "orchestrator --data orchestrator --grpc-listen {address} --http-listen {http} {flags}"
        );
        let process = Process::of(self.command(&line));
        eventually(DEADLINE, "the orchestrator listens", || TcpStream::connect(address).ok());
        Server { address, _process: process }
    }

    /// Runs a command as the operator of a new fleet with certificates.
    pub(super) fn operate(&self, line: &str) -> Outcome {
        let orchestrator = self.orchestrator("--advertise 127.0.0.1");
        let token = "orchestrator/operator.token";
        let url = format!("https://{}", orchestrator.address);
        let flags = format!("--orchestrator {url} --token-file {token}");
        eventually(DEADLINE, "the fleet is ready", || self.run(&format!("status {flags}")).ok());
        self.run(&format!("{line} {flags}"))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = isolated("prlimit");
        command.arg(format!("--data={MEMORY_BYTES}")).arg(format!("--cpu={CPU_SECONDS}"));
        command.arg("--core=0").arg(binary().get_program()).args(line.split_whitespace());
        command.current_dir(&self.directory).env("HOME", self.directory.path());
        command.stdin(Stdio::null());
        command
    }
}
