//! The authentication methods of active rules, and parsers that their filters share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, HeaderName};
use tradewind_model::ids::RuleId;
use tradewind_model::login::{KeySource, User};
use tradewind_model::rule::Rule;

use super::sign_in::SignInUrl;
use crate::syntax::problems::{InvalidValue, quoted};
use crate::syntax::text;

/// An authentication method. A request has to pass all methods of its rule and sites.
#[derive(Debug)]
pub enum AuthMethod {
    Basic(BasicAuth),
    Forward(ForwardAuth),
    Token(TokenAuth),
    /// A client certificate. A connection caches the result of the check, with the address of this
    /// `Arc` as the key.
    Certificate(Arc<CertificateAuth>),
}

/// The settings of the `clientCertificate` filter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CertificateAuth {
    /// The certificates of the CAs, in DER.
    pub authorities: Vec<Vec<u8>>,
    /// The certificate must have one of these names. An empty list allows any name.
    pub names: Vec<String>,
    /// The certificate's subject must have one of these common names. An empty list allows any.
    pub common_names: Vec<String>,
    /// The serial numbers of refused certificates, in lower-case hexadecimal digits.
    pub revoked_serials: Vec<String>,
    /// The SHA-256 fingerprints of refused certificates, in lower-case hexadecimal digits.
    pub revoked_fingerprints: Vec<String>,
    /// Whether a client without a certificate passes.
    pub is_optional: bool,
    /// The certificate fields that the target receives as headers.
    pub copied: Vec<(CertificateField, HeaderName)>,
}

/// A field of a client certificate that can be sent to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateField {
    Name,
    Subject,
    Issuer,
    Pem,
    Verified,
}

impl CertificateAuth {
    /// The `clientCertificate` filters of a rule.
    pub fn of(rule: &Rule) -> impl Iterator<Item = &CertificateAuth> {
        rule.filters.iter().filter_map(|filter| filter.parts().0.settings())
    }
}

/// The settings of the `basicAuth` filter.
#[derive(Clone, Debug, PartialEq)]
pub struct BasicAuth {
    pub realm: String,
    pub users: Arc<Vec<User>>,
    /// The name of a file on the node that lists more users.
    pub file: Option<String>,
    /// Whether the password is forwarded to the target.
    pub forwards: bool,
    /// The header in which the target receives the user's name.
    pub user_header: Option<HeaderName>,
}

/// The settings of the `forwardAuth` filter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ForwardAuth {
    /// The rule whose targets are the auth service.
    pub rule: RuleId,
    pub path: String,
    /// The headers that are copied from the auth service's response to the target.
    pub copied: Vec<HeaderName>,
    /// The cookies that are copied from the auth service's approval to the client. An empty list
    /// copies all cookies.
    pub copied_cookies: Vec<String>,
    /// How long an approval is reused.
    pub remembered: Duration,
    /// The credentials that identify a client, so that an approval can be reused for its other
    /// requests. With `None`, an approval is reused only for an equal request.
    pub remembered_by: Option<RememberBy>,
    /// Where the client is redirected if the auth service responds with 401.
    pub sign_in: Option<SignInUrl>,
}

/// The settings of `forwardAuth.rememberBy`: the credentials that the auth service checks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RememberBy {
    pub cookies: Vec<String>,
    pub headers: Vec<HeaderName>,
    /// The response header by which the auth service shows that it recognised the credentials.
    pub identity_header: HeaderName,
}

/// The settings of the `jwt` filter.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenAuth {
    pub keys: KeySource,
    pub source: TokenLocation,
    /// The accepted spellings of the issuer. An empty list accepts any issuer.
    pub issuers: Vec<String>,
    /// The token must name one of these audiences. With an empty list, it must name none, unless
    /// `claims` has `aud`.
    pub audience: Vec<String>,
    /// The claims that the token must have, with their required values.
    pub claims: BTreeMap<String, String>,
    /// Claims that the target gets as headers.
    pub copied: Vec<(String, HeaderName)>,
}

/// Where requests carry their JWT. Invariant: at least one field is `Some`.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenLocation {
    pub header: Option<HeaderName>,
    pub cookie: Option<String>,
}

impl Default for TokenLocation {
    fn default() -> TokenLocation {
        TokenLocation { header: Some(AUTHORIZATION), cookie: None }
    }
}

impl TokenLocation {
    /// Whether the token is only taken from `Authorization`.
    pub fn is_default(&self) -> bool {
        *self == TokenLocation::default()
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

    /// Whether this method can make the response specific to one client.
    ///
    /// A client certificate does so only if the target receives one of its fields. Without this
    /// exception, a CDN that presents a certificate would lose most cache hits.
    pub fn is_credential(&self) -> bool {
        !matches!(self, AuthMethod::Certificate(certificate) if certificate.copied.is_empty())
    }
}

/// Reads the name of a header that authentication sets for the target.
pub(super) fn header(text: &str) -> Result<String, InvalidValue> {
    let name = text::header_name(text)?;
    if RESERVED_HEADERS.contains(&&*name) {
        return Err(InvalidValue::new(format!("{} is set by the proxy", quoted(&name))));
    }
    Ok(name)
}

/// Reads a header value that must not be blank.
pub(super) fn non_blank_text(text: &str) -> Result<String, InvalidValue> {
    match text.trim() {
        "" => Err(InvalidValue::new("must not be empty").hint("omit this key")),
        _ => text::header_value(text),
    }
}

/// Reads the name of a file in the directory `logins` of a node's data.
pub(super) fn file_name(text: &str) -> Result<String, InvalidValue> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if !text.is_empty() && text.len() <= 100 && !text.starts_with('.') && text.bytes().all(is_plain)
    {
        return Ok(text.to_owned());
    }

    let error = InvalidValue::new(format!("{} is not a valid file name", quoted(text)));
    Err(error.hint(
        "put the file in the `logins` directory under the node's --data, and specify only the file \
         name",
    ))
}

const RESERVED_HEADERS: [&str; 9] = [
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
