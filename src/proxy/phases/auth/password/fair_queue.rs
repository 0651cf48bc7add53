//! A queue in which groups take turns, and within each group its subgroups (round robin).
//!
//! An item is added under a path such as rule, host and client. However many items a group has, at
//! most one of them is served before each other group of its level has had a turn.

use std::collections::VecDeque;

/// A round-robin queue whose items are grouped by paths of keys.
///
/// Invariant: all paths have the same length, and no group is empty.
pub(super) struct FairQueue<K, T> {
    /// The subgroups, in the order of their next turns.
    groups: VecDeque<(K, FairQueue<K, T>)>,
    /// The items, the oldest first. Only a group without subgroups has any.
    items: VecDeque<T>,
    /// The number of items here and in all subgroups.
    len: usize,
}

impl<K: Copy + PartialEq, T> FairQueue<K, T> {
    pub(super) fn new() -> Self {
        FairQueue { groups: VecDeque::new(), items: VecDeque::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, path: &[K], item: T) {
        self.len += 1;
        let Some((key, rest)) = path.split_first() else { return self.items.push_back(item) };

        let index = self.groups.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
            self.groups.push_back((*key, FairQueue::new()));
            self.groups.len() - 1
        });
        self.groups[index].1.push(rest, item);
    }

    /// Removes the item whose turn it is. A group whose oldest item is not ready keeps its place.
    pub(super) fn pop(&mut self, is_ready: &impl Fn(&T) -> bool) -> Option<T> {
        if self.items.front().is_some_and(is_ready) {
            self.len -= 1;
            return self.items.pop_front();
        }

        let mut groups = self.groups.iter_mut().enumerate();
        let (index, item) =
            groups.find_map(|(index, (_, group))| Some((index, group.pop(is_ready)?)))?;

        self.len -= 1;
        let served = self.groups.remove(index);
        self.groups.extend(served.filter(|(_, group)| group.len > 0));
        Some(item)
    }

    /// Removes the newest item of the largest group, to make room for the others.
    pub(super) fn evict(&mut self) -> Option<T> {
        let largest = (0..self.groups.len()).max_by_key(|index| self.groups[*index].1.len);
        let item = match largest {
            Some(index) => self.groups[index].1.evict()?,
            None => self.items.pop_back()?,
        };

        self.len -= 1;
        self.groups.retain(|(_, group)| group.len > 0);
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Items such as `ax1`: the host `a`, the client `x`, and a number.
    fn queue(items: &'static str) -> FairQueue<u8, &'static str> {
        let mut queue = FairQueue::new();
        items.split(' ').for_each(|item| queue.push(&item.as_bytes()[..2], item));
        queue
    }

    fn drain(queue: &mut FairQueue<u8, &'static str>) -> String {
        let items: Vec<&str> = std::iter::from_fn(|| queue.pop(&|_| true)).collect();
        assert_eq!((queue.len(), queue.groups.len()), (0, 0));
        items.join(" ")
    }

    #[test]
    fn fair_queue_alternates_between_hosts_and_clients() {
        let mut queue = queue("ax1 ax2 ax3 ax4 ay1 bx1 bx2");
        assert_eq!(drain(&mut queue), "ax1 bx1 ay1 bx2 ax2 ax3 ax4");
    }

    #[test]
    fn blocked_group_keeps_its_position_in_queue() {
        let mut queue = queue("ax1 bx1 bx2");
        assert_eq!(queue.pop(&|item| item.starts_with('b')), Some("bx1"));
        assert_eq!(queue.pop(&|_| false), None);
        assert_eq!(drain(&mut queue), "ax1 bx2");
    }

    #[test]
    fn queue_evicts_newest_item_of_largest_group() {
        let mut queue = queue("ax1 ax2 ax3 ay1 bz1");
        assert_eq!([queue.evict(), queue.evict()], [Some("ax3"), Some("ax2")]);
        assert_eq!(drain(&mut queue), "ax1 bz1 ay1");
        assert_eq!(queue.evict(), None);
    }
}
