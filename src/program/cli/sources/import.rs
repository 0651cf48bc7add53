//! `import`: rules from files of Traefik, Compose and Kubernetes.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use clap::Args;
use serde_json::Value;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_import::choices::NodePort;
use tradewind_import::documents::Documents;
use tradewind_import::host::ConfigHost;
use tradewind_import::translation::Import;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_platform::storage::text_file;
use tradewind_rules::documents::lines::problems_of_file;
use tradewind_rules::documents::other_proxies::OtherProxy;
use tradewind_sync::disk::{LocalMachine, files_below};

use super::entrances::{KubernetesEntrances, TraefikEntrances, mapped_tcp_service, unambiguous};
use crate::cli::rules::rule_files::{of_other_proxy, unreadable};

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// Traefik's dynamic configuration, Compose files with Traefik labels, Kubernetes manifests,
    /// directories of these, or - for standard input. Pass files that refer to each other in one
    /// command
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// The prefix for the generated rule ids
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    prefix: String,
    /// Exit with code 3 unless every route was translated exactly
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    traefik: TraefikEntrances,
    #[command(flatten)]
    kubernetes: KubernetesEntrances,
    /// Serve a port from the ingress-nginx tcp-services ConfigMap on this named node port
    /// (repeatable)
    #[arg(long, env = "TRADEWIND_MAP_TCP_SERVICE", value_name = "PORT=NAME", value_delimiter = ',', value_parser = mapped_tcp_service)]
    map_tcp_service: Vec<(u16, NodePort)>,
}

/// Runs `tradewind import`. Prints the rules, and reports anything untranslated on standard error.
pub(crate) fn run(arguments: &ImportArguments) -> Result<(), CommandFailure> {
    let mut choices = arguments.kubernetes.added_to(arguments.traefik.choices()?)?;
    choices.mapped_tcp_services = unambiguous("--map-tcp-service", &arguments.map_tcp_service)?;

    // Read all files, and collect their problems.
    let mut documents = Documents::new(choices);
    let mut wrong = Vec::new();
    for InputFile { path: file, is_nested } in files(&arguments.files)? {
        let (name, text) = read(&file);
        let text = match text {
            Ok(text) => text,
            Err(error) => {
                // Traefik's file provider ignores JSON files, so they cannot protect any route.
                let is_other_data = is_nested && name.ends_with(".json");
                if error.kind() == ErrorKind::FileTooLarge && is_other_data {
                    documents.skip(name, "");
                    continue;
                }
                return Err(unreadable(name, &error));
            }
        };

        let variable = |name: &str| LocalMachine.variable(name);
        if let Err(problems) = documents.read(name, &text, &variable) {
            if is_nested && documents.skip(name, &text) {
                continue;
            }
            match OtherProxy::of(&text) {
                Some(proxy) if proxy.translation().is_some() => {
                    return Err(of_other_proxy(name, proxy));
                }
                _ => wrong.extend(problems_of_file(name, &text, &problems)),
            }
        }
    }

    if !wrong.is_empty() {
        let failure =
            CommandFailure::configuration("failed to read some files; nothing was translated");
        return Err(failure.evidence(wrong.join("\n")));
    }

    // Translate them together, because they may refer to each other.
    let translated = documents.translate_on(&LocalMachine).map_err(|problems| {
        CommandFailure::configuration("failed to read some files; nothing was translated")
            .evidence(problems.to_string())
            .next(
                "resolve the files with Compose first: docker compose config | tradewind import -",
            )
    })?;

    let import = translated.translation.finish(&arguments.prefix);
    report(&import);
    if import.rules.is_empty() {
        return Err(CommandFailure::configuration(
            "the files contain nothing that can be translated into rules",
        ));
    }

    // Print the rules, and then the summary.
    let text = import.to_yaml().map_err(|problems| CommandFailure::failed(problems.to_string()))?;
    output::print(Format::Table, &Value::Null, || text)?;
    if arguments.strict && !import.summary.is_whole() {
        return Err(CommandFailure::not_met(import.summary.to_string()));
    }
    eprintln!("{}", import.summary);
    Ok(())
}

/// Prints the notes of an import: what was not translated, and what to do about it.
pub(super) fn report(import: &Import) {
    let mut seen = BTreeSet::new();
    for (location, note) in import.all_notes() {
        if !seen.insert((location, note)) {
            continue;
        }

        let location = one_line(location);
        let what = one_line(&note.what);
        let instead = one_line(&note.instead);
        let step = if note.is_advice { "next" } else { "instead" };
        eprintln!("{}: {location}: {what}\n  {step}: {instead}", note.heading());
        if note.closes {
            eprintln!(
                "  the rule denies all requests until this is resolved; see its `access` filter"
            );
        }
    }
}

struct InputFile {
    path: String,
    /// Whether the file was found in a subdirectory, where files of other programs are common.
    is_nested: bool,
}

/// Expands the given paths to files. Directories are searched recursively.
fn files(named: &[String]) -> Result<Vec<InputFile>, CommandFailure> {
    let mut files = Vec::new();
    for name in named {
        if name == "-" || !Path::new(name).is_dir() {
            files.push(InputFile { path: name.clone(), is_nested: false });
            continue;
        }

        let inside = files_below(Path::new(name)).map_err(|error| unreadable(name, &error))?;
        files.extend(inside.iter().map(|path| InputFile {
            path: path.display().to_string(),
            is_nested: path.parent() != Some(Path::new(name)),
        }));
    }

    text_file::check_total(files.iter().map(|file| &file.path), RULE_TEXT_BYTES)
        .map_err(|error| unreadable(&named.join(", "), &error))?;
    Ok(files)
}

/// Returns a file's name for messages, and its text.
fn read(file: &str) -> (&str, io::Result<String>) {
    match file {
        "-" => ("standard input", text_file::read_from(io::stdin(), RULE_TEXT_BYTES)),
        file => (file, text_file::read(Path::new(file), RULE_TEXT_BYTES)),
    }
}
