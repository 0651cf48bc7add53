//! `certificate add | put | list | renew | remove`: the certificates of the fleet.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_client::api::{CertificateList, CertificateRow, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_model::ledger::certificate::Challenge;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_rules::syntax::quantity::parse_duration;

use super::uploads::{self, PutArguments, RemoveArguments};
use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Order certificates for host names and renew them automatically
    Add(AddArguments),
    /// Upload a certificate and its private key to all nodes; it is not renewed automatically
    Put(PutArguments),
    /// List host names with their certificates and any errors
    List(FleetArguments),
    /// Renew the certificate for a host name now
    Renew(NameArguments),
    /// Stop serving and renewing the certificate for a host name
    Remove(RemoveArguments),
}

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    /// Host names; *.example.com matches any single-level subdomain
    #[arg(required = true)]
    names: Vec<String>,
    /// Use the DNS challenge (requires --acme-dns-hook on the orchestrator), so the names do not
    /// have to resolve to the fleet yet. Renewals also use DNS
    #[arg(long, conflicts_with = "http")]
    dns: bool,
    /// Use the HTTP challenge for names that were added with --dns. All new names except
    /// wildcards use it by default
    #[arg(long)]
    http: bool,
    #[command(flatten)]
    waiting: WaitArguments,
}

#[derive(Debug, Args)]
pub(crate) struct NameArguments {
    /// The host name, as shown by `certificate list`
    name: String,
    #[command(flatten)]
    waiting: WaitArguments,
}

#[derive(Debug, Args)]
struct WaitArguments {
    /// How long to wait for the certificates; 0s returns immediately
    #[arg(long, default_value = "2m")]
    timeout: String,
    #[command(flatten)]
    client: FleetArguments,
}

pub(crate) async fn run(command: CertificateCommand) -> Result<(), CommandFailure> {
    match command {
        CertificateCommand::Add(arguments) => {
            let challenge = arguments.challenge();
            let AddArguments { names, waiting, .. } = arguments;
            let timeout = waiting.parse_timeout()?;
            let client = waiting.client.connect_to_write().await?;
            client.add_certificates(&names, challenge).await?;

            let names = names.iter().map(|name| name.trim_end_matches('.').to_ascii_lowercase());
            wait(&client, names.collect(), challenge, timeout, waiting.client.output).await
        }
        CertificateCommand::List(client) => list(&client).await,
        CertificateCommand::Renew(NameArguments { name, waiting }) => {
            let timeout = waiting.parse_timeout()?;
            let client = waiting.client.connect_to_write().await?;

            let name = name.trim_end_matches('.').to_ascii_lowercase();
            uploads::check_renewable(&client.certificates().await?, &name)?;
            client.renew_certificate(&name).await?;
            wait(&client, vec![name], None, timeout, waiting.client.output).await
        }
        CertificateCommand::Put(arguments) => uploads::put(&arguments).await,
        CertificateCommand::Remove(arguments) => uploads::remove(&arguments).await,
    }
}

impl AddArguments {
    fn challenge(&self) -> Option<Challenge> {
        if self.dns { Some(Challenge::Dns) } else { self.http.then_some(Challenge::Http) }
    }
}

impl WaitArguments {
    fn parse_timeout(&self) -> Result<Duration, CommandFailure> {
        let wrong = |_| CommandFailure::usage("--timeout must be a duration such as 2m");
        parse_duration(&self.timeout).map_err(wrong)
    }
}

