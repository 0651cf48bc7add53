//! Generates the reference of commands in the manual from the definitions of clap.
//!
//! The introduction of that page is written by hand. Everything below `MARKER` is generated, and the
//! test here fails if it is out of date; `UPDATE_EXPECT=1` rewrites it.

use std::collections::BTreeMap;

use clap::builder::PossibleValue;
use clap::{Arg, Command, CommandFactory};

use super::arguments::Arguments;
use super::help;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/cli.md");

const MARKER: &str = "<!-- The rest is generated: UPDATE_EXPECT=1 cargo test -p tradewind --lib cli::reference -->\n";

/// An option that this many commands have is described once, under "Shared options".
const SHARED_COMMANDS_MIN: usize = 4;

/// Options that are described in one place, and that other commands link to.
struct OptionSection {
    title: String,
    rows: Vec<ArgumentRow>,
}

/// A command-line argument, rendered as a Markdown list item.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ArgumentRow {
    /// The long flag, or `None` for a positional argument.
    flag: Option<String>,
    text: String,
}

/// Generates the part of the manual page below `MARKER`.
fn reference() -> String {
    let mut root = help::grouped(Arguments::command());
    root.build();
    let command = |name: &str| root.find_subcommand(name).unwrap();

    // Collect the options that are described once, and linked to from other commands.
    let shared = OptionSection { title: "Shared options".to_owned(), rows: shared_rows(&root) };
    let servers = ["node", "orchestrator"].map(|name| OptionSection {
        title: format!("tradewind {name}"),
        rows: arguments(command(name)).map(ArgumentRow::of).collect(),
    });

    // Write the table of contents.
    let mut page = String::from("\n## All commands\n\n| Task | Commands |\n|---|---|\n");
    for (heading, names) in help::COMMANDS {
        let links: Vec<String> =
            names.split_whitespace().map(|name| format!("[`{name}`](#tradewind-{name})")).collect();
        page += &format!("| {heading} | {} |\n", links.join(", "));
    }

    page += "\n## Shared options\n\nEach command below lists which of these options it takes.\n\n";
    page.extend(shared.rows.iter().map(|row| row.text.as_str()));

    // Write a section for each command.
    for (heading, names) in help::COMMANDS {
        page += &format!("\n## {heading}\n");
        for name in names.split_whitespace() {
            // Link from `serve` to `node` and `orchestrator`, because it has most of their flags.
            let elsewhere =
                if name == "serve" { &servers[..] } else { std::slice::from_ref(&shared) };
            // The subcommands of `bench` are documented on the page about benchmarks.
            let shown =
                if name == "bench" { vec![command(name)] } else { with_subcommands(command(name)) };
            for one in shown {
                page += &command_section(one, elsewhere);
            }
        }
    }

    page
}

fn shared_rows(root: &Command) -> Vec<ArgumentRow> {
    let mut uses: BTreeMap<ArgumentRow, usize> = BTreeMap::new();
    for row in with_subcommands(root).into_iter().flat_map(arguments).map(ArgumentRow::of) {
        *uses.entry(row).or_default() += 1;
    }
    uses.retain(|row, count| row.flag.is_some() && *count >= SHARED_COMMANDS_MIN);
    uses.into_keys().collect()
}

/// Returns a command and all its visible subcommands, recursively.
fn with_subcommands(command: &Command) -> Vec<&Command> {
    let visible = command.get_subcommands().filter(|below| !below.is_hide_set());
    std::iter::once(command).chain(visible.flat_map(with_subcommands)).collect()
}

/// The visible arguments, without the `--help` and `--version` of every command.
fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    use clap::ArgAction::{Help, Version};
    command.get_arguments().filter(|argument| {
        !argument.is_hide_set() && !matches!(argument.get_action(), Help | Version)
    })
}

/// The heading, the description, the usage and the arguments of one command.
fn command_section(command: &Command, elsewhere: &[OptionSection]) -> String {
    let name = command.get_bin_name().unwrap();
    let level = "#".repeat(name.split(' ').count() + 1);
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    let about: Vec<String> = about.split("\n\n").map(sentence).collect();
    let about = about.join("\n\n");
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let usage = usage.join("\n");

    // Write the heading and the description. Add the usage only if it names arguments.
    let mut text = format!("\n{level} {name}\n\n{about}\n");
    if usage.trim_end_matches(" [OPTIONS]").trim_end_matches(" <COMMAND>") != name {
        text += &format!("\n```text\n{usage}\n```\n");
    }

    // Replace the arguments that another section describes with a link to it.
    let mut own: Vec<&Arg> = arguments(command).collect();
    own.sort_by_key(|argument| !argument.is_positional());
    let mut links = String::new();
    for section in elsewhere {
        let (linked, rest): (Vec<&Arg>, Vec<&Arg>) =
            own.into_iter().partition(|argument| section.rows.contains(&ArgumentRow::of(argument)));
        own = rest;
        links += &link_to(section, &linked);
    }

    // Describe the remaining arguments under their headings.
    for group in own.chunk_by(|one, next| one.get_help_heading() == next.get_help_heading()) {
        if let Some(heading) = group[0].get_help_heading() {
            text += &format!("\n**{heading}**\n");
        }
        text.push('\n');
        text.extend(group.iter().map(|argument| ArgumentRow::of(argument).text));
    }

    text + &links
}

