//! `tradewind silence` and `tradewind notify`.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::fleet::document::problems::Silence;
use tradewind_control::messages::paging::SilenceScope;

use crate::cli::author::default_author;
use crate::cli::completion;
use crate::cli::connection::FleetArguments;
use crate::cli::values::duration;

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// Add or replace a silence; `check` still lists silenced problems
    Add {
        #[command(flatten)]
        subject: PagingArguments,
        /// How long the silence lasts, up to 30d
        #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
        lasts: String,
        /// The reason for the silence, shown by `check`
        #[arg(short = 'm', long, alias = "message", value_name = "TEXT")]
        reason: String,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// End a silence now
    Remove {
        #[command(flatten)]
        subject: PagingArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List silences
    List(FleetArguments),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct PagingArguments {
    /// A problem id from `check --since 1h`, such as node_gone:fra1, or a problem kind to
    /// match all problems of that kind
    problem: Option<String>,
    /// Match all problems affecting this rule
    #[arg(long, add = completion::rules())]
    rule: Option<String>,
    /// Match all problems affecting this node
    #[arg(long, add = completion::nodes())]
    node: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Send a test notification to the orchestrator's --notify URL
    Test(FleetArguments),
}

pub(crate) async fn silence(command: &SilenceCommand) -> Result<(), CommandFailure> {
    match command {
        SilenceCommand::Add { subject, lasts, reason, client } => {
            add(subject, duration(lasts)?, reason, client).await
        }
        SilenceCommand::Remove { subject, client } => {
            let ended = client
                .connect_to_write()
                .await?
                .set_silence(subject.silence(""), Duration::ZERO)
                .await?;

            let line = format!("{} {} is no longer silenced", ended.scope, ended.name);
            output::print(client.output, &json!(ended), || output::lines([line]))
        }
        SilenceCommand::List(client) => {
            let silences = client.connect().await?.silences().await?;
            output::print(client.output, &json!({ "silences": silences }), || {
                let row = |it: Silence| {
                    vec![it.scope, it.name, output::time(it.until), it.author, it.reason]
                };
                output::table(
                    &["SCOPE", "NAME", "UNTIL", "AUTHOR", "REASON"],
                    silences.into_iter().map(row).collect(),
                )
            })
        }
    }
}

/// Adds a silence, and lists the open problems that it covers, so that a misspelt id is noticed.
async fn add(
    subject: &PagingArguments,
    lasts: Duration,
    reason: &str,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    if lasts.is_zero() {
        return Err(CommandFailure::usage("--for must be greater than zero")
            .next("to end a silence, run: tradewind silence remove"));
    }

    let orchestrator = client.connect_to_write().await?;
    let silence = orchestrator.set_silence(subject.silence(reason), lasts).await?;
    let Silence { scope, name, until, .. } = &silence;
    let mut lines = vec![format!("{scope} {name} is silenced until {}", output::time(*until))];

    let open = orchestrator.journal(Duration::ZERO).await?;
    if open.iter().flat_map(|it| &it.silence).all(|it| it.name != *name) {
        lines.push("  the silence matches no open problems".to_owned());
    }
    for problem in open {
        match &problem.silence {
            Some(its) if its.name == *name => lines.push(format!("  silenced: {}", problem.id)),
            None if problem.is_error() => lines.push(format!("  not silenced: {}", problem.id)),
            _ => {}
        }
    }

    output::print(client.output, &json!(silence), || output::lines(lines))
}

pub(crate) async fn notify(
    NotifyCommand::Test(client): &NotifyCommand,
) -> Result<(), CommandFailure> {
    client.connect_to_write().await?.test_notification().await?;
    output::print(client.output, &json!({ "delivered": true }), || {
        "the test notification was delivered".to_owned()
    })
}

impl PagingArguments {
    fn silence(&self, reason: &str) -> Silence {
        let (scope, name) = match self {
            PagingArguments { rule: Some(id), .. } => (SilenceScope::Rule, id.clone()),
            PagingArguments { node: Some(name), .. } => (SilenceScope::Node, name.clone()),
            PagingArguments { problem, .. } => {
                (SilenceScope::Problem, problem.clone().unwrap_or_default())
            }
        };

        Silence {
            scope: scope.as_str().to_owned(),
            name,
            reason: reason.to_owned(),
            author: default_author(),
            ..Silence::default()
        }
    }
}
