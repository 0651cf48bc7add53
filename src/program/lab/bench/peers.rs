//! Starts the benchmarked proxies from their descriptions.
//!
//! A description is a TOML file with a name, a command, files and environment variables. The
//! descriptions of well-known proxies are built in. Each run fills in these placeholders:
//!
//! - `{listen}`, `{tls_listen}`, `{control}` and `{origin}` are addresses. Each also exists with
//!   the suffixes `_host` and `_port`.
//! - `{certificate}` and `{key}` are PEM files, and `{both}` is one file with both.
//! - `{access_log}` and `{dir}` are the proxy's log file and folder.
//! - A line of a file with `{target}` or `{target_port}` is repeated for each origin, whose index
//!   is `{number}`. `{priority}` is 0 for a primary, and grows with each further pair of origins.
//!   `{backup}` is `backup` unless the origin is a primary.
//!
//! With `--work site`, `{site.KEY}` expands to an entry of the table `site`. In other workloads it
//! expands to the entry of `without_site`, or to nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_platform::storage::text_file;

use super::certificate::BenchCertificate;
use super::process::Process;
use crate::lab::load::AnyError;
use crate::lab::ports::free_ports;

/// How a proxy is started.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Description {
    pub(super) name: String,
    command: Vec<String>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    files: BTreeMap<String, String>,
    /// The settings for `--work site`. Empty if the proxy lacks a feature that the site needs.
    #[serde(default)]
    site: BTreeMap<String, String>,
    #[serde(default)]
    without_site: BTreeMap<String, String>,
    /// The description as it was written, with its comments.
    #[serde(skip)]
    pub(super) text: String,
    /// The number of origins at the start of the list that are primaries.
    #[serde(skip)]
    pub(super) primaries: usize,
}

/// A running proxy in a benchmark. Dropping this value stops its process.
pub(super) struct RunningProxy {
    pub(super) at: SocketAddr,
    /// The proxy's TLS address, if it has one.
    pub(super) tls: Option<SocketAddr>,
    pub(super) process: Process,
}

/// The file in a proxy's folder that gets its access log and its standard output.
const ACCESS_LOG: &str = "access.log";

impl Description {
    pub(super) fn read(path: &Path) -> Result<Description, AnyError> {
        let shown = path.display();
        let text =
            text_file::read(path, RULE_TEXT_BYTES).map_err(|error| format!("{shown}: {error}"))?;
        Description::parse(&text, &shown.to_string())
    }

    /// Parses a description. `from` names its source in error messages.
    pub(super) fn parse(text: &str, from: &str) -> Result<Description, AnyError> {
        let invalid = |reason: String| CommandFailure::configuration(format!("{from}: {reason}"));
        let parsed: Description = toml::from_str(text).map_err(|it| invalid(it.to_string()))?;
        check_name(&parsed.name).map_err(invalid)?;
        Ok(Description { text: text.to_string(), ..parsed })
    }

    /// The description of the Tradewind build at `program`.
    pub(super) fn ours(name: &str, program: &Path) -> Result<Description, AnyError> {
        check_name(name).map_err(CommandFailure::usage)?;
        let mut ours = Description::parse(include_str!("peers/tradewind.toml"), "Tradewind")?;
        ours.name = name.to_string();
        ours.command[0] = program.display().to_string();
        Ok(ours)
    }

    /// Whether the description has settings for `--work site`.
    pub(super) fn has_site(&self) -> bool {
        !self.site.is_empty()
    }

    /// The path of the proxy's access log, if the proxy was started below `directory`.
    pub(super) fn access_log(&self, directory: &Path) -> PathBuf {
        directory.join(&self.name).join(ACCESS_LOG)
    }

    /// Keeps the descriptions whose program is installed, and prints the names of the others.
    pub(super) fn installed(all: Vec<Description>) -> Vec<Description> {
        let is_installed = |description: &Description| {
            let there = description.program().is_some();
            if !there {
                say!("{:11}is not installed: SKIPPED", description.name);
            }
            there
        };
        all.into_iter().filter(is_installed).collect()
    }