/// A paragraph that names the flags which another section describes.
fn link_to(section: &OptionSection, arguments: &[&Arg]) -> String {
    if arguments.is_empty() {
        return String::new();
    }

    let flags = arguments.iter().filter_map(|argument| argument.get_long());
    let flags: Vec<String> = flags.map(|flag| format!("`--{flag}`")).collect();
    let anchor = section.title.to_lowercase().replace(' ', "-");
    format!("\nSee [{}](#{anchor}) for {}.\n", section.title, flags.join(", "))
}

impl ArgumentRow {
    fn of(argument: &Arg) -> ArgumentRow {
        let mut help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let variable = argument.get_env().map(|name| name.to_string_lossy().into_owned());
        let variable = variable.or_else(|| take_note(&mut help, "env"));
        let variable = variable.map(|name| format!("`{name}`"));

        let default = take_note(&mut help, "default").map(|text| escaped(&text));
        let default =
            default.or_else(|| default_value(argument)).map(|it| format!("default: {it}"));
        let notes = Vec::from_iter(variable.into_iter().chain(default)).join("; ");
        let notes = if notes.is_empty() { notes } else { format!(" ({notes})") };

        let description = sentence(&help) + &possible_values(argument);
        let flag = argument.get_long().map(str::to_owned);
        ArgumentRow { flag, text: format!("* `{}`{notes}: {description}\n", syntax(argument)) }
    }
}

/// Removes a note such as `[default: 30s]` from the end of a help text, and returns its value.
fn take_note(help: &mut String, name: &str) -> Option<String> {
    let (before, value) = help.strip_suffix(']')?.rsplit_once(&format!(" [{name}: "))?;
    let value = value.to_owned();
    *help = before.to_owned();
    Some(value)
}

/// Formats the syntax of an argument, such as `-o, --output <OUTPUT>`.
fn syntax(argument: &Arg) -> String {
    let short = argument.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    format!("{short}{argument}")
}

fn default_value(argument: &Arg) -> Option<String> {
    if argument.is_hide_default_value_set() || !argument.get_action().takes_values() {
        return None;
    }
    let values = argument.get_default_values().iter().map(|value| value.to_string_lossy());
    let values = values.collect::<Vec<_>>().join(",");
    (!values.is_empty()).then(|| format!("`{values}`"))
}

fn possible_values(argument: &Arg) -> String {
    let described = |value: &PossibleValue| match value.get_help() {
        Some(help) => format!("<br>`{}`: {}", value.get_name(), sentence(&help.to_string())),
        None => format!("<br>`{}`", value.get_name()),
    };
    argument.get_possible_values().iter().map(described).collect()
}

/// Converts a help text to Markdown, and restores the full stop that clap removes.
fn sentence(text: &str) -> String {
    format!("{}.", escaped(text.trim().trim_end_matches('.')))
}

/// Escapes what Markdown would interpret, and shows flags as code.
fn escaped(text: &str) -> String {
    let word = |word: &str| {
        let flag = word.trim_matches(|mark: char| "(),.:;".contains(mark));
        if flag.starts_with("--") {
            word.replace(flag, &format!("`{flag}`"))
        } else {
            word.replace('*', "\\*").replace('<', "\\<")
        }
    };

    let parts = text.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code { part.to_owned() } else { Vec::from_iter(part.split(' ').map(word)).join(" ") }
    });
    parts.collect::<Vec<String>>().join("`")
}

#[test]
fn cli_reference_is_up_to_date() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, stored) = page.split_once(MARKER).expect("the page has the marker");
    let generated = reference();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(PAGE, [introduction, MARKER, &generated].concat()).unwrap();
        return;
    }

    let difference = stored.lines().zip(generated.lines()).find(|(old, new)| old != new);
    assert!(stored == generated, "UPDATE_EXPECT=1 rewrites {PAGE}, which differs: {difference:#?}");
}

#[test]
fn option_docs_show_env_var_and_default() {
    let row = |argument: Arg| {
        let mut command = Command::new("a").arg(argument.long("wait").value_name("all|N"));
        command.build();
        ArgumentRow::of(arguments(&command).next().unwrap()).text
    };
    assert_eq!(
        row(Arg::new("a").short('w').env("WAIT").default_value("all").help("For *.a, or `*`")),
        "* `-w, --wait <all|N>` (`WAIT`; default: `all`): For \\*.a, or `*`.\n"
    );
    assert_eq!(
        row(Arg::new("a").help("How long [default: same as --timeout]")),
        "* `--wait <all|N>` (default: same as `--timeout`): How long.\n"
    );
}
