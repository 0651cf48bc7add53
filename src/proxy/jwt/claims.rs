//! Compares the claims of a verified token with what a rule requires (RFC 7519, section 4).

use serde_json::Value;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::TokenAuth;
use tradewind_rules::identity_items::Items;

/// By how many seconds the clocks of the issuer and the node may differ.
const LEEWAY_SECONDS: f64 = 30.0;

/// Checks the times, the issuer, the audience and the other claims. `now` is in seconds since 1970.
pub(crate) fn check(claims: &Value, rule: &TokenAuth, now: u64) -> Result<(), AuthFailure> {
    // Check the period of validity.
    #[allow(clippy::cast_precision_loss, reason = "seconds far below 2^52")]
    let now = now as f64;
    let expires = claims["exp"].as_f64().ok_or(AuthFailure::NoExpiry)?;
    if now >= expires + LEEWAY_SECONDS {
        return Err(AuthFailure::TokenExpired);
    }

    if !matches!(claims["nbf"], Value::Null | Value::Number(_)) {
        return Err(AuthFailure::MalformedCredentials);
    }
    if claims["nbf"].as_f64().is_some_and(|begins| now < begins - LEEWAY_SECONDS) {
        return Err(AuthFailure::TokenNotYetValid);
    }

    // Check the issuer and the audience.
    if !rule.issuers.is_empty() && !rule.issuers.iter().any(|issuer| claims["iss"] == *issuer) {
        return Err(AuthFailure::WrongIssuer);
    }
    check_audience(&claims["aud"], rule)?;

    // Check the required claims. Report a missing scope only if no other claim is wrong.
    let mut result = Ok(());
    for (name, required) in &rule.claims {
        let items = Items::of_claim(name, find(claims, name).unwrap_or(&Value::Null));
        if items.contains(required) {
            continue;
        }

        if !items.is_scope() {
            return Err(AuthFailure::WrongClaim);
        }
        result = Err(AuthFailure::InsufficientScope);
    }
    result
}

/// Refuses a token for another application, which an issuer signs with the same keys (RFC 7519,
/// section 4.1.3). The caller compares `claims.aud`.
fn check_audience(claim: &Value, rule: &TokenAuth) -> Result<(), AuthFailure> {
    let audiences = Items::of_claim("aud", claim);
    if !rule.audience.is_empty() {
        let is_named = rule.audience.iter().any(|audience| audiences.contains(audience));
        return if is_named { Ok(()) } else { Err(AuthFailure::WrongAudience) };
    }

    if audiences.is_empty() || rule.claims.contains_key("aud") {
        return Ok(());
    }
    tracing::debug!(aud = %claim, "refusing a token, because the jwt filter has no `audience`");
    Err(AuthFailure::AudienceNotConfigured)
}

