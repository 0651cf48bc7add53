//! `targetTls`: which certificates the targets of a rule may have.
//!
//! The filter applies to connections and not to requests, so it has no `when` and no stage.

use std::sync::Arc;

use tradewind_model::rule::Filter;
use tradewind_model::rule::target_trust::TargetTrust;

use super::authorities::certificates;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::Findings;
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "targetTls",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::Never,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::HealthChecks,
    in_annotation: true,
    kept_by_sync: KeptBySync::OnItsRoute,
    repeats: false,
    read,
    activate: |_, _| {},
    describe,
};

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let trust = match settings.choice(&["ca", "insecureSkipVerify"], findings)? {
        "ca" => {
            let checked_pem = |pem: &str| certificates(pem).map(|_| pem.into());
            TargetTrust::Authorities(settings.read("ca", checked_pem, findings)?)
        }
        flag => settings.only_true(flag, findings).map(|()| TargetTrust::Any)?,
    };
    Some(Filter::Other(Arc::new(trust)))
}

fn describe(filter: &Filter) -> Option<String> {
    let text = match filter.settings()? {
        TargetTrust::Any => "accepts any certificate",
        TargetTrust::Authorities(_) => "trusts only the rule's own CAs",
    };
    Some(text.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn invalid_target_tls_settings_are_rejected_without_leaking_key() {
        let (route, any) = ("targets: [{ url: 'https://a' }]", "{ insecureSkipVerify: true }");
        let key = r#"{ ca: "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----" }"#;
        for (action, settings, message) in [
            (route, "{}", "insecureSkipVerify"),
            (route, "{ ca: ca.pem }", "PEM"),
            (route, key, "without any private key"),
            (
                route,
                &format!("{any}, when: [{{ scheme: http }}]"),
                "cannot be used in a site or with",
            ),
            ("site: {}", any, "cannot be used in a site or with"),
        ] {
            let rule =
                format!("id: a\ndata: {{ {action}, filters: [{{ targetTls: {settings} }}] }}");
            let problems = rules_from_yaml_or_json(&rule).unwrap_err().to_string();
            assert!(problems.contains(message) && !problems.contains("c2VjcmV0"), "{problems}");
        }
    }
}
