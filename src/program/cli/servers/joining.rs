//! `tradewind node --join`: establishes the node's membership of the fleet, or explains why it
//! cannot join.

use std::path::Path;

use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::wait_for;
use tradewind_node::join_token::JoinTokenSource;
use tradewind_node::joining::admission;
use tradewind_node::joining::admission::{JoinFlags, NodeAdmission};
use tradewind_node::joining::error::JoinError;

use super::node_arguments::NodeArguments;
use crate::cli::values::entries;

/// Decides with which identity the node starts. Returns `None` in a fleet without a CA.
pub(super) fn admission(
    arguments: &NodeArguments,
) -> Result<Option<NodeAdmission>, CommandFailure> {
    let flags = JoinFlags {
        data: arguments.data.clone(),
        token: arguments.join.clone().or_else(credential).as_deref().map(JoinTokenSource::of),
        orchestrators: entries(&arguments.orchestrators),
        id: arguments.id.clone(),
        region: arguments.common.region.trim().to_owned(),
        only_checks: arguments.check,
    };

    let mut decided = None;
    wait_for(async {
        decided = admission::decide(&flags).await.map_err(failure)?;
        Ok(())
    })?;

    if let Some(admission) = &decided {
        let region = &flags.region;
        let certified = &admission.joined().identity.region;
        if !region.is_empty() && region != certified {
            tracing::warn!(
                region,
                %certified,
                "ignoring --region because the node's certificate specifies a different region"
            );
        }
    }
    Ok(decided)
}

/// The path of the token that systemd has passed with `LoadCredential=`, if there is one.
fn credential() -> Option<String> {
    let path = format!("{}/{CREDENTIAL}", std::env::var("CREDENTIALS_DIRECTORY").ok()?);
    Path::new(&path).exists().then_some(path)
}

/// Converts a join error to a message and an exit code. A refusal gets the exit code of a
/// configuration error, so that a service manager does not keep restarting the node.
pub(super) fn failure(error: JoinError) -> CommandFailure {
    match error {
        JoinError::NoToken(why) => {
            CommandFailure::failed(CANNOT_JOIN).evidence(why).next(ANOTHER_TOKEN)
        }
        JoinError::Refused(why) => {
            CommandFailure::configuration(CANNOT_JOIN).evidence(why).next(ANOTHER_TOKEN)
        }
        JoinError::Conflict(why) => CommandFailure::configuration(why),
        JoinError::Failed(why) => CommandFailure::failed(CANNOT_JOIN).evidence(why),
    }
}

const CREDENTIAL: &str = "tradewind.join-token";
const ANOTHER_TOKEN: &str = "start the node with a new token from `tradewind join-token`";
const CANNOT_JOIN: &str = "failed to join the fleet";
