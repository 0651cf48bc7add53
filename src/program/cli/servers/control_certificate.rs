//! `--control-certificate`, which orchestrators, nodes and `serve` have in common.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tradewind_platform::tls::store::Certificates;

use crate::cli::values::paths;

#[derive(Debug, Args)]
pub(crate) struct ControlCertificateArguments {
    /// A browser-trusted certificate for the dashboard and APIs: a PEM file with the chain and
    /// private key, or a certbot or Kubernetes Secret directory. It is served to clients that
    /// request one of its names. Files are reloaded when they change (repeatable)
    #[arg(long, env = "TRADEWIND_CONTROL_CERTIFICATE", value_name = "PATH", value_delimiter = ',')]
    control_certificate: Vec<PathBuf>,
}

impl ControlCertificateArguments {
    /// Reads the certificate files, if any are given. Reports an error to `note`.
    pub(super) fn read(&self, note: &mut impl FnMut(String)) -> Option<Arc<Certificates>> {
        let paths = paths(&self.control_certificate);
        if paths.is_empty() {
            return None;
        }

        let read = Certificates::read(paths).map(Arc::new);
        read.map_err(|why| note(format!("--control-certificate {why}"))).ok()
    }
}
