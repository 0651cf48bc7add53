//! Where the API server is and how to authenticate: a kubeconfig, or the service account of a pod.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::ClientConfig;
use serde_json::Value;

use crate::console::failure::Failure;
use crate::http_client::dialer::Dialer;
use crate::sync::api::{Api, Token};
use crate::tls::certified_key;
use crate::tls::client::{self, Trust};
use crate::tls::pem::Pem;
use crate::wire::file_text;

/// What a pod finds about its account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The server of a kubeconfig; without one that of the cluster around this process, or of the user.
pub(super) fn find(kubeconfig: Option<&Path>) -> Result<Api, Failure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(path) = kubeconfig {
        return of_kubeconfig(path);
    }
    if let (Some(host), Some(port)) =
        (variable("KUBERNETES_SERVICE_HOST"), variable("KUBERNETES_SERVICE_PORT"))
    {
        let port: u16 =
            port.parse().map_err(|_| Failure::usage("KUBERNETES_SERVICE_PORT is no port"))?;
        let account = Path::new(ACCOUNT);
        let authority = read(&account.join("ca.crt"))?;
        let dialer = Dialer { tls: Some(tls(&authority, None)?), ..Dialer::default() };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let token = Token::File(account.join("token"));
        return Ok(Api::new(dialer, format!("https://{host}:{port}"), token));
    }
    let home = variable("HOME").map(|home| Path::new(&home).join(".kube/config"));
    match home.filter(|path| path.exists()) {
        Some(path) => of_kubeconfig(&path),
        None => Err(Failure::usage("no cluster of Kubernetes is named").next("--kubeconfig FILE")),
    }
}

fn of_kubeconfig(path: &Path) -> Result<Api, Failure> {
    let wrong = |why: String| Failure::configuration(format!("{}: {why}", path.display()));
    let text = file_text::decode(read(path)?).map_err(wrong)?;
    let config: Value = serde_saphyr::from_str(&text)
        .map_err(|error| wrong(format!("no kubeconfig: {}", error.without_snippet())))?;
    let named = |list: &str, name: &Value, key: &str| {
        let mut entries = config[list].as_array().into_iter().flatten();
        entries.find(|entry| entry["name"] == *name).map(|entry| entry[key].clone())
    };
    let context = named("contexts", &config["current-context"], "context");
    let context = context.ok_or_else(|| wrong("current-context names no context".to_owned()))?;
    let cluster = named("clusters", &context["cluster"], "cluster");
    let cluster = cluster.ok_or_else(|| wrong("the context names no cluster".to_owned()))?;
    let user = named("users", &context["user"], "user").unwrap_or_default();
    let folder = path.parent().unwrap_or(Path::new(""));
    // Beside each other: the content, or the name of a file.
    let data = |section: &Value, key: &str| -> Result<Option<Vec<u8>>, Failure> {
        if let Some(text) = section[format!("{key}-data")].as_str() {
            let decoded = STANDARD.decode(text.trim());
            return decoded.map(Some).map_err(|error| wrong(format!("{key}-data: {error}")));
        }
        section[key].as_str().map(|file| read(&folder.join(file))).transpose()
    };
    let server = cluster["server"].as_str().unwrap_or_default();
    let uri: http::Uri = server.parse().map_err(|_| wrong(format!("{server} is no URL")))?;
    let address = uri.authority().ok_or_else(|| wrong(format!("{server} is no URL")))?;
    let is_tls = uri.scheme_str() == Some("https");
    let tls = match is_tls {
        false => None,
        true => {
            let authority = data(&cluster, "certificate-authority")?.ok_or_else(|| {
                wrong(
                    "the cluster has no certificate-authority, and connections are always checked"
                        .to_owned(),
                )
            })?;
            let certificate = data(&user, "client-certificate")?.zip(data(&user, "client-key")?);
            Some(tls(&authority, certificate)?)
        }
    };
    let token = match (user["token"].as_str(), user["tokenFile"].as_str()) {
        (Some(token), _) => Token::Text(token.to_owned()),
        (None, Some(file)) => Token::File(PathBuf::from(file)),
        (None, None) => Token::None,
    };
    if user["exec"].is_object() || user["auth-provider"].is_object() {
        let failure =
            wrong("its user logs in with another program, which is not started".to_owned());
        return Err(failure.next("use a service account: kubectl create token NAME"));
    }
    let scheme = if is_tls { "https" } else { "http" };
    let base = format!("{scheme}://{address}{}", uri.path().trim_end_matches('/'));
    Ok(Api::new(Dialer { tls, ..Dialer::default() }, base, token))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| {
        Failure::configuration(format!("{} cannot be read: {error}", path.display()))
    })
}

/// TLS that trusts this authority only.
fn tls(
    authority: &[u8],
    certificate: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<Arc<ClientConfig>, Failure> {
    let wrong = |error: &dyn std::fmt::Display| {
        Failure::configuration(format!(
            "the certificates for the API server cannot be used: {error}"
        ))
    };
    let trust = Trust::from_pem(&[("certificate-authority".into(), authority.to_vec())]);
    let trust = trust.map_err(|error| wrong(&error))?;
    let mut identity = None;
    if let Some((chain, key)) = certificate {
        let chain = Pem::read(&chain).map_err(|error| wrong(&error))?.certificates;
        let keys = Pem::read(&key).map_err(|error| wrong(&error))?.keys;
        let key = keys.into_iter().next().ok_or_else(|| wrong(&"client-key has no private key"))?;
        identity = Some(certified_key::from_der(chain, key).map_err(|error| wrong(&error))?);
    }
    client::config(trust, identity).map(Arc::new).map_err(|error| wrong(&error))
}
