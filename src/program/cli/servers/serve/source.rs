//! Builds the rules of `tradewind serve` from its flags and its rules file. Also finds their
//! loopback targets, which the node has to allow, and the hosts that need certificates.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_node::watched_file::WatchedFile;
use tradewind_orchestrator::{AcmeSettings, certifiable_name};
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json};
use tradewind_rules::syntax::read_state::IsStored;
use tradewind_rules::syntax::section::Normal;

use crate::cli::rules::rule_files;

/// The sources of the rules of `serve`: the flags `--from` and `--to`, and the file of `--rules`.
pub(super) struct RuleSource {
    of_flags: Option<ParsedRule>,
    file: Option<(PathBuf, WatchedFile)>,
    acme: Option<AcmeSettings>,
}

impl RuleSource {
    pub(super) fn new(
        from: &[String],
        to: &[String],
        host_header: Option<&str>,
        file: Option<PathBuf>,
        acme: Option<&AcmeSettings>,
    ) -> Result<RuleSource, CommandFailure> {
        let of_flags = rule_of_flags(from, to, host_header)?;
        if let (Some(flags), Some(acme)) = (&of_flags, acme) {
            check_hosts(&flags.rule.hosts, acme)?;
        }
        if let Some(directory) = file.as_ref().filter(|path| path.is_dir()) {
            let directory = directory.display();
            let apply = SuggestedCommand::new("apply").operand(&directory);
            return Err(CommandFailure::configuration(format!(
                "--rules {directory} is a directory"
            ))
            .next(format!("pass a single file, or run `{apply}` after startup")));
        }

        let file = file.map(|path| (path.clone(), WatchedFile::new(path)));
        Ok(RuleSource { of_flags, file, acme: acme.cloned() })
    }

    pub(super) fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|(path, _)| path.as_path())
    }

    /// Returns the initial rules.
    pub(super) async fn first(
        &mut self,
        is_stored: IsStored,
    ) -> Result<Vec<ParsedRule>, CommandFailure> {
        let Some((path, file)) = &mut self.file else { return self.with_flags(Vec::new()) };
        let rules = rule_files::read_content(path, file.next_content().await, &is_stored, true)?;
        self.with_flags(rules)
    }

    /// Waits for the rules file to change, and returns all rules. Never returns if there is no
    /// file.
    pub(super) async fn next(
        &mut self,
        is_stored: IsStored,
    ) -> Result<Vec<ParsedRule>, CommandFailure> {
        let Some((path, file)) = &mut self.file else { return std::future::pending().await };
        let rules = rule_files::read_content(path, file.next_content().await, &is_stored, false)?;
        self.with_flags(rules)
    }

    fn with_flags(&self, mut rules: Vec<ParsedRule>) -> Result<Vec<ParsedRule>, CommandFailure> {
        if self.of_flags.is_some() && rules.iter().any(|rule| rule.id.as_str() == FLAGS_RULE_ID) {
            let cause = format!(
                "the --rules file uses the rule id {FLAGS_RULE_ID}, which is reserved for --to"
            );
            return Err(CommandFailure::configuration(cause).next("rename the rule"));
        }

        rules.extend(self.of_flags.clone());
        rule_files::warn(&rules);
        Ok(rules)
    }

    /// Returns the hosts of these rules for which to order certificates. Logs the hosts that cannot
    /// get one.
    pub(super) fn certified_hosts(&self, rules: &[ParsedRule]) -> Vec<String> {
        let Some(acme) = &self.acme else { return Vec::new() };

        let mut names = Vec::new();
        let hosts = rules.iter().flat_map(|rule| rule.rule.named_hosts()).map(|host| host.normal());
        for host in hosts.collect::<BTreeSet<_>>() {
            match certified_name(&host, acme) {
                Ok(name) => names.extend(name),
                Err(why) => tracing::warn!(why, "skipping certificate order for host"),
            }
        }
        names
    }

    /// Resolves the targets of `--to`, and returns their loopback addresses for the node to allow.
    ///
    /// Names in the rules file are not resolved, because anyone who controls their DNS could direct
    /// requests to other ports of this machine.
    pub(super) fn resolved_targets(&self) -> Vec<SocketAddr> {
        let targets = self.of_flags.iter().flat_map(|flags| flags.rule.targets());
        let resolved = targets.filter_map(|target| {
            (target.address.host.as_str(), target.address.port).to_socket_addrs().ok()
        });
        resolved.flatten().filter(|address| address.ip().is_loopback()).collect()
    }
}

/// The targets of a rule that are written as an address on the loopback, or as `localhost`.
pub(super) fn loopback_targets(rule: &Rule) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for address in rule.written_targets().iter().map(|target| &target.address) {
        let ips: Vec<IpAddr> = match address.literal() {
            Some(ip) => vec![ip.to_canonical()],
            None if address.host == "localhost" => {
                vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            }
            None => Vec::new(),
        };
        let on_loopback = ips.into_iter().filter(IpAddr::is_loopback);
        found.extend(on_loopback.map(|ip| SocketAddr::new(ip, address.port)));
    }
    found
}

