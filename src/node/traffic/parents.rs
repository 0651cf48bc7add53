//! The list of the cache's parents at this node: from an orchestrator, the disk, or a neighbour.
//!
//! The list is stored, so that a node that starts while no orchestrator runs uses the same parents
//! as the rest of the fleet. `parent_table` turns the list into the table for the traffic threads.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tradewind_control::messages::peer::json;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_platform::storage::deferred;
use tradewind_proxy::upstream::parents::Parents;

/// The parents that this node knows.
#[derive(Clone)]
pub(crate) struct FleetParents {
    /// The table of parents that the traffic threads read.
    pub(crate) table: Arc<ArcSwap<Parents>>,
    /// `None` until the node has received a list.
    list: watch::Sender<Option<Vec<RelayNode>>>,
    path: PathBuf,
}

impl FleetParents {
    /// Reads the stored list of parents from the data directory.
    pub(crate) fn open(data: &Path) -> FleetParents {
        let path = data.join(FILE);
        FleetParents { table: Arc::default(), list: watch::Sender::new(read_file(&path)), path }
    }

    /// Replaces the list with one from an orchestrator.
    pub(crate) fn learn(&self, parents: Vec<RelayNode>) {
        self.list.send_replace(Some(parents));
    }

    /// Adopts a neighbour's list of cache parents, but only if this node has none. Otherwise a
    /// single node could make itself the parent of a running fleet.
    pub(crate) fn learn_from_neighbour(&self, parents: Vec<RelayNode>) {
        self.list.send_if_modified(|list| {
            let is_taken = list.is_none() && !parents.is_empty();
            if is_taken {
                *list = Some(parents);
            }
            is_taken
        });
    }

    pub(crate) fn list(&self) -> Option<Vec<RelayNode>> {
        self.list.borrow().clone()
    }

    /// Subscribes to changes of the list. The current list is signalled at once.
    pub(crate) fn changes(&self) -> watch::Receiver<Option<Vec<RelayNode>>> {
        let mut changes = self.list.subscribe();
        changes.mark_changed();
        changes
    }

    /// Writes the file after each change, one write at a time, until the node ends.
    pub(crate) async fn keep_stored(self, mut ended: watch::Receiver<bool>) {
        let mut changes = self.changes();
        let mut written = read_file(&self.path);

        loop {
            tokio::select! {
                _ = changes.changed() => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
            let Some(list) = self.list().filter(|list| Some(list) != written.as_ref()) else {
                continue;
            };

            let path = self.path.clone();
            let text = json::relay_list_to_json(&list);
            written = Some(list);
            let write = move || deferred::write(&path, &text);
            // The task fails only while the runtime shuts down.
            let _ = tokio::task::spawn_blocking(write).await;
        }
    }
}

/// The list in the file; `None` if the file is missing or corrupt, as the list can be learned
/// again.
fn read_file(path: &Path) -> Option<Vec<RelayNode>> {
    json::parent_list_from_json(&std::fs::read(path).ok()?).ok()
}

const FILE: &str = "parents.json";

#[cfg(test)]
mod tests {
    use tradewind_model::ids::NodeId;

    use super::*;

    #[test]
    fn parent_list_from_neighbour_never_replaces_existing_list() {
        let list = |name: &str| {
            let (node, address) = (NodeId::parse(name).unwrap(), ([127, 0, 0, 1], 7600).into());
            vec![RelayNode { region: "fra".to_owned(), node, address }]
        };
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(FILE), "damaged").unwrap();
        let parents = FleetParents::open(data.path());
        parents.learn_from_neighbour(Vec::new());
        assert_eq!(parents.list(), None);
        parents.learn_from_neighbour(list("fra1"));
        parents.learn_from_neighbour(list("fra2"));
        assert_eq!(parents.list(), Some(list("fra1")));
        parents.learn(Vec::new());
        parents.learn_from_neighbour(list("fra2"));
        assert_eq!(parents.list(), Some(Vec::new()));
    }
}