/// Finds the claim with this name, or else the nested claim with this path, such as
/// `realm_access.roles`. Names may contain dots at every level, as URLs do; the longest name that
/// fits is tried first.
pub(crate) fn find<'c>(claims: &'c Value, path: &str) -> Option<&'c Value> {
    let object = claims.as_object()?;
    object.get(path).or_else(|| {
        let mut dots = path.rmatch_indices('.');
        dots.find_map(|(dot, _)| find(object.get(&path[..dot])?, &path[dot + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_model::login::KeySource;
    use tradewind_rules::filters::TokenLocation;

    use super::*;

    fn rule(claims: &[(&str, &str)]) -> TokenAuth {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        TokenAuth {
            keys: KeySource::File("keys.json".to_owned()),
            source: TokenLocation::default(),
            issuers: vec!["https://id.example".to_owned(), "id.example".to_owned()],
            audience: vec!["shop".to_owned()],
            claims: claims.iter().map(owned).collect(),
            copied: Vec::new(),
        }
    }

    /// Checks a valid token that has these claims in addition to, or in place of, its own.
    fn checked(more: &Value, required: &[(&str, &str)]) -> Result<(), AuthFailure> {
        let mut claims = json!({ "iss": "https://id.example", "aud": ["a", "shop"], "exp": 1_000 });
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        check(&claims, &rule(required), 900)
    }

    #[test]
    fn invalid_registered_claims_return_specific_errors() {
        for (more, expected) in [
            (json!({ "exp": 871, "nbf": 930 }), Ok(())),
            (json!({ "exp": 870 }), Err(AuthFailure::TokenExpired)),
            (json!({ "exp": null }), Err(AuthFailure::NoExpiry)),
            (json!({ "nbf": 931 }), Err(AuthFailure::TokenNotYetValid)),
            (json!({ "iss": "https://other.example" }), Err(AuthFailure::WrongIssuer)),
            (json!({ "iss": "id.example" }), Ok(())),
            (json!({ "iss": null }), Err(AuthFailure::WrongIssuer)),
            (json!({ "nbf": "tomorrow" }), Err(AuthFailure::MalformedCredentials)),
            (json!({ "aud": "blog" }), Err(AuthFailure::WrongAudience)),
        ] {
            assert_eq!(checked(&more, &[]), expected, "{more}");
        }
    }

    #[test]
    fn token_with_audience_passes_only_if_the_filter_names_it() {
        let not_configured = Err(AuthFailure::AudienceNotConfigured);
        let without = TokenAuth { audience: Vec::new(), ..rule(&[]) };
        let by_claims = TokenAuth { audience: Vec::new(), ..rule(&[("aud", "shop")]) };

        for (filter, audience, expected) in [
            (&without, json!(null), Ok(())),
            (&without, json!([]), Ok(())),
            (&without, json!("blog"), not_configured),
            (&without, json!(["blog", "shop"]), not_configured),
            (&without, json!({ "name": "blog" }), not_configured),
            (&by_claims, json!(["blog", "shop"]), Ok(())),
            (&by_claims, json!("blog"), Err(AuthFailure::WrongClaim)),
            (&rule(&[]), json!(null), Err(AuthFailure::WrongAudience)),
        ] {
            let claims = json!({ "iss": "id.example", "aud": audience, "exp": 1_000 });
            assert_eq!(check(&claims, filter, 900), expected, "{audience} for {filter:?}");
        }
    }

    #[test]
    fn jwt_must_have_every_required_scope() {
        for (name, granted) in [
            ("scope", json!("a read write")),
            ("scp", json!("write read")),
            ("scp", json!(["read", "write"])),
        ] {
            let more = json!({ name: granted });
            for required in ["read", "write read"] {
                assert_eq!(checked(&more, &[(name, required)]), Ok(()), "{required} in {more}");
            }
            for required in ["rea", "READ", "read delete"] {
                let result = checked(&more, &[(name, required)]);
                assert_eq!(result, Err(AuthFailure::InsufficientScope), "{required} in {more}");
            }
        }
        assert_eq!(checked(&json!({}), &[("scope", "read")]), Err(AuthFailure::InsufficientScope));
    }

    #[test]
    fn non_scope_claims_are_not_split_on_spaces() {
        let more = json!({ "role": "former admin", "level": 3 });
        assert_eq!(checked(&more, &[("role", "admin")]), Err(AuthFailure::WrongClaim));
        assert_eq!(checked(&more, &[("role", "former admin"), ("level", "3")]), Ok(()));
    }

    #[test]
    fn dotted_claim_name_prefers_literal_over_nested_claim() {
        let more = json!({
            "realm_access": { "roles": ["user", "admin"] },
            "resource_access": { "shop.example": { "roles": ["buyer"] } },
            "https://example.com/roles": ["editor"],
            "https://example.com/app": { "plan": "paid" },
            "team.name": "flat",
            "team": { "name": "nested" },
        });

        for required in [
            ("realm_access.roles", "admin"),
            ("resource_access.shop.example.roles", "buyer"),
            ("https://example.com/roles", "editor"),
            ("https://example.com/app.plan", "paid"),
            ("team.name", "flat"),
        ] {
            assert_eq!(checked(&more, &[required]), Ok(()), "{required:?}");
        }

        for required in
            [("realm_access.roles", "buyer"), ("roles", "admin"), ("team.name", "nested")]
        {
            assert_eq!(checked(&more, &[required]), Err(AuthFailure::WrongClaim), "{required:?}");
        }
    }
}
