//! `certificate put` and `certificate remove`, and how other commands show uploaded certificates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::{CertificateList, UploadRow};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_model::ledger::certificate::MANUAL_SOURCE;
use tradewind_model::text::plural::plural;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_platform::tls::certified_key::{CertificateError, CertificateFiles, UnusableFile};
use tradewind_platform::tls::files::certificate_files;
use tradewind_platform::tls::upload::CertificatePair;
use tradewind_telemetry::clock::Clock;

use crate::cli::connection::FleetArguments;

#[derive(Debug, Args)]
pub(crate) struct PutArguments {
    /// A PEM file with the certificate chain, or a certbot or Kubernetes Secret directory. The
    /// private key must be in the same file, or in an adjacent .key file with the same base name
    file: PathBuf,
    /// The private key file (PEM), if its name differs from the certificate's
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Serve the certificate only for this name (repeatable) [default: all its names]
    #[arg(long = "name", value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    client: FleetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArguments {
    /// The certificate name, as shown by `certificate list` [default: all names uploaded from
    /// the --from
    /// source]
    #[arg(required_unless_present = "from")]
    name: Option<String>,
    /// Remove only the certificate from this source (the FROM column of `certificate list`). A
    /// value ending in a slash, such as kubernetes-secret/, matches all
    /// sources with that prefix
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    #[command(flatten)]
    client: FleetArguments,
}

pub(super) async fn put(arguments: &PutArguments) -> Result<(), CommandFailure> {
    let pair = read(&arguments.file, arguments.key.as_deref())?;
    let mut names: Vec<String> = arguments.names.iter().map(|name| normalise_name(name)).collect();
    if names.is_empty() {
        names.clone_from(&pair.names);
    }

    let client = arguments.client.connect_to_write().await?;
    let changed = client.put_certificate(&pair.chain, &pair.key, &names, MANUAL_SOURCE).await?;
    if pair.lacks_issuer() {
        eprintln!(
            "warning: the issuer's certificate is missing from the file; upload the full chain, or \
             clients may fail to connect (unless the issuer is a root CA)"
        );
    }

    // Read the uploads back, to report for each name whether the new certificate is in use.
    let listed = client.certificates().await?;
    let states = States::of(&listed);
    let is_new = |row: &&UploadRow| row.source == MANUAL_SOURCE && names.contains(&row.name);
    let rows: Vec<&UploadRow> = listed.uploads.iter().filter(is_new).collect();
    let uploads: Vec<Value> = rows.iter().copied().map(row_json).collect();

    let value = json!({ "uploads": uploads, "changed": changed });
    output::print(arguments.client.output, &value, || {
        output::lines(rows.iter().map(|row| {
            let what = if changed.contains(&row.name) { "stored" } else { "unchanged" };
            let line =
                format!("{}: {what}, valid until {}", row.name, output::time(row.expires_ms));
            let state = states.of_row(row);
            if state.is_empty() { line } else { format!("{line}; {state}") }
        }))
    })
}

pub(super) async fn remove(arguments: &RemoveArguments) -> Result<(), CommandFailure> {
    let client = arguments.client.connect_to_write().await?;
    let listed = client.certificates().await?;
    let name = arguments.name.as_deref().map(normalise_name);
    let from = arguments.from.as_deref();
    let uploads = chosen_uploads(&listed, name.as_deref(), from)?;

    // Remove the chosen uploads, or else the name's ACME certificate.
    for (source, names) in &uploads {
        client.remove_uploads(source, names).await?;
    }
    if let Some(name) = &name
        && uploads.is_empty()
    {
        client.remove_certificate(name).await?;
    }

    // Report what nodes no longer serve.
    let value = json!({ "name": arguments.name, "removed": true, "uploads": uploads });
    output::print(arguments.client.output, &value, || {
        let what = match &arguments.name {
            Some(name) => format!("the certificate for {name}"),
            None => {
                plural(uploads.values().map(Vec::len).sum::<usize>(), "certificate").to_string()
            }
        };
        let mut lines = vec![match from {
            Some(from) => format!("nodes no longer serve {what} from {from}"),
            None => format!("nodes no longer serve {what}"),
        }];
        if uploads.keys().any(|source| *source != MANUAL_SOURCE) {
            let note = "a running `sync --secrets` will re-upload any Secret that is still \
                        referenced by a Kubernetes object";
            lines.push(note.to_owned());
        }
        output::lines(lines)
    })
}

