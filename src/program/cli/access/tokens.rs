//! `tradewind tokens`: lists the issued tokens. The orchestrator does not store their secrets.

use serde_json::{Value, json};
use tradewind_client::api::TokenRow;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;

use crate::cli::connection::FleetArguments;
use crate::cli::json::or_dash;

pub(crate) async fn list(client: &FleetArguments) -> Result<(), CommandFailure> {
    let tokens = client.connect().await?.tokens().await?;
    output::print(client.output, &json(&tokens), || {
        if tokens.is_empty() { "no tokens found".to_owned() } else { table(tokens) }
    })?;
    eprintln!("note: operator.token and tokens created by releases up to 0.2.0 are not listed");
    Ok(())
}

/// Formats the tokens as a table, sorted by holder.
pub(super) fn table(mut tokens: Vec<TokenRow>) -> String {
    tokens.sort_by_key(|token| (token.holder.clone(), token.expires_ms));

    let row = |token: TokenRow| {
        let limits = or_dash(Some(&limits(&token)));
        let issuer = or_dash(Some(&token.issuer));
        vec![token.holder, token.role, limits, issuer, output::time(token.expires_ms), token.state]
    };
    let heading = ["HOLDER", "ROLE", "LIMITS", "ISSUER", "EXPIRES", "STATE"];
    output::table(&heading, tokens.into_iter().map(row).collect())
}

pub(super) fn json(tokens: &[TokenRow]) -> Value {
    let value = |token: &TokenRow| {
        json!({
            "serial": token.serial, "holder": token.holder, "role": token.role,
            "region": token.region, "prefixes": token.prefixes, "hosts": token.hosts,
            "pools": token.pools, "ports": token.ports,
            "networks": token.networks, "issuer": token.issuer,
            "expires": output::time(token.expires_ms), "state": token.state,
        })
    };
    tokens.iter().map(value).collect()
}

/// Describes the limits of a token, such as `prefix shop-; pool prod/*`.
fn limits(token: &TokenRow) -> String {
    let limits = [
        ("region", token.region.clone()),
        ("prefix", token.prefixes.join(", ")),
        ("host", token.hosts.join(", ")),
        ("pool", token.pools.join(", ")),
        ("port", token.ports.join(", ")),
        ("from", token.networks.join(", ")),
    ];

    let given = limits.iter().filter(|(_, values)| !values.is_empty());
    given.map(|(name, values)| format!("{name} {values}")).collect::<Vec<_>>().join("; ")
}
