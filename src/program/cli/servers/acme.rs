//! The flags for certificates that an orchestrator orders, and their conversion to typed settings.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_orchestrator::AcmeSettings;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::storage::text_file;

#[derive(Debug, Args)]
pub(crate) struct AcmeArguments {
    /// Order certificates for the fleet from this certificate authority (CA): letsencrypt,
    /// letsencrypt-staging, zerossl, or the URL of an ACME directory. By setting this, you agree to
    /// its terms of service. `tradewind orchestrator` also needs --advertise
    #[arg(long, env = "TRADEWIND_ACME", value_name = "AUTHORITY")]
    acme: Option<String>,
    /// An email address at which the CA can contact you (repeatable)
    #[arg(
        long = "acme-contact",
        env = "TRADEWIND_ACME_CONTACT",
        value_name = "EMAIL",
        value_delimiter = ','
    )]
    contacts: Vec<String>,
    /// Also order a certificate for each rule host that resolves to the fleet. Always on for
    /// `serve`
    #[arg(long, env = "TRADEWIND_ACME_RULES")]
    acme_rules: bool,
    /// Order certificates on demand, for the server names that clients request. Each name is
    /// checked with a request to URL?domain=NAME; any 2xx response allows the order
    #[arg(long, env = "TRADEWIND_ACME_ASK", value_name = "URL")]
    acme_ask: Option<String>,
    /// Verify the --acme-ask endpoint with the CAs in this PEM file [default: the public and system
    /// CAs]
    #[arg(long, env = "TRADEWIND_ACME_ASK_CA", value_name = "FILE")]
    acme_ask_ca: Option<PathBuf>,
    /// A program that adds and removes the TXT records for wildcard certificates and for
    /// `certificate add --dns`. It is run as PROGRAM present|cleanup NAME VALUE
    #[arg(long, env = "TRADEWIND_ACME_DNS_HOOK", value_name = "PROGRAM")]
    acme_dns_hook: Option<PathBuf>,
    /// The certificate profile, such as shortlived or tlsserver [default: chosen by the CA]
    #[arg(long, env = "TRADEWIND_ACME_PROFILE", value_name = "NAME")]
    acme_profile: Option<String>,
    /// The external account binding (EAB) key id from the CA; requires
    /// --acme-account-key-file
    #[arg(long, env = "TRADEWIND_ACME_ACCOUNT", value_name = "ID")]
    acme_account: Option<String>,
    /// A file with the key for --acme-account, in base64 as provided by the CA
    #[arg(long, env = "TRADEWIND_ACME_ACCOUNT_KEY_FILE", value_name = "FILE")]
    acme_account_key_file: Option<PathBuf>,
    /// Verify the ACME server with the CAs in this PEM file [default: the public and system CAs]
    #[arg(long, env = "TRADEWIND_ACME_CA", value_name = "FILE")]
    acme_ca: Option<PathBuf>,
    /// Skip the check that a new name resolves to the fleet. Use this if the orchestrator cannot
    /// reach the nodes at their public addresses
    #[arg(long, env = "TRADEWIND_ACME_UNCHECKED")]
    acme_unchecked: bool,
}

impl AcmeArguments {
    /// Validates the flags and returns the ACME settings. Returns `None` without `--acme`.
    pub(crate) fn settings(&self) -> Result<Option<AcmeSettings>, CommandFailure> {
        let Some(acme) = self.acme.as_deref().filter(|acme| !acme.is_empty()) else {
            return if self.has_others() {
                let cause = "the --acme-* flags have no effect without --acme";
                Err(CommandFailure::configuration(cause)
                    .next("specify a CA, such as --acme letsencrypt"))
            } else {
                Ok(None)
            };
        };

        // Check that the contacts are mail addresses.
        let wrong = |contact: &&String| {
            let parts = contact.split_once('@');
            parts.is_none_or(|(user, host)| user.is_empty() || host.is_empty())
                || contact.contains(':')
        };
        if let Some(contact) = self.contacts.iter().find(wrong) {
            return Err(CommandFailure::configuration(format!(
                "--acme-contact {contact} is not a valid email address"
            )));
        }

        let external_account = match (&self.acme_account, &self.acme_account_key_file) {
            (Some(id), Some(file)) => Some((id.clone(), read_key(file)?)),
            (None, None) => None,
            _ => {
                let cause = "--acme-account and --acme-account-key-file must be used together";
                return Err(CommandFailure::configuration(cause));
            }
        };

        // Check the URL of `--acme-ask`, and load the CAs that verify it.
        let is_http = |url: &&String| {
            let url = url.parse::<http::Uri>().ok().filter(|url| url.host().is_some());
            url.is_some_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
        };
        if let Some(url) = self.acme_ask.as_ref().filter(|url| !is_http(url)) {
            let cause = format!(
                "invalid --acme-ask {url}: expected a URL such as http://10.0.0.5:9000/allow"
            );
            return Err(CommandFailure::configuration(cause));
        }
        let ask_dialer = HttpDialer::external(self.acme_ask_ca.as_deref())
            .map_err(|why| CommandFailure::configuration(format!("--acme-ask-ca {why}")))?;

        if let Some(hook) = self.acme_dns_hook.as_deref().filter(|hook| !is_program(hook)) {
            let cause =
                format!("--acme-dns-hook {}: program not found or not executable", hook.display());
            return Err(CommandFailure::configuration(cause)
                .next("pass the program's full path, and make it executable with chmod +x"));
        }

        Ok(Some(AcmeSettings {
            contacts: self.contacts.clone(),
            authorities: self.acme_ca.clone(),
            external_account,
            profile: self.acme_profile.clone(),
            dns_hook: self.acme_dns_hook.clone(),
            from_rules: self.acme_rules,
            ask: self.acme_ask.clone(),
            ask_dialer,
            rehearses: !self.acme_unchecked,
            ..AcmeSettings::at(directory(acme)?)
        }))
    }

