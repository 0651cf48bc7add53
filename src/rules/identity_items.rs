//! The items of a value that authentication has established, such as the roles in a claim.
//!
//! `jwt.claims`, `onlyFor`, `key.identity`, `tenant` and `dispatch` all read values through this
//! type, so a token cannot have a plan for one of them and lack it for another. The headers that
//! targets receive are out of scope.

use std::collections::BTreeSet;

use serde_json::Value;

/// Claims that hold words separated by spaces: `scope` of RFC 9068, and `scp` of Entra ID and Okta.
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// The items of a claim or of an authenticated header, without order or duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Items {
    /// Strings, numbers and booleans. Invariant: no string is empty.
    texts: BTreeSet<String>,
    /// Objects, as JSON. They distinguish clients, but never equal a value in a rule.
    objects: BTreeSet<String>,
    is_scope: bool,
}

/// A value is neither missing nor a single name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotSingle;

impl Items {
    /// Reads the claim with this name.
    pub fn of_claim(name: &str, claim: &Value) -> Items {
        let mut items = Items { is_scope: SCOPE_CLAIMS.contains(&name), ..Items::default() };
        match claim {
            Value::String(words) if items.is_scope => {
                words.split(' ').for_each(|word| items.add_text(word));
            }
            _ => items.add_value(claim),
        }
        items
    }

    /// Reads the values of a header, each of which is one item.
    pub fn of_header<'v>(values: impl Iterator<Item = &'v [u8]>) -> Items {
        let mut items = Items::default();
        values.for_each(|value| items.add_text(&String::from_utf8_lossy(value)));
        items
    }

    /// Adds the items of another claim that is copied to the same header.
    pub fn extend(&mut self, more: &Items) {
        self.texts.extend(more.texts.iter().cloned());
        self.objects.extend(more.objects.iter().cloned());
        self.is_scope |= more.is_scope;
    }

    /// Whether the value is missing: absent, null, an empty string or an empty list.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.objects.is_empty()
    }

    /// Whether any item could equal a value in a rule.
    pub fn has_text(&self) -> bool {
        !self.texts.is_empty()
    }

    /// Whether the items are scopes.
    pub fn is_scope(&self) -> bool {
        self.is_scope
    }

    /// Whether `wanted` is an item. For scopes, it can also be several words that are all items.
    pub fn contains(&self, wanted: &str) -> bool {
        self.texts.contains(wanted)
            || self.is_scope
                && wanted.split_ascii_whitespace().all(|word| self.texts.contains(word))
    }

    /// The only item, or `None` if the value is missing.
    ///
    /// # Errors
    /// Fails for several items, an object, and a string with a control character.
    pub fn into_single(mut self) -> Result<Option<String>, NotSingle> {
        let first = self.texts.pop_first();
        if !self.is_empty() || first.as_ref().is_some_and(|it| it.contains(char::is_control)) {
            return Err(NotSingle);
        }
        Ok(first)
    }

    /// The name under which a rate limit counts the client, or `None` if the value is missing.
    ///
    /// A single item is its own name, as for a limit by header. Several items are a sorted JSON
    /// list. All nodes must derive the same name, because they share its count.
    pub fn into_key(self) -> Option<String> {
        let mut all = Vec::from_iter(self.texts.into_iter().chain(self.objects));
        if all.len() > 1 { Some(Value::from(all).to_string()) } else { all.pop() }
    }

    fn add_value(&mut self, value: &Value) {
        match value {
            Value::Null => {}
            Value::String(text) => self.add_text(text),
            Value::Bool(_) | Value::Number(_) => self.add_text(&value.to_string()),
            Value::Array(members) => members.iter().for_each(|member| self.add_value(member)),
            Value::Object(_) => _ = self.objects.insert(value.to_string()),
        }
    }

    fn add_text(&mut self, text: &str) {
        if !text.is_empty() {
            self.texts.insert(text.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_values_are_missing() {
        for name in ["plan", "scope"] {
            for claim in [json!(null), json!(""), json!([]), json!(["", null, []])] {
                let items = Items::of_claim(name, &claim);

                assert!(!items.contains("free"), "{claim}");
                assert_eq!(items.clone().into_single(), Ok(None), "{claim}");
                assert_eq!(items.into_key(), None, "{claim}");
            }
        }
    }

    #[test]
    fn single_item_is_its_own_name_and_key() {
        for (claim, name) in [
            (json!("acme, inc"), "acme, inc"),
            (json!(["acme"]), "acme"),
            (json!(["acme", "acme", ""]), "acme"),
            (json!(r#"["acme"]"#), r#"["acme"]"#),
            (json!([7]), "7"),
            (json!(false), "false"),
        ] {
            let items = Items::of_claim("org", &claim);

            assert!(items.contains(name), "{claim}");
            assert_eq!(items.clone().into_single(), Ok(Some(name.to_owned())), "{claim}");
            assert_eq!(items.into_key().as_deref(), Some(name), "{claim}");
        }
    }

    #[test]
    fn lists_objects_and_control_characters_name_no_single_item() {
        for claim in [json!(["a", "b"]), json!({}), json!(["a", { "b": 1 }]), json!("a\tb")] {
            assert_eq!(Items::of_claim("org", &claim).into_single(), Err(NotSingle), "{claim}");
        }
    }

    proptest! {
        #[test]
        fn list_scope_and_repeated_header_agree_in_any_order(
            words in prop::collection::vec("[ab,\"]{0,2}", 0..4),
            wanted in "[ab,\"]{1,2}",
        ) {
            let list = Items::of_claim("roles", &json!(words));
            let scope = Items::of_claim("scp", &json!(words.join(" ")));
            let header = Items::of_header(words.iter().rev().map(String::as_bytes));

            for items in [list.clone(), scope, header] {
                prop_assert_eq!(items.contains(&wanted), words.contains(&wanted));
                prop_assert_eq!(items.clone().into_single(), list.clone().into_single());
                prop_assert_eq!(items.into_key(), list.clone().into_key());
            }
        }
    }
}
