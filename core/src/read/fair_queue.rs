//! A queue in which clients take turns.

use std::collections::{BTreeMap, VecDeque};

/// One queue for each client. A client with many items delays an item of another one by only one of them.
pub(super) struct FairQueue<T> {
    /// None is empty.
    by_client: BTreeMap<u16, VecDeque<T>>,
    /// The next item is that of the first client from this one on.
    next_client: u16,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue { by_client: BTreeMap::new(), next_client: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    pub fn len(&self) -> usize {
        self.by_client.values().map(VecDeque::len).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.by_client.values().flatten()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.by_client.values_mut().flatten()
    }

    pub fn push(&mut self, client: u16, item: T) {
        self.by_client.entry(client).or_default().push_back(item);
    }

    /// Takes the oldest item of the next client.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_where(|_| true)
    }

    /// Takes the oldest item that is wanted, of the next client that has one.
    pub fn pop_where(&mut self, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        // Each turn asks several queues, which are mostly empty.
        if self.is_empty() {
            return None;
        }
        let mut clients =
            self.by_client.range(self.next_client..).chain(self.by_client.range(..self.next_client));
        let (client, position) =
            clients.find_map(|(client, items)| Some((*client, items.iter().position(&is_wanted)?)))?;
        self.next_client = client.wrapping_add(1);
        let items = self.by_client.get_mut(&client).expect("it was found above");
        let item = items.remove(position);
        if items.is_empty() {
            self.by_client.remove(&client);
        }
        item
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(&T) -> bool) {
        self.by_client.retain(|_, items| {
            items.retain(&mut is_kept);
            !items.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_take_turns_and_each_keeps_its_order() {
        let mut queue = FairQueue::default();
        for (client, item) in [(7, 'a'), (7, 'b'), (7, 'c'), (7, 'd'), (2, 'x'), (2, 'y'), (u16::MAX, '!')] {
            queue.push(client, item);
        }
        queue.retain(|item| *item != 'c');
        assert_eq!((queue.len(), queue.pop_where(|item| *item == '?')), (6, None));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<String>(), "xa!ybd");
        assert!(queue.is_empty());
    }
}
