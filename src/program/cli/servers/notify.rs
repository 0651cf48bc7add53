//! The flags for notifications, and their conversion to typed settings.

use std::path::PathBuf;

use clap::Args;
use tradewind_orchestrator::Webhook;
use tradewind_orchestrator::on_call::message::MessageFormat;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

use crate::cli::values::duration;
use crate::console::failure::CommandFailure;

#[derive(Debug, Args)]
pub(crate) struct NotifyArguments {
    /// Post JSON to this URL when an error has lasted, and when it ends. It can be a webhook of Slack,
    /// Mattermost, Discord, Teams or Google Chat
    #[arg(long, env = "TRADEWIND_NOTIFY", value_name = "URL", hide_env_values = true)]
    notify: Option<String>,
    /// Verify the receiver of --notify with the CAs in this PEM file [default: the public CAs and
    /// the machine's]
    #[arg(long, env = "TRADEWIND_NOTIFY_CA", value_name = "FILE")]
    notify_ca: Option<PathBuf>,
    /// Post errors that are not urgent when they have lasted this long. With 20s, all errors are posted as
    /// soon as urgent ones [default: 10m]
    #[arg(long, env = "TRADEWIND_NOTIFY_DELAY", value_name = "DURATION")]
    notify_delay: Option<String>,
    /// The body that the receiver of --notify expects [default: chosen by its host]
    #[arg(long, env = "TRADEWIND_NOTIFY_FORMAT", value_name = "FORMAT", value_parser = MessageFormat::ALL.map(MessageFormat::as_str))]
    notify_format: Option<String>,
}

impl NotifyArguments {
    pub(crate) fn webhook(&self) -> Result<Option<Webhook>, CommandFailure> {
        let Some(url) = self.notify.as_deref().filter(|url| !url.trim().is_empty()) else {
            return Ok(None);
        };

        let url = ServiceUrl::parse(url, "is not a URL such as https://chat.example.com/hooks/KEY")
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
