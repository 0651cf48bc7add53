//! The flags for notifications, and their conversion to typed settings.

use std::path::PathBuf;

use clap::Args;
use tradewind_orchestrator::Webhook;
use tradewind_platform::http_client::dialer::Dialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

use crate::console::failure::Failure;

#[derive(Debug, Args)]
pub(crate) struct NotifyArguments {
    /// Post JSON to this URL when an error has lasted for 20 s, and when it ends. It can be a webhook
    /// of Slack or Mattermost
    #[arg(long, env = "TRADEWIND_NOTIFY", value_name = "URL", hide_env_values = true)]
    notify: Option<String>,
    /// Verify the receiver of --notify with the CAs in this PEM file [default: the public CAs and
    /// the machine's]
    #[arg(long, env = "TRADEWIND_NOTIFY_CA", value_name = "FILE")]
    notify_ca: Option<PathBuf>,
}

impl NotifyArguments {
    pub(crate) fn webhook(&self) -> Result<Option<Webhook>, Failure> {
        let Some(url) = self.notify.as_deref().filter(|url| !url.trim().is_empty()) else {
            return Ok(None);
        };
        let url = ServiceUrl::parse(url, "is not a URL such as https://chat.example.com/hooks/KEY")
            .map_err(|why| Failure::configuration(format!("--notify {why}")))?;
        let dialer = Dialer::external(self.notify_ca.as_deref())
            .map_err(|why| Failure::configuration(format!("--notify-ca {why}")))?;
        Ok(Some(Webhook { url, dialer }))
    }
}
