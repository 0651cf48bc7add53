//! Reads kubeconfig files, and merges a list of them as kubectl does.
//!
//! Invariant: every key of the chosen cluster and user is applied, known to be harmless, or refused.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_import::kubernetes::api::checked::Checked;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::file_text;
use tradewind_platform::http_client::dialer::{DialDestination, HttpDialer};
use tradewind_platform::storage::text_file;
use tradewind_rules::documents::text::parse_kubectl_yaml;

use crate::api::{Api, TokenSource};
use crate::connection;
use crate::exec_plugin::{ExecPlugin, ExecSettings};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Config {
    current_context: Value,
    contexts: Vec<Entry>,
    clusters: Vec<Entry>,
    users: Vec<Entry>,
}

/// A named context, cluster, user or extension. Its content is decoded only if it is selected.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    name: Value,
    #[serde(alias = "context", alias = "cluster", alias = "user", alias = "extension")]
    content: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: Value,
    user: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct Cluster {
    server: String,
    tls_server_name: String,
    insecure_skip_tls_verify: bool,
    certificate_authority: String,
    certificate_authority_data: String,
    proxy_url: String,
    extensions: Vec<Entry>,
    #[serde(rename = "disable-compression")]
    _disable_compression: IgnoredAny,
    /// RKE writes this non-standard key.
    #[serde(rename = "api-version")]
    _api_version: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct User {
    client_certificate: String,
    client_certificate_data: String,
    client_key: String,
    client_key_data: String,
    token: String,
    #[serde(rename = "tokenFile")]
    token_file: String,
    username: String,
    password: String,
    exec: Option<ExecSettings>,
    auth_provider: Option<IgnoredAny>,
    r#as: String,
    as_uid: String,
    as_groups: Vec<String>,
    as_user_extra: BTreeMap<String, Vec<String>>,
    #[serde(rename = "extensions")]
    _extensions: IgnoredAny,
}

/// A file, or one context, cluster or user in it.
#[derive(Default)]
struct KubeconfigSection<T> {
    /// Relative paths in the section start at the folder of this file.
    file: PathBuf,
    content: T,
}

/// Creates a client for the API server of the current context. `list` is one file, or several files
/// separated as in `PATH`.
pub(super) fn api(list: &Path) -> Result<Api, CommandFailure> {
    let files = read_files(list)?;
    let wrong = |why: &str| CommandFailure::configuration(format!("{}: {why}", list.display()));

    // Find the cluster and the user of the current context.
    let mut current = files.iter().map(|file| &file.content.current_context);
    let current = current.find(|name| !name.is_null() && **name != "").unwrap_or(&Value::Null);
    let context = named::<Context>(&files, |it| &it.contexts, current)?;
    let context =
        context.ok_or_else(|| wrong("current-context refers to an unknown context"))?.content;
    let cluster = named::<Cluster>(&files, |it| &it.clusters, &context.cluster)?;
    let cluster =
        cluster.ok_or_else(|| wrong("the current context refers to an unknown cluster"))?;
    let user = named::<User>(&files, |it| &it.users, &context.user)?.unwrap_or_default();

    // Parse the server's URL.
    let Cluster { server, certificate_authority: file, certificate_authority_data: data, .. } =
        &cluster.content;
    let uri: http::Uri = server.parse().unwrap_or_default();
    let address =
        uri.authority().ok_or_else(|| cluster.wrong(&format!("invalid server URL {server:?}")))?;
    // As in kubectl, a server without a scheme has TLS if it has a CA.
    let default_scheme = if file.is_empty() && data.is_empty() { "http" } else { "https" };
    let scheme = uri.scheme_str().unwrap_or(default_scheme);

    // Set up TLS and the proxy.
    let mut dialer = HttpDialer::default();
    let mut server_ca = None;
    if scheme == "https" {
        server_ca = cluster.data("certificate-authority", data, file)?;
        if server_ca.is_none() && cluster.content.insecure_skip_tls_verify {
            let failure = cluster.wrong("insecure-skip-tls-verify is not supported");
            return Err(failure.next(
                "set certificate-authority to the CA certificate or to the server's own \
                    certificate",
            ));
        }
        dialer = HttpDialer::with_tls(connection::tls(server_ca.as_deref(), user.certificate()?)?);
    }
    cluster.configure_dialer(&mut dialer)?;

    // Add the user's credentials.
    let base = format!("{scheme}://{address}{}", uri.path().trim_end_matches('/'));
    let token = user.token(&cluster.content, &dialer, server_ca)?;
    let mut api = Api::new(dialer, base, token);
    api.headers.extend(user.headers().ok_or_else(|| {
        user.wrong("the user entry contains a name that is not valid in an HTTP header")
    })?);
    Ok(api)
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, CommandFailure> {
    text_file::read_bytes(path, SMALL_FILE_BYTES).map_err(|error| {
        CommandFailure::configuration(format!("failed to read {}: {error}", path.display()))
    })
}

/// Reads a list of kubeconfig files. Missing files are skipped, unless all are missing.
fn read_files(list: &Path) -> Result<Vec<KubeconfigSection<Config>>, CommandFailure> {
    let mut paths: Vec<PathBuf> = std::env::split_paths(list).filter(|one| one.exists()).collect();
    if paths.is_empty() || list.exists() {
        paths = vec![list.to_path_buf()];
    }

    paths.into_iter().map(parse_file).collect()
}

fn parse_file(file: PathBuf) -> Result<KubeconfigSection<Config>, CommandFailure> {
    let mut section = KubeconfigSection { file, content: Value::Null };
    let text = file_text::decode(read(&section.file)?).map_err(|why| section.wrong(&why))?;
    if !text.trim().is_empty() {
        section.content = parse_kubectl_yaml(&text)
            .map_err(|error| section.wrong(&format!("invalid kubeconfig: {error}")))?;
    }

    section.decoded()
}

/// The context, cluster or user with this name in the first file that has one.
fn named<T: DeserializeOwned + Default>(
    files: &[KubeconfigSection<Config>],
    entries: fn(&Config) -> &Vec<Entry>,
    name: &Value,
) -> Result<Option<KubeconfigSection<T>>, CommandFailure> {
    let found = files.iter().find_map(|file| {
        let entry = entries(&file.content).iter().find(|entry| entry.name == *name)?;
        Some(KubeconfigSection { file: file.file.clone(), content: entry.content.clone() })
    });
    found.map(KubeconfigSection::decoded).transpose()
}

impl KubeconfigSection<Value> {
    /// Decodes the section. Errors never quote a value, because it may be a credential.
    fn decoded<T: DeserializeOwned + Default>(
        mut self,
    ) -> Result<KubeconfigSection<T>, CommandFailure> {
        let checked = Checked::<T>::read(self.content.take());
        let Some(invalid) = checked.flaws.first() else {
            return Ok(KubeconfigSection { file: self.file, content: checked.into_inner() });
        };

        let failure = self.wrong(&match invalid.path.strip_prefix('.') {
            None => "not a valid kubeconfig".to_owned(),
            Some(key) if invalid.is_unknown => {
                format!("unknown key {key} may affect the connection or authentication")
            }
            Some(key) => format!("the value of {key} has the wrong type"),
        });
        Err(failure.next(
            "fix or remove the setting; `kubectl config view --minify` shows what kubectl reads",
        ))
    }
}

impl KubeconfigSection<Cluster> {
    /// Applies `proxy-url` and `tls-server-name`.
    fn configure_dialer(&self, dialer: &mut HttpDialer) -> Result<(), CommandFailure> {
        let Cluster { proxy_url, tls_server_name: name, .. } = &self.content;
        if !proxy_url.is_empty() {
            let wrong = || self.wrong("proxy-url must start with http:// or socks5://");
            dialer.destination = DialDestination::proxy(proxy_url).ok_or_else(wrong)?;
        }

        if !name.is_empty() {
            let wrong =
                |_| self.wrong(&format!("tls-server-name {name:?} is not a valid host name"));
            dialer.server_name = Some(name.clone().try_into().map_err(wrong)?);
        }
        Ok(())
    }
}

/// A certificate chain and its key, as PEM.
type ChainAndKey = (Vec<u8>, Vec<u8>);

impl KubeconfigSection<User> {
    fn certificate(&self) -> Result<Option<ChainAndKey>, CommandFailure> {
        let user = &self.content;
        let chain = self.data(
            "client-certificate",
            &user.client_certificate_data,
            &user.client_certificate,
        )?;
        let key = self.data("client-key", &user.client_key_data, &user.client_key)?;

        if chain.is_some() && key.is_none() {
            return Err(self.wrong("the user entry has a client-certificate but no client-key"));
        }
        Ok(chain.zip(key))
    }

    fn token(
        &self,
        cluster: &Cluster,
        dialer: &HttpDialer,
        server_ca: Option<Vec<u8>>,
    ) -> Result<TokenSource, CommandFailure> {
        let User { token, token_file, exec, auth_provider, .. } = &self.content;

        // As in kubectl, the file takes precedence if it exists, because its token is renewed.
        let file = self.folder().join(token_file);
        if !token_file.is_empty() && (token.is_empty() || file.exists()) {
            return Ok(TokenSource::File(file));
        }
        if !token.is_empty() {
            return Ok(TokenSource::Text(token.clone()));
        }

        if let Some(exec) = exec.clone() {
            let config =
                cluster.extensions.iter().find(|it| it.name == "client.authentication.k8s.io/exec");
            let info = json!({
                "server": cluster.server,
                "tls-server-name": cluster.tls_server_name,
                "proxy-url": cluster.proxy_url,
                "certificate-authority-data": server_ca.as_ref().map(|ca| STANDARD.encode(ca)),
                "config": config.map(|one| &one.content),
            });
            let plugin = ExecPlugin::new(exec, self.folder(), info, dialer.clone(), server_ca);
            return Ok(TokenSource::Plugin(Arc::new(plugin.map_err(|why| self.wrong(&why))?)));
        }

        if auth_provider.is_some() {
            let failure = self.wrong("auth-provider in the user entry is not supported");
            return Err(
                failure.next("use an exec plugin, or a token from `kubectl create token NAME`")
            );
        }
        Ok(TokenSource::None)
    }

    /// Builds the headers for impersonation and Basic authentication. A token takes precedence over
    /// Basic authentication. Returns `None` if a header is invalid.
    fn headers(&self) -> Option<HeaderMap> {
        let User { username, password, r#as, as_uid, as_groups, as_user_extra, .. } = &self.content;
        let basic = format!("Basic {}", STANDARD.encode(format!("{username}:{password}")));

        let mut all =
            vec![("impersonate-user".to_owned(), r#as), ("impersonate-uid".to_owned(), as_uid)];
        if !username.is_empty() {
            all.push(("authorization".to_owned(), &basic));
        }
        all.extend(as_groups.iter().map(|group| ("impersonate-group".to_owned(), group)));
        for (key, values) in as_user_extra {
            let name = format!("impersonate-extra-{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
            all.extend(values.iter().map(|value| (name.clone(), value)));
        }

        all.retain(|(_, value)| !value.is_empty());
        let header = |(name, value): (String, &String)| {
            Some((
                HeaderName::try_from(name).ok()?,
                HeaderValue::from_bytes(value.as_bytes()).ok()?,
            ))
        };
        all.into_iter().map(header).collect()
    }
}

impl<T> KubeconfigSection<T> {
    /// The content of the field `KEY-data`, or of the file that the field `KEY` names.
    fn data(&self, key: &str, data: &str, file: &str) -> Result<Option<Vec<u8>>, CommandFailure> {
        let data: String = data.split_whitespace().collect();
        if !data.is_empty() {
            return STANDARD
                .decode(data)
                .map(Some)
                .map_err(|_| self.wrong(&format!("{key}-data is not valid base64")));
        }

        (!file.is_empty()).then(|| read(&self.folder().join(file))).transpose()
    }

    fn folder(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    fn wrong(&self, why: &str) -> CommandFailure {
        CommandFailure::configuration(format!("{}: {why}", self.file.display()))
    }
}
