//! `jwt`: requests need a signed token of an issuer (RFC 7519).

use std::sync::Arc;

use crate::filters::active::Activation;
use crate::filters::auth::{AuthMethod, TokenAuth, file_name, header, some_text};
use crate::filters::kind::{Kind, Reading};
use crate::model::limits::CONDITIONS;
use crate::model::login::KeySource;
use crate::model::rule::{Filter, FilterSettings, same};
use crate::schema::problems::{Findings, Flaw, quoted};
use crate::schema::section::Section;

pub(crate) const KIND: Kind =
    Kind { name: "jwt", needs_targets: false, repeats: false, read, activate };

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let keys = match settings.choice(&["keysUrl", "keysFile"], findings) {
        Some("keysUrl") => settings.read("keysUrl", url, findings).map(KeySource::Url),
        Some(_) => settings.read("keysFile", file_name, findings).map(KeySource::File),
        None => None,
    };
    let issuer = settings.read("issuer", some_text, findings);
    let audience = settings.read_list("audience", CONDITIONS, some_text, findings);
    let readers = (some_text as fn(&str) -> _, some_text as fn(&str) -> _);
    let claims = settings.read_pairs("claims", CONDITIONS, "claim", readers, findings);
    let readers = (some_text as fn(&str) -> _, header as fn(&str) -> _);
    let copied = settings.read_pairs("copyClaims", CONDITIONS, "claim", readers, findings);
    let copied = copied.into_iter().filter_map(|(claim, name)| Some((claim, name.parse().ok()?)));
    let copied = copied.collect();
    Some(Filter::Other(Arc::new(TokenAuth { keys: keys?, issuer, audience, claims, copied })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(token) = filter.settings::<TokenAuth>() {
        activation.authenticate(AuthMethod::Token(token.clone()));
    }
}

impl FilterSettings for TokenAuth {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn protects(&self) -> bool {
        true
    }
}

/// Reads the URL of a set of keys.
fn url(text: &str) -> Result<String, Flaw> {
    let uri = text.parse::<http::Uri>().ok();
    let is_web = |uri: &http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
    };
    if uri.as_ref().is_some_and(is_web) && text.len() <= 2_048 {
        return Ok(text.to_owned());
    }
    let flaw = Flaw::new(format!("{} is not a URL", quoted(text)));
    Err(flaw.hint("issuers name it as jwks_uri in /.well-known/openid-configuration"))
}
