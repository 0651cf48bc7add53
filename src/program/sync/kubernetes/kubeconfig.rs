//! Reads kubeconfig files, and merges a list of them as kubectl does.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tradewind_model::text::file_text;
use tradewind_platform::http_client::dialer::Dialer;

use crate::console::failure::Failure;
use crate::sync::api::{Api, Token};
use crate::sync::api_tls;
use crate::sync::exec_plugin::ExecPlugin;

/// A file, or one context, cluster or user in it.
#[derive(Default)]
struct Section {
    /// Relative paths in the section start at the folder of this file.
    file: PathBuf,
    content: Value,
}

/// The server of the current context. `list` is a file, or several that are separated as in `PATH`.
pub(super) fn api(list: &Path) -> Result<Api, Failure> {
    let files = read_files(list)?;
    let wrong = |why: &str| Failure::configuration(format!("{}: {why}", list.display()));
    let mut current = files.iter().map(|file| &file.content["current-context"]);
    let current = current.find(|name| !name.is_null() && **name != "").unwrap_or(&Value::Null);
    let context = named(&files, "context", current);
    let context = context.ok_or_else(|| wrong("current-context names no context"))?.content;
    let cluster = named(&files, "cluster", &context["cluster"]);
    let cluster = cluster.ok_or_else(|| wrong("the context names no cluster"))?;
    let user = named(&files, "user", &context["user"]).unwrap_or_default();

    let server = cluster.content["server"].as_str().unwrap_or_default();
    let no_url = || cluster.wrong(&format!("{server} is no URL"));
    let uri: http::Uri = server.parse().map_err(|_| no_url())?;
    let address = uri.authority().ok_or_else(no_url)?;
    let is_tls = uri.scheme_str() == Some("https");
    let mut dialer = Dialer::default();
    let mut server_ca = None;
    if is_tls {
        server_ca = cluster.data("certificate-authority")?;
        if server_ca.is_none() && cluster.content["insecure-skip-tls-verify"] == true {
            let why =
                "the cluster has no certificate-authority, and connections are always checked";
            return Err(cluster.wrong(why));
        }
        let certificate = user.data("client-certificate")?.zip(user.data("client-key")?);
        dialer.tls = Some(api_tls::config(server_ca.as_deref(), certificate)?);
    }
    let scheme = if is_tls { "https" } else { "http" };
    let base = format!("{scheme}://{address}{}", uri.path().trim_end_matches('/'));
    Ok(Api::new(dialer, base, token(&user, &cluster.content, server_ca)?))
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| {
        Failure::configuration(format!("{} cannot be read: {error}", path.display()))
    })
}

/// Files of a list that do not exist are skipped, unless none exists.
fn read_files(list: &Path) -> Result<Vec<Section>, Failure> {
    let mut paths: Vec<PathBuf> = std::env::split_paths(list).filter(|one| one.exists()).collect();
    if paths.is_empty() || list.exists() {
        paths = vec![list.to_path_buf()];
    }
    let parse = |file: PathBuf| {
        let mut section = Section { file, content: Value::Null };
        let text = file_text::decode(read(&section.file)?).map_err(|why| section.wrong(&why))?;
        if !text.trim().is_empty() {
            section.content = serde_saphyr::from_str(&text).map_err(|error| {
                section.wrong(&format!("no kubeconfig: {}", error.without_snippet()))
            })?;
        }
        Ok(section)
    };
    paths.into_iter().map(parse).collect()
}

/// The context, cluster or user with this name in the first file that has one.
fn named(files: &[Section], kind: &str, name: &Value) -> Option<Section> {
    files.iter().find_map(|file| {
        let entries = file.content[format!("{kind}s")].as_array()?;
        let entry = entries.iter().find(|entry| entry["name"] == *name)?;
        Some(Section { file: file.file.clone(), content: entry[kind].clone() })
    })
}

fn token(user: &Section, cluster: &Value, server_ca: Option<Vec<u8>>) -> Result<Token, Failure> {
    let text = |key: &str| user.content[key].as_str().filter(|text| !text.is_empty());
    if let Some(token) = text("token") {
        return Ok(Token::Text(token.to_owned()));
    }
    if let Some(file) = text("tokenFile") {
        return Ok(Token::File(user.folder().join(file)));
    }
    let exec = &user.content["exec"];
    if exec.is_object() {
        let mut extensions = cluster["extensions"].as_array().into_iter().flatten();
        let config = extensions.find(|one| one["name"] == "client.authentication.k8s.io/exec");
        let info = json!({
            "server": cluster["server"],
            "certificate-authority-data": server_ca.as_ref().map(|ca| STANDARD.encode(ca)),
            "config": config.map(|one| &one["extension"]),
        });
        let plugin = ExecPlugin::new(exec, user.folder(), info, server_ca);
        return Ok(Token::Plugin(Arc::new(plugin.map_err(|why| user.wrong(&why))?)));
    }
    if user.content["auth-provider"].is_object() {
        let failure = user.wrong("its user has an auth-provider, which is not supported");
        return Err(failure.next("use an exec plugin, or a token: kubectl create token NAME"));
    }
    Ok(Token::None)
}

impl Section {
    /// The content of the field `KEY-data`, or of the file that the field `KEY` names.
    fn data(&self, key: &str) -> Result<Option<Vec<u8>>, Failure> {
        if let Some(text) = self.content[format!("{key}-data")].as_str() {
            let decoded = STANDARD.decode(text.trim());
            return decoded.map(Some).map_err(|error| self.wrong(&format!("{key}-data: {error}")));
        }
        self.content[key].as_str().map(|file| read(&self.folder().join(file))).transpose()
    }

    fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    fn wrong(&self, why: &str) -> Failure {
        Failure::configuration(format!("{}: {why}", self.file.display()))
    }
}