/// Waits until each name has a certificate that is not due for renewal, for at most `patience`.
/// Fails as soon as an order has failed.
async fn wait(
    client: &OrchestratorClient,
    mut names: Vec<String>,
    chosen: Option<Challenge>,
    timeout: Duration,
    format: Format,
) -> Result<(), CommandFailure> {
    let begun = Instant::now();
    let mut ready = Vec::new();
    while begun.elapsed() < timeout && !names.is_empty() {
        let rows = client.certificates().await?.certificates;
        let state = |name: &String| rows.iter().find(|row| row.name == *name);
        for row in names.iter().filter_map(state) {
            check_order(row, chosen)?;
        }

        // Report the names that now have a new certificate, and keep waiting for the rest.
        let is_new = |row: &&CertificateRow| row.expires_ms > 0 && row.renew_ms > 0;
        let (done, rest): (Vec<String>, Vec<String>) =
            names.into_iter().partition(|name| state(name).filter(is_new).is_some());
        for row in done.iter().filter_map(state) {
            if format == Format::Table {
                say!("{}: certificate valid until {}", row.name, output::time(row.expires_ms));
            }
            ready.push(row_json(row));
        }

        names = rest;
        if !names.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    if format != Format::Table {
        output::print(format, &json!({ "certificates": ready, "ordered": names }), String::new)?;
    } else if !names.is_empty() {
        say!("ordered: {}; see `{}`", names.join(", "), addressed("tradewind certificate list"));
    }
    Ok(())
}

/// Fails if the last order for a name has failed, or if the name no longer uses the `chosen`
/// challenge.
fn check_order(row: &CertificateRow, chosen: Option<Challenge>) -> Result<(), CommandFailure> {
    let name = &row.name;
    let add = |challenge: &str| {
        SuggestedCommand::new("certificate add").operand(name).flag(&format!("--{challenge}"))
    };

    if let Some(chosen) = chosen.filter(|chosen| *chosen != challenge_of(row)) {
        let flag = chosen.as_str();
        return Err(CommandFailure::failed(format!("--{flag} no longer applies to {name}"))
            .evidence("the certificate entry was modified by another command")
            .next(format!("to change it back, run: {}", add(flag))));
    }

    if row.failure.is_empty() {
        return Ok(());
    }

    let renew = SuggestedCommand::new("certificate renew").operand(name);
    let mut next = format!("fix the problem, then run: {renew}");
    if challenge_of(row) == Challenge::Http && row.expires_ms == 0 {
        next = format!("{next}; if the name does not point to the fleet yet, run: {}", add("dns"));
    }
    let cause = format!("failed to obtain a certificate for {name}");
    Err(CommandFailure::failed(cause).evidence(row.failure.clone()).next(next))
}

async fn list(client: &FleetArguments) -> Result<(), CommandFailure> {
    let listed = client.connect().await?.certificates().await?;
    let CertificateList { certificates: rows, uploads } = &listed;

    let value = json!({
        "certificates": rows.iter().map(row_json).collect::<Vec<_>>(),
        "uploads": uploads.iter().map(uploads::row_json).collect::<Vec<_>>(),
    });
    output::print(client.output, &value, || {
        if rows.is_empty() && uploads.is_empty() {
            return addressed(
                "no certificates; add one with `tradewind certificate add NAME` or `tradewind \
             certificate put FILE`",
            );
        }

        let time = |at: u64| if at == 0 { "-".to_owned() } else { output::time(at) };
        let cells = rows.iter().map(|row| {
            let state = order_state(row);
            vec![
                row.name.clone(),
                row.origin.clone(),
                time(row.expires_ms),
                time(row.renew_ms),
                challenge_of(row).as_str().to_owned(),
                state,
            ]
        });

        output::table(
            &["NAME", "FROM", "EXPIRES", "NEXT RENEWAL", "CHALLENGE", "STATE"],
            cells.chain(uploads::table_rows(&listed)).collect(),
        )
    })
}

/// Returns the text for the STATE column, which is empty if no order is due.
fn order_state(row: &CertificateRow) -> String {
    if !row.ordered_by.is_empty() {
        format!("ordered by {}", row.ordered_by)
    } else if !row.failure.is_empty() {
        row.failure.clone()
    } else if row.expires_ms == 0 || row.renew_ms == 0 {
        "order pending".to_owned()
    } else {
        String::new()
    }
}

/// Returns the ACME challenge of a name, or its default if this program does not know it.
fn challenge_of(row: &CertificateRow) -> Challenge {
    Challenge::parse_or_default(&row.challenge, &row.name)
}

fn row_json(row: &CertificateRow) -> serde_json::Value {
    let time = |at: u64| (at > 0).then(|| output::time(at));
    json!({
        "name": row.name,
        "origin": row.origin,
        "challenge": challenge_of(row).as_str(),
        "begins": time(row.begins_ms),
        "expires": time(row.expires_ms),
        "renewed": time(row.renew_ms),
        "orderedBy": Some(&row.ordered_by).filter(|by| !by.is_empty()),
        "failure": Some(&row.failure).filter(|why| !why.is_empty()),
        "retry": time(row.retry_ms),
    })
}

/// How often the state of an order is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_challenge_changed_by_another_command() {
        let row = CertificateRow {
            name: "shop.example.com".to_owned(),
            challenge: Challenge::Http.as_str().to_owned(),
            ..Default::default()
        };
        assert!(check_order(&row, None).is_ok());
        assert!(check_order(&row, Some(Challenge::Http)).is_ok());
        let failure = check_order(&row, Some(Challenge::Dns)).unwrap_err();
        assert!(format!("{failure:?}").contains("--dns no longer applies to shop.example.com"));
    }
}
