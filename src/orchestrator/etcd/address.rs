//! Parses the address of the shared store, `etcd://HOST:PORT,HOST:PORT/PREFIX`.

use std::fmt;
use std::path::PathBuf;

/// The address of an etcd cluster, and the credentials for it.
#[derive(Clone, PartialEq, Eq)]
pub struct EtcdOptions {
    /// The `HOST:PORT` of each member.
    pub(crate) members: Vec<String>,
    /// The prefix of all keys, which ends with a slash.
    pub(super) prefix: String,
    pub(super) has_tls: bool,
    /// The CA that signed the members' certificates. `None` selects the public CAs.
    pub ca: Option<PathBuf>,
    /// The client certificate of this orchestrator.
    pub certificate: Option<PathBuf>,
    /// The user name and the password.
    pub user: Option<(String, String)>,
}

impl EtcdOptions {
    pub fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Parses an address such as `etcd://HOST:PORT,HOST:PORT/PREFIX`.
    ///
    /// # Errors
    /// Returns a message that explains why the address is invalid.
    pub fn parse(text: &str) -> Result<EtcdOptions, String> {
        let wrong = |why: &str| format!("{text}: {why} (example: {EXAMPLE})");
        let (scheme, rest) = text.split_once("://").ok_or_else(|| wrong("invalid etcd URL"))?;
        let has_tls = match scheme {
            "etcd" => false,
            "etcds" => true,
            _ => return Err(wrong("the scheme must be etcd, or etcds for TLS")),
        };

        let (members, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if members.contains('@') {
            return Err(wrong("the URL must not contain a user name; use --etcd-user"));
        }
        let members = members.split(',').map(str::trim).filter(|member| !member.is_empty());
        let members = members.map(with_port).collect::<Option<Vec<String>>>();
        let members =
            members.ok_or_else(|| wrong("each etcd member must be specified as HOST:PORT"))?;
        if members.is_empty() {
            return Err(wrong("at least one etcd member is required"));
        }

        let prefix = prefix.trim_matches('/');
        if !prefix.chars().all(|c| c.is_ascii_graphic()) || prefix.contains(['?', '#']) {
            return Err(wrong("the path must be a valid key prefix"));
        }
        let prefix = if prefix.is_empty() { DEFAULT_PREFIX } else { prefix };
        let prefix = format!("/{prefix}/");

        Ok(EtcdOptions { members, prefix, has_tls, ca: None, certificate: None, user: None })
    }
}

/// `HOST:PORT`, with etcd's port where none is given.
fn with_port(member: &str) -> Option<String> {
    let is_v6 = member.starts_with('[');
    let has_port = member.rsplit_once(':').is_some_and(|(host, _)| !is_v6 || host.ends_with(']'));
    let member = if has_port { member.to_owned() } else { format!("{member}:{DEFAULT_PORT}") };
    let authority = member.parse::<http::uri::Authority>().ok()?;
    (!authority.host().is_empty() && authority.port_u16().is_some()).then_some(member)
}

/// Formats the address without the password.
impl fmt::Display for EtcdOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.has_tls { "etcds" } else { "etcd" };
        write!(f, "{scheme}://{}{}", self.members.join(","), self.prefix.trim_end_matches('/'))
    }
}

impl fmt::Debug for EtcdOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const EXAMPLE: &str = "etcd://a:2379,b:2379,c:2379/tradewind";
const DEFAULT_PREFIX: &str = "tradewind";
const DEFAULT_PORT: u16 = 2379;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_validates_etcd_urls() {
        let read = |text: &str| EtcdOptions::parse(text).map(|options| options.to_string());
        for (text, same) in [
            ("etcd://a:2379,b:2379,c:2379/prefix", "etcd://a:2379,b:2379,c:2379/prefix"),
            ("etcd://a, b ,/", "etcd://a:2379,b:2379/tradewind"),
            ("etcds://[::1]:1,[::2]/x/y/", "etcds://[::1]:1,[::2]:2379/x/y"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(same));
        }
        for (text, why) in [
            ("a:2379", "invalid etcd URL"),
            ("http://a:2379", "the scheme"),
            ("etcd:///x", "at least one"),
            ("etcd://a:port", "HOST:PORT"),
            ("etcd://me:secret@a/x", "--etcd-user"),
        ] {
            assert!(read(text).unwrap_err().contains(why), "{text}: {:?}", read(text));
        }
    }
}
