//! Which GatewayClasses of its controller this `sync` serves.
//!
//! A public and an internal release of the chart have the same controller, and differ in their classes.

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::GatewayClass;
use tradewind_import::kubernetes::{Cluster, RouteCondition, may_decide_access};

pub(super) const INVALID_PARAMETERS: &str = "InvalidParameters";

/// Whether the Gateways of a class are for this `sync`.
pub(super) fn is_served(class: &GatewayClass, cluster: &Cluster, choices: &Choices) -> bool {
    let is_listed =
        |it: &GatewayClass| choices.gateway_classes.iter().any(|name| name == it.name());
    if choices.gateway_classes.is_empty() || is_listed(class) {
        return true;
    }
    if choices.has_gateway_services || is_from_chart(class) {
        return false;
    }

    // Serve an unlisted class if none of the listed classes exists for this controller. The chart
    // lists its default name even if the operator has made a class of another name.
    let mut listed = cluster.all::<GatewayClass>().filter(|it| is_listed(it));
    !listed.any(|it| it.spec.controller_name == class.spec.controller_name)
}

/// Whether a release of our chart has created a class.
pub(super) fn is_from_chart(class: &GatewayClass) -> bool {
    class.label("app.kubernetes.io/name") == Some("tradewind")
        && class.label("app.kubernetes.io/component") == Some("sync")
}

/// The condition `Accepted` of a served class.
pub(super) fn acceptance(class: &GatewayClass, choices: &Choices) -> RouteCondition {
    if let Some(flaw) = class.spec.flaws.first() {
        let message =
            format!("spec{} of GatewayClass {} is unknown or invalid", flaw.path, class.name());
        return RouteCondition::fails(INVALID_PARAMETERS, message);
    }

    match &class.spec.parameters_ref {
        Some(parameters) if choices.has_gateway_services || may_decide_access(parameters) => {
            let message =
                format!("the parametersRef of GatewayClass {} is not supported", class.name());
            RouteCondition::fails(INVALID_PARAMETERS, message)
        }
        _ => RouteCondition::holds("Accepted"),
    }
}
