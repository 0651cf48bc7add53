//! The command line of `tradewind bench proxy`, which selects the workloads and the proxies.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use tradewind_client::failure::CommandFailure;

use super::contenders::Work;
use super::peers::{Description, KNOWN};
use crate::lab::load::AnyError;

const CONNECTIONS: usize = 64;
const REQUESTS: usize = 100_000;
const ROUNDS: usize = 3;
const SIZE: usize = 1024;
const IDLE: usize = 5_000;
const RULES: [usize; 3] = [10, 10_000, 100_000];

#[derive(Debug, Args)]
pub(crate) struct ProxyArguments {
    /// Workload to measure (repeatable) [default: keepalive and rate]
    #[arg(long, value_enum, value_delimiter = ',')]
    work: Vec<Work>,
    /// Number of concurrent connections
    #[arg(long, default_value_t = CONNECTIONS)]
    pub(super) connections: usize,
    /// Requests per round; the large, connect, handshake and site workloads send a quarter as many,
    /// and upload sends 1 %
    #[arg(long, default_value_t = REQUESTS)]
    pub(super) requests: usize,
    /// Number of rounds per workload
    #[arg(long, default_value_t = ROUNDS)]
    pub(super) rounds: usize,
    /// Number of times to restart all proxies and repeat the rounds; process memory layout can
    /// skew results by up to 1 %
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    pub(super) starts: NonZeroUsize,
    /// Response size in bytes
    #[arg(long, default_value_t = SIZE)]
    pub(super) size: usize,
    /// Number of idle connections, for --work idle
    #[arg(long, default_value_t = IDLE)]
    pub(super) idle: usize,
    /// Rule counts to compare, for --work rules; ratios are relative to the first
    #[arg(long, value_delimiter = ',', default_values_t = RULES)]
    pub(super) rules: Vec<usize>,
    /// Requests per second, for --work rate and random [default: half of the node's capacity]
    #[arg(long)]
    pub(super) rate: Option<f64>,
    /// A build of Tradewind to compare with the other proxies (repeatable) [default: this program]
    #[arg(long, value_name = "[NAME=]FILE")]
    program: Vec<String>,
    /// Compare only with these built-in proxies (repeatable) [default: all that are installed]
    #[arg(long, value_delimiter = ',')]
    peer: Vec<String>,
    /// Also compare with the proxy defined in this file, which overrides a built-in proxy of the
    /// same name (repeatable)
    #[arg(long, value_name = "FILE")]
    peer_file: Vec<PathBuf>,
    /// Also write the CPU time of each round to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Print the proxy configurations in --peer-file format without running the benchmark
    #[arg(long, conflicts_with_all = [
        "work", "connections", "requests", "rounds", "starts", "size", "idle", "rules", "rate",
        "program", "json",
    ])]
    pub(super) show_config: bool,
}

impl ProxyArguments {
    pub(super) fn works(&self) -> &[Work] {
        if self.work.is_empty() { &[Work::Keepalive, Work::Rate] } else { &self.work }
    }