/// Refuses to renew a name that has only uploaded certificates.
pub(super) fn check_renewable(listed: &CertificateList, name: &str) -> Result<(), CommandFailure> {
    let is_ordered = listed.certificates.iter().any(|row| row.name == name);
    if is_ordered || !listed.uploads.iter().any(|row| row.name == name) {
        return Ok(());
    }

    let cause = format!(
        "the fleet cannot renew the certificate for {name} because it was uploaded manually"
    );
    Err(CommandFailure::failed(cause).next(format!(
        "update the certificate file or Secret, or order a certificate through ACME: tradewind \
         certificate add {name}"
    )))
}

/// Returns the table rows that `certificate list` shows for uploaded certificates.
pub(super) fn table_rows(listed: &CertificateList) -> Vec<Vec<String>> {
    let states = States::of(listed);
    let cells = |row: &UploadRow| {
        let expires = output::time(row.expires_ms);
        let none = "-".to_owned();
        vec![row.name.clone(), row.source.clone(), expires, none.clone(), none, states.of_row(row)]
    };
    listed.uploads.iter().map(cells).collect()
}

pub(super) fn row_json(row: &UploadRow) -> Value {
    json!({
        "name": row.name,
        "source": row.source,
        "begins": output::time(row.begins_ms),
        "expires": output::time(row.expires_ms),
        "exposed": row.exposed,
        "selfSigned": row.self_signed,
    })
}

/// Returns the lines with which `tradewind revoke` warns that the private keys of uploaded
/// certificates are exposed.
pub(super) fn exposure_warning(uploads: &[String]) -> Vec<String> {
    if uploads.is_empty() {
        return Vec::new();
    }

    let heading = "the private keys of these uploaded certificates are exposed and cannot be \
                   rotated automatically; reissue the certificates with new keys and revoke the \
                   old ones at their CA:";
    [heading.to_owned()].into_iter().chain(uploads.iter().map(|it| format!("  {it}"))).collect()
}

/// Derives the state of each upload by comparing it with the other certificates for its name.
struct States<'a> {
    now: u64,
    /// The preferred valid certificate of each name, as `(is not self-signed, expiry, source)`.
    best: BTreeMap<&'a str, (bool, u64, &'a str)>,
}

