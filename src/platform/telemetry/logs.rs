//! The log of this process: on stderr, as text on a terminal and as JSON elsewhere.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;

/// Sets up logging. `RUST_LOG` takes precedence over `default_level`. A second call does nothing.
pub fn begin(default_level: &str) {
    let configured = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let filter = configured.and_then(|text| EnvFilter::try_new(with_current_targets(&text)).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default_level));

    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // An error is ignored, because tests and the demo may have set up logging already.
    let _ = if std::io::stderr().is_terminal() {
        builder.with_target(false).try_init()
    } else {
        builder.json().flatten_event(true).try_init()
    };
}

/// Maps the log targets of version 0.2.0, without their prefix `tradewind::`, to the current
/// targets.
const OLD_TARGETS: [(&str, &str); 12] = [
    ("cli::serve", "tradewind::cli::servers::serve"),
    ("cli::node", "tradewind::cli::servers::node"),
    ("cli::joining", "tradewind::cli::servers::joining"),
    ("cli::sync", "tradewind::cli::sources::sync"),
    ("proxy", "tradewind_proxy"),
    ("node", "tradewind_node"),
    ("orchestrator", "tradewind_orchestrator"),
    ("control_port", "tradewind_control::port"),
    ("http_client", "tradewind_platform::http_client"),
    ("storage", "tradewind_platform::storage"),
    ("telemetry", "tradewind_platform::telemetry"),
    ("tls", "tradewind_platform::tls"),
];

/// Translates the directives of `RUST_LOG` that name an old log target. A plain `tradewind` needs
/// no translation, because targets match by prefix.
fn with_current_targets(directives: &str) -> String {
    directives.split(',').map(with_current_target).collect::<Vec<_>>().join(",")
}

fn with_current_target(directive: &str) -> String {
    let translated = OLD_TARGETS.iter().find_map(|(previous, current)| {
        let rest = directive.trim().strip_prefix("tradewind::")?.strip_prefix(previous)?;
        // Only whole names match, so that `cli::servers` is not taken for `cli::serve`.
        (!rest.starts_with(char::is_alphabetic)).then(|| format!("{current}{rest}"))
    });
    translated.unwrap_or_else(|| directive.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_filter_translates_legacy_module_paths() {
        assert_eq!(
            with_current_targets("warn,tradewind::node::peers=debug,tradewind::tls=off"),
            "warn,tradewind_node::peers=debug,tradewind_platform::tls=off"
        );
        assert_eq!(with_current_targets("tradewind::cli::node"), "tradewind::cli::servers::node");
        let current =
            "h2=off,tradewind=info,tradewind::cli::servers=debug,tradewind_proxy::cache=trace";
        assert_eq!(with_current_targets(current), current);
    }
}
