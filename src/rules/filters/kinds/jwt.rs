//! `jwt`: requests need a signed token of an issuer (RFC 7519).

use std::sync::Arc;

use http::header::{AUTHORIZATION, HeaderName};
use tradewind_model::limits::CONDITIONS;
use tradewind_model::login::KeySource;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::auth::{
    AuthMethod, TokenAuth, TokenLocation, file_name, header, non_blank_text,
};
use crate::filters::header_spelling::is_read_as;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "jwt",
    effect: FilterEffect::Protects(ProtectionKind::Authentication, "JWT"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let keys = match settings.choice(&["keysUrl", "keysFile"], findings) {
        Some("keysUrl") => settings.read("keysUrl", url, findings).map(KeySource::Url),
        Some(_) => settings.read("keysFile", file_name, findings).map(KeySource::File),
        None => None,
    };

    // Read the requirements for the token's claims.
    let mut issuers = Vec::from_iter(settings.read("issuer", non_blank_text, findings));
    issuers.extend(settings.read_list("issuers", CONDITIONS, non_blank_text, findings));
    let takes_any_issuer = settings.flag("anyIssuer", findings) == Some(true);
    if takes_any_issuer && !issuers.is_empty() {
        let error = InvalidValue::new("cannot be combined with `issuer` or `issuers`");
        let hint = "remove anyIssuer to accept only the named issuers";
        findings
            .add(&settings.pointer_to("anyIssuer"), error.code(ProblemCode::Conflict).hint(hint));
    }
    let audience = settings.read_list("audience", CONDITIONS, non_blank_text, findings);
    let readers = (non_blank_text as fn(&str) -> _, non_blank_text as fn(&str) -> _);
    let claims = settings.read_pairs("claims", CONDITIONS, "claim", readers, findings);

    // An identity provider may sign the tokens of all its tenants with the same keys (RFC 8725,
    // section 3.8).
    let names_issuer = settings.has("issuer") || !issuers.is_empty() || claims.contains_key("iss");
    if settings.has("keysUrl") && !names_issuer && !takes_any_issuer && reading.state.is_new() {
        let detail = "has no issuer, so it accepts tokens from every tenant that shares these keys";
        let hint = "set `issuer` to the iss claim of your tokens, or `anyIssuer: true`";
        findings.add(&settings.at, InvalidValue::new(detail).code(ProblemCode::Unsafe).hint(hint));
    }

    // Read which claims the target receives as headers.
    let readers = (non_blank_text as fn(&str) -> _, header as fn(&str) -> _);
    let copied = settings.read_pairs("copyClaims", CONDITIONS, "claim", readers, findings);
    let copied = copied.into_iter().filter_map(|(claim, name)| Some((claim, name.parse().ok()?)));
    let copied: Vec<(String, HeaderName)> = copied.collect();

    let source = read_source(settings, findings);
    // Refuse a token header that is also in `copyClaims`. Those headers are removed from the
    // request before the token is read.
    let is_copied_to = |name: &HeaderName| {
        copied.iter().any(|(_, header)| is_read_as(header.as_str(), name.as_str()))
    };
    if source.header.as_ref().is_some_and(|name| *name != AUTHORIZATION && is_copied_to(name)) {
        let error =
            InvalidValue::new("this header is also used in copyClaims").code(ProblemCode::Conflict);
        findings.add(
            &settings.pointer_to("tokenHeader"),
            error.hint("copy the claim to another header"),
        );
    }

    Some(Filter::Other(Arc::new(TokenAuth {
        keys: keys?,
        source,
        issuers,
        audience,
        claims,
        copied,
    })))
}

fn read_source(settings: &mut Section<'_>, findings: &mut Findings) -> TokenLocation {
    let header = settings.read("tokenHeader", token_header, findings);
    let cookie = settings.read("tokenCookie", text::cookie_name, findings);
    if header.is_none() && cookie.is_none() {
        return TokenLocation::default();
    }
    TokenLocation { header: header.and_then(|name| name.parse().ok()), cookie }
}

fn token_header(name: &str) -> Result<String, InvalidValue> {
    if name.eq_ignore_ascii_case("cookie") {
        let error = InvalidValue::new("the Cookie header cannot be used as the token header");
        return Err(error.hint("use tokenCookie to read the token from a cookie"));
    }
    header(name)
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(token) = filter.settings::<TokenAuth>() {
        activation.authenticate(AuthMethod::Token(token.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings::<TokenAuth>().map(|_| "token (JWT)".to_owned())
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
fn url(text: &str) -> Result<String, InvalidValue> {
    let uri = text.parse::<http::Uri>().ok();
    let is_web = |uri: &http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
    };
    if uri.as_ref().is_some_and(is_web) && text.len() <= 2_048 {
        return Ok(text.to_owned());
    }

    let error = InvalidValue::new(format!("{} is not a valid URL", quoted(text)));
    Err(error.hint("use the jwks_uri from the issuer's /.well-known/openid-configuration"))
}