/// The rule that sends the requests for all hosts of `--from` to all targets of `--to`.
fn rule_of_flags(
    from: &[String],
    to: &[String],
    host_header: Option<&str>,
) -> Result<Option<ParsedRule>, CommandFailure> {
    if from.len() > 1 && to.len() > 1 {
        let cause = "--from and --to define a single rule and cannot be repeated to define more";
        return Err(CommandFailure::usage(cause).next(
            "to route hosts to different targets, use a rules file with --rules FILE; for shared \
             targets, use comma-separated lists: --from A,B --to X,Y",
        ));
    }

    // Without `--to` there is no rule, so the other two flags must be absent too.
    let hosts = entries(from);
    let targets = entries(to);
    if targets.is_empty() {
        if host_header.is_some() {
            return Err(CommandFailure::usage("--host-header applies only to --to")
                .next("set hostHeader in the rules file instead"));
        }
        if hosts.is_empty() {
            return Ok(None);
        }
        return Err(CommandFailure::usage("--from needs a target").next("add --to 127.0.0.1:PORT"));
    }

    // Build the rule as JSON.
    let targets = targets.iter().map(|target| json!({ "url": target_url(target) }));
    let mut data = json!({ "targets": targets.collect::<Vec<Value>>() });
    if !hosts.is_empty() {
        data["match"] = json!({ "hosts": hosts });
    }
    if let Some(whose) = host_header {
        data["hostHeader"] = json!(whose);
    }

    // Validate the rule, and attribute each problem to its flag.
    rule_data_from_json(FLAGS_RULE_ID, &data).map(Some).map_err(|problems| {
        let lines = problems.list().iter().map(|problem| {
            let flag = if problem.pointer.contains("/match") { "--from" } else { "--to" };
            let hint = problem.hint.as_ref().map_or(String::new(), |hint| format!(" ({hint})"));
            format!("{flag}: {}{hint}", problem.detail)
        });
        CommandFailure::configuration(lines.collect::<Vec<String>>().join("\n"))
    })
}

fn entries(lists: &[String]) -> Vec<&str> {
    let entries = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    entries.filter(|entry| !entry.is_empty()).collect()
}

/// Completes a target of `--to` to a URL. The scheme defaults to `http`, and the host to
/// `127.0.0.1`.
fn target_url(target: &str) -> String {
    let port = target.trim_prefix(':');
    if port.bytes().all(|byte| byte.is_ascii_digit()) {
        format!("http://127.0.0.1:{port}")
    } else if target.contains("://") {
        target.to_owned()
    } else {
        format!("http://{target}")
    }
}

/// Refuses hosts of `--from` for which no certificate can be ordered. Their clients would be
/// redirected to an HTTPS that never works.
fn check_hosts(hosts: &[HostPattern], acme: &AcmeSettings) -> Result<(), CommandFailure> {
    if hosts.is_empty() && acme.ask.is_none() {
        return Err(CommandFailure::usage("--acme requires a host name for the certificate")
            .next("add --from shop.example.com"));
    }

    for host in hosts {
        certified_name(&host.normal(), acme).map_err(|why| {
            CommandFailure::configuration(format!("--from {why}")).next(
                "omit --acme to serve this host over plain HTTP or with your own --certificate",
            )
        })?;
    }
    Ok(())
}

/// Returns the name for which to order a host's certificate, or `None` for a wildcard whose
/// certificates are ordered on demand.
fn certified_name(host: &str, acme: &AcmeSettings) -> Result<Option<String>, String> {
    let name = certifiable_name(host)?;
    if !name.starts_with('*') || acme.dns_hook.is_some() {
        Ok(Some(name))
    } else if acme.ask.is_some() {
        Ok(None)
    } else {
        Err(format!("wildcard host {host} requires --acme-dns-hook or --acme-ask"))
    }
}

/// The id of the rule that `--from` and `--to` define.
const FLAGS_RULE_ID: &str = "serve";

#[cfg(test)]
mod tests {
    use super::*;

    fn source(from: &[&str], to: &[&str], has_acme: bool) -> Result<RuleSource, String> {
        let owned = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
        let acme = has_acme.then(|| AcmeSettings::at("https://ca.invalid/dir".to_owned()));
        RuleSource::new(&owned(from), &owned(to), None, None, acme.as_ref())
            .map_err(|it| it.to_string())
    }

    #[test]
    fn parses_target_shorthands_and_detects_loopback_targets() {
        let to = ["3000, :3001,localhost:3002", "https://[::1]:3003", "192.0.2.1:80,app.example"];
        let source = source(&["Shop.Example.com,www.example.com"], &to, true).unwrap();
        let rules = source.with_flags(Vec::new()).unwrap();
        assert_eq!(rules[0].rule.targets().len(), 6);
        let found: Vec<String> =
            loopback_targets(&rules[0].rule).iter().map(ToString::to_string).collect();
        let expected =
            ["127.0.0.1:3000", "127.0.0.1:3001", "127.0.0.1:3002", "[::1]:3002", "[::1]:3003"];
        assert_eq!(found, expected);
        assert_eq!(source.certified_hosts(&rules), ["shop.example.com", "www.example.com"]);
    }

    #[test]
    fn invalid_serve_flags_produce_actionable_errors() {
        for (from, to, has_acme, expected) in [
            (&["a.example", "b.example"][..], &[":1", ":2"][..], false, "--rules FILE"),
            (&["a.example"], &[], false, "add --to"),
            (&["https://a.example/"], &[":1"], false, "--from: "),
            (&["a.example"], &["ftp://files"], false, "--to: "),
            (&["a.example"], &[":70000"], false, "--to: "),
            (&[], &[":1"], true, "add --from"),
            (&["localhost"], &[":1"], true, "--from localhost is not a public domain name"),
            (&["*.a.example"], &[":1"], true, "requires --acme-dns-hook"),
        ] {
            let why = source(from, to, has_acme).err().unwrap();
            assert!(why.contains(expected), "{from:?} {to:?}: {why}");
        }
        assert!(source(&["localhost", "*.a.example"], &[":1"], false).is_ok());
    }
}