    fn has_others(&self) -> bool {
        let AcmeArguments { acme_ask, acme_dns_hook, acme_profile, acme_account, .. } = self;
        !self.contacts.is_empty()
            || self.acme_rules
            || self.acme_unchecked
            || acme_ask.is_some()
            || self.acme_ask_ca.is_some()
            || acme_dns_hook.is_some()
            || acme_profile.is_some()
            || acme_account.is_some()
            || self.acme_account_key_file.is_some()
            || self.acme_ca.is_some()
    }
}

/// Resolves the value of `--acme` to the URL of an ACME directory.
fn directory(text: &str) -> Result<String, CommandFailure> {
    if let Some((_, url)) = AUTHORITIES.iter().find(|(name, _)| *name == text) {
        return Ok((*url).to_owned());
    }

    let url = text.parse::<http::Uri>().ok().filter(|url| url.host().is_some());
    match url.as_ref().and_then(http::Uri::scheme_str) {
        Some("https") => Ok(text.to_owned()),
        _ => {
            let names: Vec<&str> = AUTHORITIES.iter().map(|(name, _)| *name).collect();
            let cause =
                format!("--acme {text}: expected an https:// URL or one of {}", names.join(", "));
            Err(CommandFailure::configuration(cause))
        }
    }
}

fn read_key(file: &Path) -> Result<Vec<u8>, CommandFailure> {
    let flag = || format!("--acme-account-key-file {}", file.display());
    let text = text_file::read(file, SMALL_FILE_BYTES)
        .map_err(|error| CommandFailure::configuration(format!("{}: {error}", flag())))?;

    let text = text.trim().trim_end_matches('=');
    let read = URL_SAFE_NO_PAD.decode(text).or_else(|_| STANDARD_NO_PAD.decode(text));
    let read = read.ok().filter(|key| !key.is_empty());
    read.ok_or_else(|| CommandFailure::configuration(format!("{}: invalid base64 key", flag())))
}

/// Whether `path` is an executable file. A bare name is looked up in `PATH`.
fn is_program(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    let runs = |path: &Path| {
        std::fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };

    if path.components().count() > 1 {
        return runs(path);
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).any(|folder| runs(&folder.join(path)))
}

/// The CAs that `--acme` accepts by name, with the URLs of their ACME directories.
const AUTHORITIES: [(&str, &str); 3] = [
    ("letsencrypt", "https://acme-v02.api.letsencrypt.org/directory"),
    ("letsencrypt-staging", "https://acme-staging-v02.api.letsencrypt.org/directory"),
    ("zerossl", "https://acme.zerossl.com/v2/DV90"),
];

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        acme: AcmeArguments,
    }

    fn settings(words: &[&str]) -> Result<Option<AcmeSettings>, String> {
        let words = ["tradewind"].iter().chain(words);
        Command::parse_from(words).acme.settings().map_err(|failure| failure.to_string())
    }

    #[test]
    fn acme_flag_accepts_ca_name_or_url() {
        assert!(settings(&[]).unwrap().is_none());
        let found = settings(&["--acme", "letsencrypt", "--acme-contact", "ops@example.com"]);
        let found = found.unwrap().unwrap();
        assert_eq!(found.directory, "https://acme-v02.api.letsencrypt.org/directory");
        assert_eq!(found.contacts, ["ops@example.com"]);
        let own = "https://localhost:14000/dir";
        assert_eq!(settings(&["--acme", own]).unwrap().unwrap().directory, own);
    }

    #[test]
    fn acme_ask_url_supports_https() {
        let found = settings(&["--acme", "letsencrypt", "--acme-ask", "https://app.test/may"]);
        assert!(found.unwrap().unwrap().ask_dialer.tls.is_some());
    }

    #[test]
    fn rejects_invalid_acme_flags_with_reason() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("key");
        std::fs::write(&file, "no base64!").unwrap();
        let file = file.to_str().unwrap();
        for (words, cause) in [
            (&["--acme", "lets-encrypt"][..], "one of letsencrypt, letsencrypt-staging, zerossl"),
            (&["--acme", "http://ca.example/dir"], "expected an https:// URL"),
            (&["--acme-contact", "a@b.example"], "no effect without --acme"),
            (
                &["--acme", "letsencrypt", "--acme-contact", "mailto:a@b.c"],
                "not a valid email address",
            ),
            (&["--acme", "zerossl", "--acme-account", "1"], "must be used together"),
            (
                &["--acme", "zerossl", "--acme-account", "1", "--acme-account-key-file", file],
                "invalid base64 key",
            ),
            (&["--acme", "letsencrypt", "--acme-dns-hook", file], "program not found"),
            (&["--acme", "letsencrypt", "--acme-ask", "shop"], "expected a URL"),
            (&["--acme", "letsencrypt", "--acme-ask-ca", file], "contains no certificate"),
        ] {
            let why = settings(words).unwrap_err();
            assert!(why.contains(cause), "{words:?}: {why}");
        }
    }
}
