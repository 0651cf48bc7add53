//! The flags for notifications, and their conversion to typed settings.

use std::path::PathBuf;

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_orchestrator::Webhook;
use tradewind_orchestrator::on_call::message::MessageFormat;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

use crate::cli::values::duration;

#[derive(Debug, Args)]
pub(crate) struct NotifyArguments {
    /// Post a JSON notification to this URL when an error persists and when it is resolved. Slack,
    /// Mattermost, Discord, Teams and Google Chat webhooks are supported
    #[arg(long, env = "TRADEWIND_NOTIFY", value_name = "URL", hide_env_values = true)]
    notify: Option<String>,
    /// Verify the --notify endpoint with the CAs in this PEM file [default: the public and system
    /// CAs]
    #[arg(long, env = "TRADEWIND_NOTIFY_CA", value_name = "FILE")]
    notify_ca: Option<PathBuf>,
    /// How long a non-urgent error must persist before a notification is sent. With 20s, all
    /// errors are reported
    /// as quickly as urgent ones [default: 10m]
    #[arg(long, env = "TRADEWIND_NOTIFY_DELAY", value_name = "DURATION")]
    notify_delay: Option<String>,
    /// The payload format for --notify [default: detected from the URL's host]
    #[arg(long, env = "TRADEWIND_NOTIFY_FORMAT", value_name = "FORMAT", value_parser = MessageFormat::ALL.map(MessageFormat::as_str))]
    notify_format: Option<String>,
}

impl NotifyArguments {
    pub(crate) fn webhook(&self) -> Result<Option<Webhook>, CommandFailure> {
        let Some(url) = self.notify.as_deref().filter(|url| !url.trim().is_empty()) else {
            return Ok(None);
        };

        let url =
            ServiceUrl::parse(url, "must be a URL such as https://chat.example.com/hooks/KEY")
                .map_err(|why| CommandFailure::configuration(format!("--notify {why}")))?;
        let dialer = HttpDialer::external(self.notify_ca.as_deref())
            .map_err(|why| CommandFailure::configuration(format!("--notify-ca {why}")))?;

        let mut webhook = Webhook::new(url, dialer);
        if let Some(delay) = &self.notify_delay {
            webhook.delay = duration(delay)?;
        }
        if let Some(format) = self.notify_format.as_deref().and_then(MessageFormat::parse) {
            webhook.format = format;
        }
        Ok(Some(webhook))
    }
}
