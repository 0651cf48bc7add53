//! The clusters that a user has logged in to or named, and the one that commands use.
//!
//! The clusters are stored in one file in the user's configuration directory, which only its owner
//! can read. This module makes no connections.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tradewind_identity::grant::Grant;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::storage::{private_file, text_file};

use super::failure::CommandFailure;

/// The contents of `clusters.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clusters {
    /// The name of the cluster that commands use. `None` selects the orchestrator on this machine.
    pub current: Option<String>,
    pub clusters: BTreeMap<String, SavedCluster>,
}

/// How to reach a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedCluster {
    /// The URLs of the orchestrators' gRPC ports.
    pub orchestrator: Vec<String>,
    /// The token from `tradewind login`, which is either personal or shared by the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A file with the cluster's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
}

impl Clusters {
    /// Reads the saved clusters. A missing file is not an error.
    pub fn read() -> Result<Clusters, CommandFailure> {
        let Some(directory) = directory() else { return Ok(Clusters::default()) };
        let path = directory.join(FILE);

        let text = match text_file::read(&path, SMALL_FILE_BYTES) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Clusters::of_token_file(&directory.join(TOKEN_FILE)));
            }
            Err(error) => return Err(unusable(&path, "read", &error)),
        };
        toml::from_str(&text).map_err(|error| unusable(&path, "read", &error))
    }

    /// Imports a login that is stored as a single token at `path`.
    fn of_token_file(path: &Path) -> Clusters {
        let mut clusters = Clusters::default();
        let token = text_file::read(path, SMALL_FILE_BYTES).unwrap_or_default();
        if let Some(grant) = Grant::parse(&token) {
            clusters.log_in(None, &grant, token.trim());
        }
        clusters
    }

    /// Writes `clusters.toml`, and returns its path.
    pub fn save(&self) -> Result<PathBuf, CommandFailure> {
        let directory =
            directory().ok_or_else(|| CommandFailure::failed("home directory not found"))?;
        let path = directory.join(FILE);
        let text = toml::to_string(self).map_err(|error| unusable(&path, "write", &error))?;

        std::fs::create_dir_all(&directory)
            .and_then(|()| private_file::replace(&path, text.as_bytes()))
            .map_err(|error| unusable(&path, "write", &error))?;

        // The token file is obsolete: its token is now in `clusters.toml`, or the user has logged
        // out.
        let _ = std::fs::remove_file(directory.join(TOKEN_FILE));
        Ok(path)
    }

    /// Adds the cluster of a token, makes it the current cluster, and returns its name. A new token
    /// for a known cluster replaces the old token.
    pub fn log_in(&mut self, name: Option<String>, grant: &Grant, token: &str) -> String {
        let is_same = |cluster: &SavedCluster| {
            let known = cluster.token.as_deref().and_then(Grant::parse);
            known.is_some_and(|known| known.identity.cluster == grant.identity.cluster)
        };
        let known = self.clusters.iter().find(|(_, cluster)| is_same(cluster));
        let known = name.or_else(|| known.map(|(name, _)| name.clone()));

        let name = known.unwrap_or_else(|| {
            let host = grant.address.rsplit_once(':').map_or("", |(host, _)| host);
            let is_free = |name: &&str| !name.is_empty() && !self.clusters.contains_key(*name);
            let name = Some(host).filter(is_free).unwrap_or(&grant.address);
            name.to_owned()
        });

        self.make_current(name, vec![format!("https://{}", grant.address)], token)
    }

    /// Like `log_in`, but for a cluster without certificates, which has a shared token. `urls`
    /// lists its orchestrators.
    pub fn log_in_shared(
        &mut self,
        name: Option<String>,
        urls: Vec<String>,
        token: &str,
    ) -> String {
        let known = self.clusters.iter().find(|(_, cluster)| cluster.orchestrator == urls);
        let known = name.or_else(|| known.map(|(name, _)| name.clone()));
        let name = known.unwrap_or_else(|| {
            let url = urls.first().map_or("", String::as_str);
            url.split('/').nth(2).unwrap_or(url).to_owned()
        });

        self.make_current(name, urls, token)
    }

    fn make_current(&mut self, name: String, orchestrator: Vec<String>, token: &str) -> String {
        let cluster =
            SavedCluster { orchestrator, token: Some(token.to_owned()), token_file: None };
        self.clusters.insert(name.clone(), cluster);
        self.current = Some(name.clone());
        name
    }

    pub fn tokens(&self) -> Vec<String> {
        self.clusters.values().filter_map(|cluster| cluster.token.clone()).collect()
    }
}

fn unusable(path: &Path, action: &str, error: &dyn std::fmt::Display) -> CommandFailure {
    CommandFailure::configuration(format!("failed to {action} {}", path.display()))
        .evidence(error.to_string())
}

/// The user's configuration directory for Tradewind.
pub(super) fn directory() -> Option<PathBuf> {
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
    Some(config.join("tradewind"))
}

/// The path in an environment variable, unless it is empty.
pub(super) fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from)
}

const FILE: &str = "clusters.toml";
/// A file with the token of a single login. It is only read if there is no `clusters.toml`.
const TOKEN_FILE: &str = "token";
