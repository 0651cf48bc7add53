//! `basicAuth`: asks clients for a name and a password (RFC 7617).

use std::sync::Arc;

use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Filter, FilterSettings, same};

use super::passwords;
use crate::filters::active::Activation;
use crate::filters::auth::{AuthMethod, BasicAuth, file_name, header, non_blank_text};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, ProblemCode};
use crate::syntax::section::Section;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "basicAuth",
    effect: FilterEffect::Protects(ProtectionKind::Authentication, "Basic authentication"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::InPlaceOfSecret,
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
    let realm = settings.read("realm", non_blank_text, findings);

    let user = if reading.state.allows_hidden_secrets() {
        passwords::read_shown_line
    } else if reading.state.is_new() {
        passwords::read_line
    } else {
        passwords::read_accepted_line
    };
    let users = Arc::new(settings.read_list("users", MAX_USERS, user, findings));
    let file = settings.read("usersFile", file_name, findings);
    if !settings.has_content("users") && !settings.has("usersFile") {
        let detail = "either `users` or `usersFile` is required";
        findings.note(&settings.at, ProblemCode::Missing, detail);
    }

    let forwards = settings.flag("forward", findings).unwrap_or_default();
    let user_header = settings.read("userHeader", header, findings);

    let realm = realm.unwrap_or_else(|| "Restricted".to_owned()).replace(['"', '\\'], "");
    let user_header = user_header.and_then(|name| name.parse().ok());
    Some(Filter::Other(Arc::new(BasicAuth { realm, users, file, forwards, user_header })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(basic) = filter.settings::<BasicAuth>() {
        activation.authenticate(AuthMethod::Basic(basic.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings::<BasicAuth>().map(|_| "password".to_owned())
}

impl FilterSettings for BasicAuth {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn protects(&self) -> bool {
        true
    }
}

/// The most users that a rule can list. Longer lists belong in `usersFile`.
const MAX_USERS: usize = 1_000;
