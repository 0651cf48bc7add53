//! One value of `--token-secret`: where a token is stored, and what it allows.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use tradewind_identity::pools::{is_pool_pattern, is_port_pattern};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::marks::revocation_of_person;
use tradewind_model::protocol::group::GroupName;

const FORM: &str = "expected secret=NAMESPACE/NAME, and either group=NAME with an optional region= \
 and prefix=, or writer=NAME,prefix=TEXT with an optional pool= and a port= for each named port";

/// A token that the orchestrator keeps valid.
#[derive(Clone, Debug)]
pub(crate) struct TokenSecret {
    pub(super) namespace: String,
    pub(super) name: String,
    /// The key in the data of the Secret.
    pub(super) key: String,
    pub(super) permissions: TokenPermissions,
}

/// The holder of a token, and the rules and pools that the token may write.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TokenPermissions {
    pub(super) holder: TokenHolder,
    /// The prefixes of the rule ids that the token may write. Invariant: a writer has at least one,
    /// because an empty list would allow every rule.
    pub(super) prefixes: Vec<String>,
    pub(super) pools: Vec<String>,
}

/// The holder of a token: a node group or a writer. Neither can issue tokens.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenHolder {
    Group { name: GroupName, region: String },
    Writer { name: String, ports: BTreeSet<String> },
}

impl TokenHolder {
    pub(super) fn name(&self) -> &str {
        match self {
            TokenHolder::Group { name, .. } => name.as_str(),
            TokenHolder::Writer { name, .. } => name,
        }
    }

    /// Returns the ids of the revocation records that would apply to this holder's tokens.
    pub(super) fn revocations(&self) -> Vec<RuleId> {
        match self {
            TokenHolder::Group { name, .. } => {
                name.revocation().into_iter().chain(name.revocation_of_tokens()).collect()
            }
            TokenHolder::Writer { name, .. } => revocation_of_person(name).into_iter().collect(),
        }
    }
}

impl FromStr for TokenSecret {
    type Err = String;

    fn from_str(text: &str) -> Result<TokenSecret, String> {
        let mut fields = BTreeMap::new();
        let mut ports = BTreeSet::new();
        for field in text.split(',') {
            let (name, value) = field.trim().split_once('=').ok_or(FORM)?;
            if name == "port" {
                ports.insert(value.to_owned());
            } else if value.is_empty() || fields.insert(name, value).is_some() {
                return Err(format!("{name}= requires a value and cannot be repeated"));
            }
        }

        let secret = fields.remove("secret").ok_or(FORM)?;
        let (namespace, name) = secret.split_once('/').ok_or(FORM)?;
        let setting = TokenSecret {
            namespace: kubernetes_name(namespace)?,
            name: kubernetes_name(name)?,
            key: kubernetes_name(fields.remove("key").unwrap_or("token"))?,
            permissions: take_permissions(&mut fields, ports)?,
        };

        match fields.keys().next() {
            Some(field) => Err(format!("{field}= is not allowed here: {FORM}")),
            None => Ok(setting),
        }
    }
}

fn take_permissions(
    fields: &mut BTreeMap<&str, &str>,
    ports: BTreeSet<String>,
) -> Result<TokenPermissions, String> {
    let prefixes = Vec::from_iter(fields.remove("prefix").map(str::to_owned));
    if let Some(group) = fields.remove("group") {
        if !ports.is_empty() {
            return Err(format!("port= is not allowed here: {FORM}"));
        }
        let name = GroupName::parse(group)
            .ok_or("group= must be 1 to 52 lower-case letters, digits or hyphens")?;
        let region = fields.remove("region").unwrap_or_default().to_owned();
        return Ok(TokenPermissions {
            holder: TokenHolder::Group { name, region },
            prefixes,
            pools: Vec::new(),
        });
    }

    // Without `group=`, the token is for a writer.
    let writer = fields.remove("writer").ok_or(FORM)?;
    let name = NodeId::parse(writer)
        .ok_or("writer= must be 1 to 63 lower-case letters, digits or hyphens")?
        .to_string();
    if prefixes.is_empty() {
        return Err(
            "writer= requires prefix=, the rule id prefix that the token may write to".to_owned()
        );
    }

    let pools = Vec::from_iter(fields.remove("pool").map(str::to_owned));
    if !pools.iter().all(|pool| is_pool_pattern(pool)) {
        return Err("pool= must be a pool name or a pattern such as prod/*".to_owned());
    }
    if !ports.iter().all(|port| is_port_pattern(port)) {
        return Err("port= must be a port name or a pattern such as spare-*".to_owned());
    }

    Ok(TokenPermissions { holder: TokenHolder::Writer { name, ports }, prefixes, pools })
}

fn kubernetes_name(name: &str) -> Result<String, String> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    if name.is_empty() || !name.chars().all(is_valid) {
        return Err(format!(
            "{name:?} is not a valid Kubernetes name; use only letters, digits and -_."
        ));
    }
    Ok(name.to_owned())
}
