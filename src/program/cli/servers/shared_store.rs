//! The flags for a store in etcd that orchestrators share, and `orchestrator move`.

use std::path::PathBuf;

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_client::token;
use tradewind_orchestrator::etcd::address::EtcdOptions;
use tradewind_orchestrator::offline_admin;

/// How to authenticate to etcd.
#[derive(Debug, Args)]
pub(crate) struct EtcdArguments {
    /// Verify etcd with the CAs in this PEM file [default: the public and system CAs]
    #[arg(long, env = "TRADEWIND_ETCD_CA", value_name = "PATH")]
    etcd_ca: Option<PathBuf>,
    /// The client certificate for etcd, in the same formats as a node's --certificate
    #[arg(long, env = "TRADEWIND_ETCD_CERTIFICATE", value_name = "PATH")]
    etcd_certificate: Option<PathBuf>,
    /// The etcd user name; requires --etcd-password-file
    #[arg(long, env = "TRADEWIND_ETCD_USER", value_name = "NAME")]
    etcd_user: Option<String>,
    /// A file with the etcd user's password
    #[arg(long, env = "TRADEWIND_ETCD_PASSWORD_FILE", value_name = "FILE")]
    etcd_password_file: Option<PathBuf>,
}

impl EtcdArguments {
    pub(crate) fn options(&self, address: &str) -> Result<EtcdOptions, CommandFailure> {
        let mut options = EtcdOptions::parse(address).map_err(CommandFailure::configuration)?;
        let has_files = self.etcd_ca.is_some() || self.etcd_certificate.is_some();
        if has_files && !options.has_tls() {
            let cause = "--etcd-ca and --etcd-certificate have no effect without TLS";
            return Err(CommandFailure::configuration(cause).next("use an etcds:// address"));
        }

        let password = self.etcd_password_file.as_deref().map(token::read_password).transpose()?;
        let user = match (self.etcd_user.clone(), password) {
            (Some(name), Some(password)) => Some((name, password)),
            (None, None) => None,
            _ => {
                let cause = "--etcd-user and --etcd-password-file must be used together";
                return Err(CommandFailure::configuration(cause));
            }
        };

        options.ca = self.etcd_ca.clone();
        options.certificate = self.etcd_certificate.clone();
        options.user = user;
        Ok(options)
    }
}

/// `tradewind orchestrator move`.
#[derive(Debug, Args)]
pub(crate) struct MoveArguments {
    /// Copy the rules to this etcd cluster, for use as a shared store
    #[arg(long, value_name = "URL", required_unless_present = "from", conflicts_with = "from")]
    to: Option<String>,
    /// Move the rules from this etcd cluster back to the data directory. Other orchestrators
    /// using this cluster will then reject writes
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The data directory of the stopped orchestrator
    #[arg(long, env = "TRADEWIND_DATA", default_value = "tradewind-orchestrator")]
    data: PathBuf,
    /// The orchestrator's key directory [default: same as --data]
    #[arg(long, env = "TRADEWIND_KEYS", value_name = "DIRECTORY")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    etcd: EtcdArguments,
}

impl MoveArguments {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let keys = self.keys.as_deref();
        let failed = |error| CommandFailure::failed(format!("failed to move the rules: {error}"));
        let address = self.to.as_ref().or(self.from.as_ref()).map_or("", |address| address);
        let etcd = self.etcd.options(address)?;

        if self.to.is_some() {
            offline_admin::move_to_etcd(&self.data, keys, &etcd).await.map_err(failed)?;
            say!("copied the rules to {etcd}; start the orchestrator with --store {etcd}");
        } else {
            offline_admin::move_from_etcd(&self.data, keys, &etcd).await.map_err(failed)?;
            say!(
                "moved all rules to {}; start the orchestrator without --store",
                self.data.display()
            );
        }
        Ok(())
    }
}