    /// Refuses numbers with which nothing would be measured.
    pub(super) fn validate(&self) -> Result<(), CommandFailure> {
        let counts = [self.connections, self.requests, self.rounds, self.idle];
        if counts.contains(&0) || self.rules.contains(&0) {
            let flags = "--connections, --requests, --rounds, --idle and --rules";
            return Err(CommandFailure::usage(format!("{flags} must be at least 1")));
        }
        if self.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
            return Err(CommandFailure::usage("--rate must be greater than 0"));
        }
        Ok(())
    }

    /// Returns a warning for each flag that has no effect on any selected workload.
    pub(super) fn ignored_flags(&self) -> Vec<String> {
        type AppliesTo = fn(Work) -> bool;
        let flags: [(&str, bool, AppliesTo); 11] = [
            ("connections", self.connections != CONNECTIONS, |work| work != Work::Idle),
            ("requests", self.requests != REQUESTS, |work| work != Work::Idle),
            ("rounds", self.rounds != ROUNDS, |work| work != Work::Idle),
            ("json", self.json.is_some(), |work| work != Work::Idle),
            ("size", self.size != SIZE, |work| !matches!(work, Work::Large | Work::Site)),
            ("idle", self.idle != IDLE, |work| work == Work::Idle),
            ("rules", self.rules != RULES, |work| work == Work::Rules),
            ("rate", self.rate.is_some(), |work| matches!(work, Work::Rate | Work::Random)),
            ("program", !self.program.is_empty(), Work::compares_proxies),
            ("peer", !self.peer.is_empty(), Work::compares_proxies),
            ("peer-file", !self.peer_file.is_empty(), Work::compares_proxies),
        ];

        let works = self.works().iter().filter_map(Work::to_possible_value);
        let works: Vec<String> = works.map(|work| work.get_name().to_string()).collect();

        let mut warnings = Vec::new();
        for (flag, is_given, applies_to) in flags {
            if is_given && !self.works().iter().copied().any(applies_to) {
                warnings.push(format!("--{flag} has no effect on --work {}", works.join(",")));
            }
        }
        warnings
    }

    /// The builds of Tradewind, and then the other proxies, whether they are installed or not.
    pub(super) fn proxies(&self) -> Result<Vec<Description>, AnyError> {
        let mut all = self.builds()?;
        let files = self.peer_file.iter().map(|file| Description::read(file));
        let files = files.collect::<Result<Vec<Description>, AnyError>>()?;

        let mut names: Vec<String> = files.iter().map(|file| file.name.clone()).collect();
        for text in KNOWN {
            let known = Description::parse(text, "a built-in description")?;
            if names.contains(&known.name) {
                continue;
            }
            names.push(known.name.clone());
            if self.peer.is_empty() || self.peer.contains(&known.name) {
                all.push(known);
            }
        }
        if let Some(name) = self.peer.iter().find(|name| !names.contains(name)) {
            Err(CommandFailure::usage(format!(
                "unknown --peer {name:?}; expected one of {}",
                names.join(", ")
            )))?;
        }

        all.extend(files);
        for (index, proxy) in all.iter().enumerate() {
            if all[..index].iter().any(|earlier| earlier.name == proxy.name) {
                let failure =
                    CommandFailure::usage(format!("duplicate proxy name {:?}", proxy.name));
                Err(failure.next("change `name` in the file, or pass --program NAME=FILE"))?;
            }
        }

        Ok(all)
    }

    fn builds(&self) -> Result<Vec<Description>, AnyError> {
        if self.program.is_empty() {
            return Ok(vec![Description::ours("tradewind", &std::env::current_exe()?)?]);
        }

        let build = |given: &String| {
            let (name, file) = given.split_once('=').unwrap_or(("tradewind", given));
            if !Path::new(file).is_file() {
                Err(CommandFailure::usage(format!("--program {given}: file {file} not found")))?;
            }
            Description::ours(name, &std::path::absolute(file)?)
        };
        self.program.iter().map(build).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn parse(line: &str) -> ProxyArguments {
        let command = ProxyArguments::augment_args(Command::new("proxy").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        ProxyArguments::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn benchmark_selects_proxies_given_by_flags() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["mine", "nginx"] {
            let text = format!("name = '{name}'\ncommand = ['from-a-file']\n");
            std::fs::write(directory.path().join(name), text).unwrap();
        }

        let select = |line: &str| {
            parse(&line.replace("DIR", &directory.path().display().to_string())).proxies()
        };
        let names = |line: &str| -> Vec<String> {
            select(line).unwrap().into_iter().map(|proxy| proxy.name).collect()
        };

        assert_eq!(names("--peer nginx --peer-file DIR/mine"), ["tradewind", "nginx", "mine"]);
        assert_eq!(names("--peer mine --peer-file DIR/mine"), ["tradewind", "mine"]);
        assert_eq!(names("--peer-file DIR/mine").len(), KNOWN.len() + 2);
        let builds = "--program a=DIR/mine --program DIR/mine --peer caddy";
        assert_eq!(names(builds), ["a", "tradewind", "caddy"]);
        let replaced = select("--peer nginx --peer-file DIR/nginx").unwrap();
        assert_eq!(replaced.len(), 2);
        assert!(replaced[1].text.contains("from-a-file"));

        for (line, reason) in [
            ("--peer mine", "expected one of nginx"),
            ("--peer-file DIR/mine --peer-file DIR/mine", "duplicate proxy name \"mine\""),
            ("--program nginx=DIR/mine", "duplicate proxy name \"nginx\""),
            ("--program DIR/missing", "missing not found"),
            ("--program ../a=DIR/mine", "not a valid directory name"),
        ] {
            let refusal = select(line).unwrap_err().to_string();
            assert!(refusal.contains(reason), "{line}: {refusal}");
        }
    }

    #[test]
    fn warns_about_flags_unused_by_selected_workloads() {
        for (flag, ignoring, using) in [
            ("--connections 1", "idle", "tls"),
            ("--requests 1", "idle", "rules"),
            ("--rounds 1", "idle", "site"),
            ("--json x", "idle", "log"),
            ("--size 1", "large,site", "connect"),
            ("--idle 1", "keepalive", "idle"),
            ("--rules 1", "log", "rules"),
            ("--rate 1", "site", "random"),
            ("--program x", "rules", "large"),
            ("--peer x", "rules,log", "idle"),
            ("--peer-file x", "log", "upload"),
        ] {
            let name = flag.split(' ').next().unwrap();
            assert_eq!(
                parse(&format!("{flag} --work {ignoring}")).ignored_flags(),
                [format!("{name} has no effect on --work {ignoring}")]
            );
            assert!(parse(&format!("{flag} --work {ignoring},{using}")).ignored_flags().is_empty());
        }
    }

    #[test]
    fn rejects_zero_or_nan_benchmark_parameters() {
        assert!(parse("--rate 0.5 --rounds 1").validate().is_ok());
        for line in ["--connections 0", "--rounds 0", "--rules 5,0", "--rate 0", "--rate NaN"] {
            assert!(parse(line).validate().is_err(), "{line}");
        }
    }
}
