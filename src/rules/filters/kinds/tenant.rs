//! `tenant`: declares what names the tenant of a request.

use std::sync::Arc;

use http::header::{AUTHORIZATION, COOKIE, PROXY_AUTHORIZATION};
use tradewind_model::rule::Filter;

use crate::filters::active::Activation;
use crate::filters::header_spelling::may_hold_api_key;
use crate::filters::request_key::{HeaderKey, TenantKey};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue};
use crate::syntax::section::Section;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "tenant",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let field = settings.choice(&["identity", "header", "host"], findings)?;
    if field == "host" {
        settings.only_true(field, findings)?;
        return Some(Filter::Other(Arc::new(TenantKey::Host)));
    }

    let key = HeaderKey::read(settings, field, findings)?;
    let is_api_key = matches!(&key, HeaderKey::Header(name) if may_hold_api_key(name.as_str()));
    if is_api_key || [AUTHORIZATION, PROXY_AUTHORIZATION, COOKIE].contains(key.header()) {
        let error =
            InvalidValue::new("may hold credentials, and all readers see the names of tenants");
        let hint = "let authentication copy the tenant to another header, and use `identity`";
        findings.add(&settings.pointer_to(field), error.hint(hint));
    }
    Some(Filter::Other(Arc::new(TenantKey::Header(key))))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(key) = filter.settings::<TenantKey>() {
        activation.name_tenant(key.clone());
    }
}

fn describe(filter: &Filter) -> Option<String> {
    Some(match filter.settings()? {
        TenantKey::Header(key) => format!("names the tenant by {key}"),
        TenantKey::Host => "names the tenant by the host".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn tenant_has_one_public_key_and_no_conditions() {
        for (filter, pointer) in [
            ("tenant: {}", "/tenant"),
            ("tenant: { host: false }", "/tenant"),
            ("tenant: { header: Authorization }", "/tenant/header"),
            ("tenant: { header: x-api-key }", "/tenant/header"),
            ("tenant: { identity: cookie }", "/tenant/identity"),
            ("tenant: { host: true }, when: [{ methods: [GET] }]", ""),
        ] {
            let text = format!("id: a\ndata: {{ site: {{}}, filters: [{{ {filter} }}] }}");

            let problems = rules_from_yaml_or_json(&text).unwrap_err();

            let found = &problems.list()[0].pointer;
            assert!(found.starts_with(&format!("/data/filters/0{pointer}")), "{filter}: {found}");
        }
    }
}