    fn program(&self) -> Option<PathBuf> {
        let name = Path::new(self.command.first()?);
        if name.components().count() > 1 {
            return name.is_file().then(|| name.to_path_buf());
        }

        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
    }

    /// Starts the proxy in front of `origins`. It gets its own folder below `directory`, and uses
    /// the certificate in `directory`.
    pub(super) fn start(
        &self,
        directory: &Path,
        origins: &[SocketAddr],
    ) -> Result<RunningProxy, AnyError> {
        self.start_with(&self.without_site, directory, origins)
    }

    /// Like `start`, but with the settings for `--work site`.
    pub(super) fn start_site(
        &self,
        directory: &Path,
        origin: SocketAddr,
    ) -> Result<RunningProxy, AnyError> {
        self.start_with(&self.site, directory, &[origin])
    }

    fn start_with(
        &self,
        settings: &BTreeMap<String, String>,
        directory: &Path,
        origins: &[SocketAddr],
    ) -> Result<RunningProxy, AnyError> {
        let own = directory.join(&self.name);
        std::fs::create_dir_all(&own)?;
        let identity = BenchCertificate::within(directory)?;
        let log = self.access_log(directory);
        let [at, tls, control] = free_ports()?;
        let addresses =
            [("listen", at), ("tls_listen", tls), ("control", control), ("origin", origins[0])];

        // Replace the placeholders in a text with the values of this run.
        let fill = |text: &str| {
            let mut text = text.to_string();
            for key in self.site.keys() {
                let setting = settings.get(key).map_or("", String::as_str);
                text = text.replace(&format!("{{site.{key}}}"), setting);
            }
            for (name, at) in addresses {
                text = text
                    .replace(&format!("{{{name}}}"), &at.to_string())
                    .replace(&format!("{{{name}_host}}"), &at.ip().to_string())
                    .replace(&format!("{{{name}_port}}"), &at.port().to_string());
            }
            text.replace("{dir}", &own.display().to_string())
                .replace("{access_log}", &log.display().to_string())
                .replace("{certificate}", &identity.certificate.display().to_string())
                .replace("{key}", &identity.key.display().to_string())
                .replace("{both}", &identity.both.display().to_string())
        };

        // Write the proxy's files, and start it.
        for (name, text) in &self.files {
            std::fs::write(own.join(name), fill(&expand_targets(text, origins, self.primaries)))?;
        }

        let program = self.program().ok_or("a required program is not installed")?;
        let mut command = Command::new(program);
        command.args(self.command.iter().skip(1).map(|argument| fill(argument)));
        command.envs(self.env.iter().map(|(name, value)| (name, fill(value))));
        let output = File::options().create(true).append(true).open(&log)?;
        let process = Process::start_with_output(&self.name, command, &own, output.into())?;

        // The proxy serves TLS only if its description uses that address.
        let mut texts = self.command.iter().chain(self.env.values()).chain(self.files.values());
        let tls = texts.any(|text| text.contains("{tls_listen")).then_some(tls);
        Ok(RunningProxy { at, tls, process })
    }
}

/// Checks that a proxy's name can also be the name of its folder.
fn check_name(name: &str) -> Result<(), String> {
    if name.starts_with('.') || name.is_empty() || name.contains('/') {
        return Err(format!("{name:?} is not a valid directory name"));
    }
    Ok(())
}

/// Repeats each line that has a target placeholder once for each target.
fn expand_targets(text: &str, targets: &[SocketAddr], primaries: usize) -> String {
    let lines = text.split_inclusive('\n').flat_map(|line| {
        let times = if line.contains("{target}") || line.contains("{target_port}") {
            targets.len()
        } else {
            1
        };
        (0..times).map(move |number| {
            let line = line.replace("{target}", &targets[number].to_string());
            let line = line.replace("{target_port}", &targets[number].port().to_string());
            let priority = number.checked_sub(primaries).map_or(0, |further| 1 + further / 2);
            line.replace("{number}", &number.to_string())
                .replace("{priority}", &priority.to_string())
                .replace("{backup}", if priority == 0 { "" } else { "backup" })
        })
    });
    lines.collect()
}

