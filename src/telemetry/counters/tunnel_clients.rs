//! The clients that have an open WebSocket or passthrough connection.
//!
//! Such clients send no requests, but they are still harmed if the node ends.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use tradewind_model::lock::Locked;
use tradewind_model::reports::clients::{MAX_CLIENT_TAGS, client_tag};

/// The number of open tunnels for each `client_tag`.
#[derive(Clone, Debug, Default)]
pub struct TunnelClients(Arc<Mutex<BTreeMap<u32, u32>>>);

/// Counts one tunnel as open until it is dropped.
#[derive(Debug)]
pub struct TunnelClient {
    all: TunnelClients,
    tag: u32,
}

impl TunnelClients {
    pub fn open(&self, client: IpAddr) -> TunnelClient {
        let tag = client_tag(client);
        *self.0.locked().entry(tag).or_default() += 1;
        TunnelClient { all: self.clone(), tag }
    }

    /// The tags that fit into a summary.
    pub fn lowest(&self) -> Vec<u32> {
        self.0.locked().keys().take(MAX_CLIENT_TAGS).copied().collect()
    }
}

impl Drop for TunnelClient {
    fn drop(&mut self) {
        let mut all = self.all.0.locked();
        let Some(open) = all.get_mut(&self.tag) else { return };
        *open -= 1;
        if *open == 0 {
            all.remove(&self.tag);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_listed_until_its_last_tunnel_closes() {
        let (clients, address) = (TunnelClients::default(), IpAddr::from([192, 0, 2, 1]));
        let [first, second] = [(); 2].map(|()| clients.open(address));

        drop(first);
        assert_eq!(clients.lowest(), [client_tag(address)]);
        drop(second);
        assert!(clients.lowest().is_empty());
    }
}
