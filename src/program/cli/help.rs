//! The layout of `--help`: adds examples, and groups commands and flags by task.

use std::fmt::Write;

use clap::Command;

/// Adds examples to the help, and puts the commands and the servers' flags under headings.
pub(super) fn grouped(command: Command) -> Command {
    let header = *command.get_styles().get_header();
    let first_steps =
        FIRST_STEPS.map(|(purpose, line)| format!("\n  # {purpose}\n  tradewind {line}")).concat();
    let overview =
        format!("{header}Examples:{header:#}{first_steps}\n\n{}", command_list(&command));
    let mut command = command.before_help(overview).help_template(TEMPLATE);

    for (name, arguments) in EXAMPLES {
        let example = format!("{header}Example:{header:#}\n  tradewind {name} {arguments}");
        command = command.mut_subcommand(name, |below| below.after_help(example));
    }

    SERVERS.iter().fold(command, |command, server| command.mut_subcommand(server, group_flags))
}

/// Renders the commands under headings. This replaces clap's list, which has no headings for
/// subcommands.
fn command_list(command: &Command) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let width = command.get_subcommands().map(|one| one.get_name().len()).max().unwrap_or(0);

    let mut sections = Vec::new();
    for (heading, names) in COMMANDS {
        let mut section = format!("{header}{heading}:{header:#}");
        for subcommand in names.split_whitespace().filter_map(|name| command.find_subcommand(name))
        {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            // Writing to a string cannot fail.
            let _ = write!(section, "\n  {literal}{name:width$}{literal:#}  {about}");
        }
        sections.push(section);
    }

    sections.join("\n\n")
}

fn group_flags(mut server: Command) -> Command {
    let flags = FLAGS
        .iter()
        .flat_map(|(heading, names)| names.split_whitespace().map(move |name| (*heading, name)));

    for (order, (heading, name)) in flags.enumerate() {
        let flag = server.get_arguments().find(|flag| flag.get_long() == Some(name));
        if let Some(id) = flag.map(|flag| flag.get_id().clone()) {
            // `mut_arg` also moves the flag to the end of clap's list, so the headings appear in
            // the order of `FLAGS`.
            server = server.mut_arg(id, |flag| flag.help_heading(heading).display_order(order));
        }
    }
    server
}

const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}Options:\n{options}";

/// The examples of `tradewind --help`, as `(purpose, arguments)`.
const FIRST_STEPS: [(&str, &str); 3] = [
    ("Try a fleet with three regions on this machine", "demo"),
    (
        "Put an application behind HTTPS",
        "serve --from shop.example.com --to 127.0.0.1:3000 --acme letsencrypt",
    ),
    ("Send rules to all nodes", "apply rules.yaml --wait"),
];

/// The commonest commands, each with the arguments of its example.
const EXAMPLES: [(&str, &str); 12] = [
    ("demo", "--rate 20"),
    ("serve", "--from shop.example.com --to 127.0.0.1:3000 --acme letsencrypt"),
    ("orchestrator", "--data ./orchestrator"),
    ("node", "--id fra1 --data ./fra1 --orchestrator http://127.0.0.1:7400"),
    ("apply", "rules.yaml --wait"),
    ("diff", "rules.yaml"),
    ("get", "shop"),
    ("rollback", "42 --dry-run"),
    ("status", "fra1"),
    ("check", "--since 1h"),
    ("tap", "--rule shop --status 5xx"),
    ("explain", "https://shop.example.com/cart --node fra1"),
];

/// The headings of `tradewind --help`, each with its commands.
pub(super) const COMMANDS: [(&str, &str); 7] = [
    ("Run", "demo serve orchestrator node"),
    ("Write rules", "apply diff validate schema get rule rollback rollout maintenance"),
    ("Import rules from other systems", "import sync"),
    ("Observe and diagnose", "status check top targets tap explain latency neighbours propagation"),
    ("Operate the fleet", "purge certificate drain undrain forget silence notify healthcheck"),
    ("Manage access", "login logout fleet token tokens join-token revoke keys password"),
    ("Other", "bench completion version"),
];