impl RunningProxy {
    /// Starts a Tradewind node with `rules` and one traffic thread, and returns it with the address
    /// of its peer port. The node is named after its directory. `program` selects another build.
    pub(super) fn node(
        program: Option<&Path>,
        directory: &Path,
        rules: &str,
        settings: &[&str],
    ) -> Result<(RunningProxy, SocketAddr), AnyError> {
        std::fs::create_dir_all(directory)?;
        let file = directory.join("rules.yaml");
        std::fs::write(&file, rules)?;

        let [at, control] = free_ports()?;
        let own = std::env::current_exe()?;
        let id = directory.file_name().unwrap_or_default().to_string_lossy().replace('_', "-");
        let mut command = Command::new(program.unwrap_or(&own));
        command.args(["node", "--id", &id, "--traffic-threads", "1"]);
        command.args(["--listen", &at.to_string(), "--peer-listen", &control.to_string()]);
        command.arg("--data").arg(directory.join("node"));
        command.arg("--rules").arg(&file).args(settings);

        let process = Process::start("the node", command, directory)?;
        Ok((RunningProxy { at, tls: None, process }, control))
    }
}

/// Builds a rule for `host` with these targets. An empty `host` matches all hosts.
pub(super) fn rule(id: &str, host: &str, targets: &[SocketAddr]) -> String {
    let hosts =
        if host.is_empty() { String::new() } else { format!("match: {{ hosts: [{host}] }}, ") };
    let targets: Vec<String> =
        targets.iter().map(|at| format!("{{ url: \"http://{at}\" }}")).collect();
    format!("---\nid: {id}\ndata: {{ {hosts}targets: [{}] }}\n", targets.join(", "))
}

/// The built-in descriptions of well-known proxies.
pub(super) const KNOWN: [&str; 7] = [
    include_str!("peers/nginx.toml"),
    include_str!("peers/haproxy.toml"),
    include_str!("peers/envoy.toml"),
    include_str!("peers/caddy.toml"),
    include_str!("peers/traefik.toml"),
    include_str!("peers/sozu.toml"),
    include_str!("peers/pingora.toml"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_proxy_description_reports_file_and_key() {
        assert!(KNOWN.iter().all(|text| Description::parse(text, "here").is_ok()));
        let failed = Description::parse("name = 'x'\ncomand = []\n", "here").unwrap_err();
        assert!(failed.to_string().contains("here"), "{failed}");
        assert!(failed.to_string().contains("comand"), "{failed}");
    }

    #[test]
    fn site_placeholders_apply_only_to_site_benchmark() {
        let text = "name = 'x'\ncommand = ['true']\nfiles.f = '{site.a} {site.b}'\n\
                    site = { a = 'on', b = '{origin}' }\nwithout_site.a = 'off'\n";
        let description = Description::parse(text, "here").unwrap();
        let (directory, origin) = (tempfile::tempdir().unwrap(), "127.0.0.9:99".parse().unwrap());
        let written = || std::fs::read_to_string(directory.path().join("x/f")).unwrap();
        description.start(directory.path(), &[origin]).unwrap();
        assert_eq!(written(), "off ");
        description.start_site(directory.path(), origin).unwrap();
        assert_eq!(written(), "on 127.0.0.9:99");
    }

    #[test]
    fn substitutes_placeholders_in_proxy_config() {
        let directory = tempfile::tempdir().unwrap();
        let text = "name = 'x'\ncommand = ['sh', '-c', 'cat {dir}/f >&2']\n[files]\n\
                    f = '''\n{origin_host}:{origin_port} {certificate}\n{number} {target}\n'''\n";
        let description = Description::parse(text, "here").unwrap();
        let origins = ["127.0.0.9:99".parse().unwrap(), "127.0.0.9:98".parse().unwrap()];

        let peer = description.start(directory.path(), &origins).unwrap();
        assert_eq!(peer.tls, None);

        let written = std::fs::read_to_string(directory.path().join("x/f")).unwrap();
        let lines: Vec<&str> = written.lines().collect();
        let certificate = lines[0].strip_prefix("127.0.0.9:99 ").unwrap();
        assert!(Path::new(certificate).exists(), "{certificate}");
        assert_eq!(lines[1..], ["0 127.0.0.9:99", "1 127.0.0.9:98"]);
    }
}
