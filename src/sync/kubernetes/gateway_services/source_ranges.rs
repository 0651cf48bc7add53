//! The clients that the load balancer of a Gateway admits.
//!
//! A Gateway sets its ranges in an annotation, and the template in the `spec` of the Service. Cloud
//! controllers ignore the annotation if the `spec` has ranges too, so `sync` writes the
//! intersection to both.

use std::collections::BTreeSet;

use ipnet::IpNet;
use serde_json::Value;
use tradewind_import::kubernetes::api::object::{Gateway, Service};

use super::settings::Template;

pub(super) const ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
pub(super) const FIELD: &str = "loadBalancerSourceRanges";
/// A source range that admits no client (RFC 5737). It replaces an empty list, which would admit
/// all clients.
const NOBODY: &str = "192.0.2.0/32";

impl Template {
    /// Intersects the source ranges of the template and of the Gateway. Returns `None` unless both
    /// have ranges. The error is the message with which the Gateway is refused.
    pub(crate) fn source_ranges(&self, gateway: &Gateway) -> Result<Option<Vec<String>>, String> {
        let of_template = listed(self.spec.get(FIELD));
        let annotation = gateway.spec.infrastructure.annotations.get(ANNOTATION);
        let of_gateway = annotation.map_or("", |text| text.trim());
        if of_template.is_empty() && annotation.is_some() && of_gateway.is_empty() {
            return Err(format!(
                "{ANNOTATION} is empty, so the load balancer would admit every client; list the \
                 networks, or remove the annotation"
            ));
        }
        if of_template.is_empty() || of_gateway.is_empty() {
            return Ok(None);
        }

        let common =
            intersection(&parse(of_template.iter().copied())?, parse(of_gateway.split(','))?);
        if common.is_empty() {
            return Err(format!(
                "none of the Gateway's source ranges overlaps the {FIELD} configured for all \
                 Gateways ({})",
                of_template.join(", ")
            ));
        }
        Ok(Some(common))
    }

    /// Intersects the source ranges of the template and of an existing Service. Returns `None`
    /// unless both have ranges.
    pub(super) fn remaining_ranges(&self, held: &Service) -> Option<Vec<String>> {
        let limits = parse(listed(self.spec.get(FIELD)).into_iter()).ok()?;
        let admitted = parse(listed(held.spec.rest.get(FIELD)).into_iter()).ok()?;
        if limits.is_empty() || admitted.is_empty() {
            return None;
        }

        let common = intersection(&limits, admitted);
        Some(if common.is_empty() { vec![NOBODY.to_owned()] } else { common })
    }
}

fn intersection(limits: &[IpNet], ranges: Vec<IpNet>) -> Vec<String> {
    let mut common = BTreeSet::new();
    for range in ranges {
        // Keep the smaller of two overlapping CIDR ranges, since one always contains the other.
        if limits.iter().any(|limit| limit.contains(&range)) {
            common.insert(range);
        } else {
            common.extend(limits.iter().filter(|limit| range.contains(*limit)));
        }
    }
    common.iter().map(IpNet::to_string).collect()
}

fn listed(field: Option<&Value>) -> Vec<&str> {
    field.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Vec<IpNet>, String> {
    let parse_one = |text: &str| match text.parse::<IpNet>() {
        Ok(range) => Ok(range.trunc()),
        Err(_) => {
            Err(format!("invalid source range {text:?}: expected CIDR notation such as 10.0.0.0/8"))
        }
    };
    texts.map(str::trim).filter(|text| !text.is_empty()).map(parse_one).collect()
}
