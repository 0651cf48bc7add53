//! The authentication methods of active rules, and what the filters for them have in common.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, HeaderName};
use tradewind_model::ids::RuleId;
use tradewind_model::login::{KeySource, User};
use tradewind_model::rule::Rule;

use super::sign_in::SignInUrl;
use crate::schema::problems::{Flaw, quoted};
use crate::schema::text;

/// Who may pass: all authentication methods of a rule and of its sites have to succeed.
#[derive(Debug)]
pub enum AuthMethod {
    Basic(BasicAuth),
    Forward(ForwardAuth),
    Token(TokenAuth),
    /// Connections remember their result by this pointer.
    Certificate(Arc<CertificateAuth>),
}

/// What `clientCertificate` says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CertificateAuth {
    /// The certificates of the CAs, in DER.
    pub authorities: Vec<Vec<u8>>,
    /// The certificate must have one of these; none means any.
    pub names: Vec<String>,
    /// Its subject must have one of these; none means any.
    pub common_names: Vec<String>,
    /// The serial numbers of refused certificates, in lower-case hexadecimal digits.
    pub revoked_serials: Vec<String>,
    /// The SHA-256 fingerprints of refused certificates, in lower-case hexadecimal digits.
    pub revoked_fingerprints: Vec<String>,
    /// Whether a client without a certificate passes.
    pub is_optional: bool,
    /// Fields that the target gets as headers.
    pub copied: Vec<(CertificateField, HeaderName)>,
}

/// What a target can be told about a client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateField {
    Name,
    Subject,
    Issuer,
    Pem,
    Verified,
}

impl CertificateAuth {
    /// The filters of this kind in a rule.
    pub fn of(rule: &Rule) -> impl Iterator<Item = &CertificateAuth> {
        rule.filters.iter().filter_map(|filter| filter.parts().0.settings())
    }
}

/// What `basicAuth` says.
#[derive(Clone, Debug, PartialEq)]
pub struct BasicAuth {
    pub realm: String,
    pub users: Arc<Vec<User>>,
    /// A file of the node with more of them.
    pub file: Option<String>,
    /// Whether the target gets the password, too.
    pub forwards: bool,
    /// The header that tells the target the name.
    pub user_header: Option<HeaderName>,
}

/// What `forwardAuth` says.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ForwardAuth {
    /// The rule whose targets are asked.
    pub rule: RuleId,
    pub path: String,
    /// Headers of its response that the target gets.
    pub copied: Vec<HeaderName>,
    /// The cookies of its approval that the client gets; none means all.
    pub copied_cookies: Vec<String>,
    /// How long an approval is reused.
    pub remembered: Duration,
    /// Without this, an approval is reused only for an equal request.
    pub remembered_by: Option<RememberBy>,
    /// Where a client is redirected after a 401 of the service.
    pub sign_in: Option<SignInUrl>,
}

/// What `forwardAuth.rememberBy` says: the credentials by which the auth service decides.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RememberBy {
    pub cookies: Vec<String>,
    pub headers: Vec<HeaderName>,
    /// The header of the service's response that shows that it has recognised the credentials.
    pub identity_header: HeaderName,
}

/// What `jwt` says.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenAuth {
    pub keys: KeySource,
    pub source: TokenSource,
    /// The spellings of the issuer; none means any.
    pub issuers: Vec<String>,
    /// One of these has to be in the token; none means any.
    pub audience: Vec<String>,
    /// Claims with their values, which the token must have.
    pub claims: BTreeMap<String, String>,
    /// Claims that the target gets as headers.
    pub copied: Vec<(String, HeaderName)>,
}

/// Where requests carry their token. Invariant: at least one of the places is given.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenSource {
    pub header: Option<HeaderName>,
    pub cookie: Option<String>,
}

impl Default for TokenSource {
    fn default() -> TokenSource {
        TokenSource { header: Some(AUTHORIZATION), cookie: None }
    }
}

impl TokenSource {
    /// Whether the token is only taken from `Authorization`.
    pub fn is_default(&self) -> bool {
        *self == TokenSource::default()
    }
}

impl AuthMethod {
    /// The headers that the method can set for the target.
    pub fn headers(&self) -> impl Iterator<Item = &HeaderName> {
        let (named, claims, fields): (&[_], &[_], &[_]) = match self {
            AuthMethod::Basic(basic) => (basic.user_header.as_slice(), &[], &[]),
            AuthMethod::Forward(forward) => (&forward.copied, &[], &[]),
            AuthMethod::Token(token) => (&[], &token.copied, &[]),
            AuthMethod::Certificate(certificate) => (&[], &[], &certificate.copied),
        };
        let named = named.iter().chain(claims.iter().map(|(_, header)| header));
        named.chain(fields.iter().map(|(_, header)| header))
    }

    /// Whether the response may be meant for one client. A target that is told nothing about a
    /// certificate cannot depend on it, and a CDN that has one would otherwise lose most cache hits.
    pub fn is_credential(&self) -> bool {
        !matches!(self, AuthMethod::Certificate(certificate) if certificate.copied.is_empty())
    }
}

/// Reads the name of a header that authentication sets for the target.
pub(super) fn header(text: &str) -> Result<String, Flaw> {
    let name = text::header_name(text)?;
    if RESERVED.contains(&&*name) {
        return Err(Flaw::new(format!("{} is set by the proxy", quoted(&name))));
    }
    Ok(name)
}

/// Reads a text that has to say something.
pub(super) fn some_text(text: &str) -> Result<String, Flaw> {
    match text.trim() {
        "" => Err(Flaw::new("is empty").hint("leave the key out")),
        _ => text::header_value(text),
    }
}

/// Reads the name of a file in the directory `logins` of a node's data.
pub(super) fn file_name(text: &str) -> Result<String, Flaw> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if !text.is_empty() && text.len() <= 100 && !text.starts_with('.') && text.bytes().all(is_plain)
    {
        return Ok(text.to_owned());
    }
    let flaw = Flaw::new(format!("{} is not the name of a file", quoted(text)));
    Err(flaw
        .hint("put the file into the directory `logins` of the node's --data, and name it here"))
}

const RESERVED: [&str; 9] = [
    "connection",
    "content-length",
    "cookie",
    "host",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "via",
];