/// The commands that run a server. Their help groups the flags under headings.
const SERVERS: [&str; 3] = ["serve", "orchestrator", "node"];

/// The headings in a server's help, each with its flags. No server has all of the flags.
const FLAGS: [(&str, &str); 13] = [
    ("Rules", "from to host-header rules rollout"),
    ("Name and data", "config check data keys id region zone label cluster"),
    (
        "Clients",
        "listen listen-tls port certificate redirect-https http3 http3-congestion keep-alive",
    ),
    (
        "Automatic certificates (ACME)",
        "acme acme-contact acme-rules acme-ask acme-ask-ca acme-dns-hook acme-profile \
         acme-account acme-account-key-file acme-ca acme-unchecked",
    ),
    ("Downstream load balancers", "proxy-protocol trusted-proxies"),
    ("Targets", "allow-target target-ca target-certificate target-key-exchange"),
    (
        "Fleet and control ports",
        "join advertise orchestrator grpc-listen http-listen peer-listen peer-advertise token-file \
         token-secret control-certificate peer-auth trust",
    ),
    (
        "Neighbours and relays",
        "seed neighbours near far relay relay-listen relay-advertise detours simulate",
    ),
    ("Store in etcd", "store etcd-ca etcd-certificate etcd-user etcd-password-file"),
    (
        "Capacity",
        "traffic-threads max-connections max-idle-target-connections max-requests max-memory \
         cache-memory max-request-body max-streams spare-connections",
    ),
    (
        "Logs, metrics and traces",
        "access-log access-log-min-status access-log-min-duration metrics-histograms \
         metrics-status-codes otlp otlp-ca trace-ratio",
    ),
    ("Notifications", "notify notify-ca notify-delay notify-format"),
    ("Shutdown and upgrades", "drain-delay drain-timeout hot-restart"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::cli::arguments::Arguments;

    fn sorted(groups: &[(&str, &'static str)]) -> Vec<&'static str> {
        let mut names: Vec<&str> =
            groups.iter().flat_map(|(_, names)| names.split_whitespace()).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn every_command_and_server_flag_has_one_help_heading() {
        let command = Arguments::command();
        let commands: BTreeSet<&str> = command.get_subcommands().map(Command::get_name).collect();
        assert_eq!(sorted(&COMMANDS), Vec::from_iter(commands));
        let servers = SERVERS.iter().map(|name| command.find_subcommand(name).unwrap());
        let flags = servers.flat_map(Command::get_arguments).filter_map(|flag| flag.get_long());
        assert_eq!(sorted(&FLAGS), Vec::from_iter(flags.collect::<BTreeSet<&str>>()));
    }

    #[test]
    fn help_examples_are_valid_commands() {
        let root = grouped(Arguments::command());
        let of_root = FIRST_STEPS.map(|(_, line)| (&root, format!("tradewind {line}")));
        let of_commands = EXAMPLES.map(|(name, arguments)| {
            (root.find_subcommand(name).unwrap(), format!("tradewind {name} {arguments}"))
        });

        for (command, line) in of_root.into_iter().chain(of_commands) {
            assert!(command.clone().render_help().to_string().contains(&line), "{line}");
            root.clone().try_get_matches_from(line.split(' ')).expect(&line);
        }
    }

    #[test]
    fn help_shows_headings_in_order() {
        let mut command = grouped(Arguments::command());
        let help = command.render_help().to_string();
        assert!(help.contains("\n\nRun:\n  demo ") && help.contains("\n\nOptions:\n"), "{help}");
        let help = command.find_subcommand_mut("node").unwrap().render_help().to_string();
        let positions = ["\nClients:", "--listen ", "--http3", "\nTargets:", "\nCapacity:"];
        assert!(positions.map(|text| help.find(text).unwrap()).is_sorted(), "{help}");
        assert!(!help.contains("Store in etcd"), "{help}");
    }
}
