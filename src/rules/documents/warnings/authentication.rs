//! Warnings about authentication that admits other requests than its author is likely to expect.

use tradewind_proto::v1 as proto;

use super::warning;
use crate::documents::header_use::HeaderUse;
use crate::filters;
use crate::syntax::problems::{Problem, ProblemCode};

pub(super) fn check(rule: &proto::RuleData, warnings: &mut Vec<Problem>) {
    let filters = &rule.filters;
    let headers = HeaderUse::of(rule);
    let asks_service = filters.iter().any(|filter| filter.forward_auth.is_some());

    for (index, filter) in filters.iter().enumerate() {
        let mut warn = |field: &str, detail: &str, hint: &str| {
            let problem = warning(&format!("filters/{index}/{field}"), detail, Some(hint));
            warnings.push(Problem { code: ProblemCode::Permissive, ..problem });
        };

        for (field, name) in read_after_authentication(filter) {
            if !headers.authenticates(name) {
                let detail = format!(
                    "no filter of this rule sets {name}, so it has a value only if a site sets it"
                );
                let hint = "set it with jwt.copyClaims or forwardAuth.copyHeaders, in this rule or \
                            in a site";
                warn(field, &detail, hint);
            }
        }

        let path = filter.rewrite.as_ref().map_or("", |rewrite| &rewrite.path_template);
        if asks_service && filters::has_named_value(path) && path.starts_with("/{") {
            let detail = "lets the client choose a path that the auth service does not check";
            let hint = "start the template with a directory that every \
                        authenticated user may read";
            warn("rewrite/pathTemplate", detail, hint);
        }

        if filter.jwt.as_ref().is_some_and(lacks_audience) {
            let detail = "has no audience, so it refuses every token that has an aud claim";
            let hint = "set `audience` to the aud claim of your tokens, if they have one";
            let problem = warning(&format!("filters/{index}/jwt"), detail, Some(hint));
            warnings.push(Problem { code: ProblemCode::NarrowMatch, ..problem });
        }
    }
}

/// Whether a `jwt` filter names no audience, and so accepts only tokens without one.
pub fn lacks_audience(jwt: &proto::Jwt) -> bool {
    jwt.audience.is_empty() && !jwt.claims.contains_key("aud")
}

/// The headers that a filter expects authentication to set, each with the field that names it.
fn read_after_authentication(filter: &proto::Filter) -> Vec<(&'static str, &str)> {
    let mut found = Vec::new();
    if let Some(limit) = &filter.rate_limit {
        found.extend(limit.key.iter().map(|key| ("rateLimit/key", key.identity.as_str())));
        found.extend(limit.only_for.keys().map(|name| ("rateLimit/onlyFor", name.as_str())));
    }
    found.extend(filter.tenant.iter().map(|tenant| ("tenant", tenant.identity.as_str())));
    let by = filter.dispatch.iter().flat_map(|dispatch| &dispatch.by);
    found.extend(by.map(|by| ("dispatch/by", by.identity.as_str())));

    found.retain(|(_, name)| !name.is_empty());
    found
}

#[cfg(test)]
mod tests {
    use super::super::warnings;
    use crate::documents::document::rules_from_yaml_or_json;

    fn found(filters: &str) -> Vec<String> {
        let text =
            format!("id: a\ndata: {{ targets: [{{ url: 'http://a' }}], filters: [{filters}] }}");
        let rule = rules_from_yaml_or_json(&text).unwrap_or_else(|why| panic!("{text}: {why}"));
        let line = |it: &super::Problem| format!("{} {}", it.pointer, it.detail);
        warnings(&rule[0].data).iter().map(line).collect()
    }

    #[test]
    fn warns_about_jwt_without_audience() {
        let with = |settings: &str| {
            found(&format!("compression: {{}}, jwt: {{ keysFile: a, {settings} }}"))
        };

        let [warning] = &with("issuer: a")[..] else { panic!("expected one warning") };

        assert!(warning.starts_with("/data/filters/1/jwt has no audience"), "{warning}");
        assert_eq!(with("audience: [a]"), [""; 0]);
        assert_eq!(with("claims: { aud: a }"), [""; 0]);
    }

    #[test]
    fn warns_if_rewrite_can_bypass_forward_auth() {
        let count = |template: &str| {
            let rewrite = format!("rewrite: {{ pathTemplate: '{template}' }}");
            found(&format!("forwardAuth: {{ rule: sso, path: / }}, {rewrite}")).len()
        };
        assert_eq!([count("/{query.page}"), count("/pages/{query.page}")], [1, 0]);
    }
}