impl<'a> States<'a> {
    fn of(listed: &'a CertificateList) -> States<'a> {
        let now = Clock::new().wall().0;
        let ordered = listed
            .certificates
            .iter()
            .map(|it| (&it.name, it.begins_ms, it.expires_ms, true, "ACME"));
        let uploads = listed
            .uploads
            .iter()
            .map(|it| (&it.name, it.begins_ms, it.expires_ms, !it.self_signed, &*it.source));

        let mut best: BTreeMap<&str, (bool, u64, &str)> = BTreeMap::new();
        for (name, begins, expires, has_issuer, source) in ordered.chain(uploads) {
            if (begins..expires).contains(&now) {
                let known = best.entry(name).or_default();
                *known = (has_issuer, expires, source).max(*known);
            }
        }
        States { now, best }
    }

    /// Describes the problems of an upload, and why it is not in use. Returns an empty string if
    /// there is nothing to report.
    fn of_row(&self, row: &UploadRow) -> String {
        // Look for a certificate that nodes prefer to this upload.
        let best = self.best.get(row.name.as_str());
        let longer = best.filter(|&&(has_issuer, expires, _)| {
            (has_issuer, expires) > (!row.self_signed, row.expires_ms)
        });
        let parent = row.name.split_once('.').map(|(_, parent)| parent);
        let wildcard = parent.and_then(|parent| self.best.get(format!("*.{parent}").as_str()));
        let issued = best
            .into_iter()
            .chain(wildcard)
            .find(|&&(has_issuer, ..)| has_issuer && row.self_signed);

        // Say why the upload is not in use.
        let mut parts = Vec::new();
        if row.expires_ms <= self.now {
            parts.push("expired".to_owned());
        } else if row.begins_ms > self.now {
            parts.push(format!("not valid before {}", output::time(row.begins_ms)));
        } else if let Some((.., source)) = issued {
            parts.push(format!(
                "not in use: self-signed, so the CA-issued certificate from {source} takes precedence"
            ));
        } else if let Some((.., source)) = longer {
            parts.push(format!("not in use: the certificate from {source} expires later"));
        }

        // Add the problems of its private key.
        if row.digest.is_empty() {
            parts.push("private key cannot be decrypted; upload the certificate again".to_owned());
        }
        if row.exposed {
            parts.push("private key may be exposed".to_owned());
        }

        parts.join("; ")
    }
}

/// Returns the names whose uploads are to be removed, grouped by source. An empty map selects the
/// ACME certificate of `name` instead.
fn chosen_uploads<'a>(
    listed: &'a CertificateList,
    name: Option<&str>,
    from: Option<&str>,
) -> Result<BTreeMap<&'a str, Vec<String>>, CommandFailure> {
    let is_chosen = |source: &str| {
        from.is_none_or(|from| source == from || from.ends_with('/') && source.starts_with(from))
    };
    let mut uploads: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in listed.uploads.iter().filter(|row| name.is_none_or(|name| row.name == name)) {
        if is_chosen(&row.source) {
            uploads.entry(&row.source).or_default().push(row.name.clone());
        }
    }

    // Refuse a `--from` that matches nothing, and a name that is ambiguous without `--from`.
    let ordered = listed.certificates.iter().filter(|row| Some(row.name.as_str()) == name);
    let origins = ordered.map(|row| row.origin.as_str()).filter(|origin| is_chosen(origin));
    let sources: Vec<&str> = origins.chain(uploads.keys().copied()).collect();

    match from {
        Some(from) if sources.is_empty() => {
            let of_name = name.map_or_else(String::new, |name| format!(" for {name}"));
            let cause = format!("no certificate found{of_name} from {from}");
            Err(CommandFailure::failed(cause).next("tradewind certificate list"))
        }
        None if sources.len() > 1 => {
            let cause =
                format!("this name matches {} certificates; nothing was removed", sources.len());
            Err(CommandFailure::usage(cause)
                .next(format!("add --from {}", sources.join(", or --from "))))
        }
        _ => Ok(uploads),
    }
}

/// Reads a certificate and its key from a file, or from a directory with exactly one certificate
/// file.
fn read(path: &Path, key: Option<&Path>) -> Result<CertificatePair, CommandFailure> {
    let unusable = |file: UnusableFile| CommandFailure::configuration(file.to_string());

    // Find the one certificate file.
    let found = certificate_files(path);
    let found = found.map_err(|why| unusable(CertificateError::Read(why).at(path)))?;
    let file = match &found[..] {
        [file] => file,
        [] => return Err(unusable(CertificateError::NoCertificate(Vec::new()).at(path))),
        [first, ..] => {
            let cause = format!("{} contains {} certificate files", path.display(), found.len());
            let next = format!(
                "upload the certificates one at a time: {}",
                SuggestedCommand::new("certificate put").operand(first.display())
            );
            return Err(CommandFailure::usage(cause).next(next));
        }
    };

    let files = match key {
        Some(key) => CertificateFiles::read_with_key(file, key),
        None => CertificateFiles::read(file).map_err(|why| why.at(file)),
    };

    // Parse the files. If the certificate or the key is missing, suggest `--key`.
    let pair = CertificatePair::of_files(&files.map_err(unusable)?);
    pair.and_then(CertificatePair::with_names).map_err(|why| {
        let next = match why {
            CertificateError::NoKey => Some("or pass the key file with --key FILE"),
            CertificateError::NoCertificate(_) => {
                Some("pass the certificate file as the argument, and a separate key file with --key FILE")
            }
            _ => None,
        };
        let failure = unusable(why.at(file));
        match next {
            Some(next) => failure.next(next),
            None => failure,
        }
    })
}

fn normalise_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}
