//! The items of one node in the key index, sorted by key. A search reads only one or two of the keys.

use std::cmp::Ordering;

use super::estimate;

/// Items for which capacity is added at a time. Doubling it would leave a third of the index unused.
const GROWTH: usize = 8;

/// An item that is sorted by its key.
pub(super) trait Keyed {
    /// What stores the keys; `()` if the items do.
    type Keys;

    fn key<'a>(&'a self, keys: &'a Self::Keys) -> &'a [u8];
}

/// Items sorted by key, with four bytes of each key stored side by side.
///
/// The keys themselves are far apart in memory, so a binary search in them would cause a cache miss at each step.
/// Neighboring keys share a prefix, and the four bytes after it usually distinguish them.
#[derive(Debug)]
pub(super) struct Sorted<T> {
    /// A prefix that all keys share. The longest shared prefix may be longer.
    prefix: Box<[u8]>,
    /// `head_of` each key after the prefix. Shape: ascending, possibly with equal values; parallel to `items`.
    heads: Vec<u32>,
    items: Vec<T>,
}

impl<T> Default for Sorted<T> {
    fn default() -> Sorted<T> {
        Sorted { prefix: Box::default(), heads: Vec::new(), items: Vec::new() }
    }
}

impl<T> Sorted<T> {
    pub fn items(&self) -> &[T] {
        &self.items
    }

    /// The items, for changes of anything except their keys.
    pub fn items_mut(&mut self) -> &mut [T] {
        &mut self.items
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn pop(&mut self) -> Option<T> {
        self.heads.pop();
        self.items.pop()
    }

    pub fn remove(&mut self, at: usize) -> T {
        self.heads.remove(at);
        self.items.remove(at)
    }
}

impl<T: Keyed> Sorted<T> {
    /// The position of `key` (`Ok`), or where it would be inserted (`Err`).
    pub fn search(&self, key: &[u8], keys: &T::Keys) -> Result<usize, usize> {
        let head = head_of(key, self.prefix.len());
        let low = self.heads.partition_point(|other| *other < head);
        let equal = estimate::position(1, self.len() - low, |at| self.heads[low + at] == head);
        let at = match self.items[low..low + equal].binary_search_by(|item| item.key(keys).cmp(key)) {
            Ok(at) => return Ok(low + at),
            Err(at) => low + at,
        };
        // The position is correct if the key has the prefix of the others; otherwise the key is before or after all of
        // them.
        match key[..self.prefix.len().min(key.len())].cmp(&self.prefix) {
            Ordering::Less => Err(0),
            Ordering::Equal => Err(at),
            Ordering::Greater => Err(self.len()),
        }
    }

    /// Inserts the item of `key` at the position that `search` returned.
    pub fn insert(&mut self, at: usize, key: &[u8], item: T) {
        if self.items.is_empty() {
            self.prefix = key.into();
        }
        if !key.starts_with(&self.prefix) {
            self.shorten_prefix(common_prefix(&self.prefix, key));
        }
        if self.items.len() == self.items.capacity() {
            self.items.reserve_exact(GROWTH);
        }
        if self.heads.len() == self.heads.capacity() {
            self.heads.reserve_exact(GROWTH);
        }
        self.heads.insert(at, head_of(key, self.prefix.len()));
        self.items.insert(at, item);
    }

    /// Notes that the key of the first item is now the smaller `key`.
    pub fn lower_first(&mut self, key: &[u8]) {
        self.shorten_prefix(common_prefix(&self.prefix, key));
        self.heads[0] = head_of(key, self.prefix.len());
    }

    /// Appends the items of `more`, which must follow these.
    pub fn append(&mut self, mut more: Sorted<T>) {
        let len = common_prefix(&self.prefix, &more.prefix);
        self.shorten_prefix(len);
        more.shorten_prefix(len);
        self.heads.reserve_exact(more.heads.len());
        self.heads.append(&mut more.heads);
        self.items.reserve_exact(more.items.len());
        self.items.append(&mut more.items);
    }

    /// Keeps the first `keep` items, and returns the others. Afterwards no memory is reserved for more.
    pub fn split_off(&mut self, keep: usize, keys: &T::Keys) -> Sorted<T> {
        let heads = self.heads.split_off(keep);
        let items = self.items.split_off(keep);
        let mut others = Sorted { prefix: self.prefix.clone(), heads, items };
        // With `shrink_to_fit`, the allocator would keep each block whose greater half is still used.
        (self.heads, self.items) = (self.heads.drain(..).collect(), self.items.drain(..).collect());
        self.lengthen_prefix(keys);
        others.lengthen_prefix(keys);
        others
    }

    /// Reduces the prefix to its first `len` bytes. The heads follow from it, without the keys.
    fn shorten_prefix(&mut self, len: usize) {
        if len == self.prefix.len() {
            return;
        }
        let dropped = &self.prefix[len..];
        for head in &mut self.heads {
            let mut bytes = [0; 4];
            let longer = dropped.iter().copied().chain(head.to_be_bytes());
            bytes.iter_mut().zip(longer).for_each(|(byte, from)| *byte = from);
            *head = u32::from_be_bytes(bytes);
        }
        self.prefix = self.prefix[..len].into();
    }

    /// Extends the prefix to the longest one if that distinguishes more of the keys. Reads all of them, but only after
    /// the keys have come closer by several splits.
    fn lengthen_prefix(&mut self, keys: &T::Keys) {
        let distinct = 1 + self.heads.windows(2).filter(|pair| pair[0] != pair[1]).count();
        let [first, .., last] = &self.items[..] else { return };
        if 2 * distinct > self.len() {
            return;
        }
        let first = first.key(keys);
        let len = common_prefix(first, last.key(keys));
        if len > self.prefix.len() {
            self.prefix = first[..len].into();
            self.heads.clear();
            self.heads.extend(self.items.iter().map(|item| head_of(item.key(keys), len)));
        }
    }

    /// Checks the heads and the prefix.
    pub fn check(&self, keys: &T::Keys) {
        assert_eq!(self.heads.len(), self.items.len());
        for (head, item) in self.heads.iter().zip(&self.items) {
            assert_eq!(*head, head_of(item.key(keys), self.prefix.len()));
            assert!(item.key(keys).starts_with(&self.prefix));
        }
        assert!(self.items.windows(2).all(|pair| pair[0].key(keys) < pair[1].key(keys)), "keys ascend");
    }
}

/// Four bytes of `key` from `skip` on, filled up with zeros, as a number with the same order.
fn head_of(key: &[u8], skip: usize) -> u32 {
    let rest = key.get(skip..).unwrap_or(&[]);
    if let Some(head) = rest.first_chunk::<4>() {
        return u32::from_be_bytes(*head);
    }
    let mut head = [0; 4];
    head[..rest.len()].copy_from_slice(rest);
    u32::from_be_bytes(head)
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rand::{Rng, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    type Key = &'static [u8];

    /// Counts how many keys are read.
    type ReadCount = Cell<usize>;

    impl Keyed for Key {
        type Keys = ReadCount;

        fn key<'a>(&'a self, read: &'a ReadCount) -> &'a [u8] {
            read.set(read.get() + 1);
            self
        }
    }

    /// Keys that share prefixes, are prefixes of each other, and contain zeros.
    fn random_key(rng: &mut ChaCha8Rng) -> Key {
        let prefix: &[u8] = [&b""[..], b"a", b"abcd", b"abcdefgh", b"abcdefgi\0"][rng.random_range(0..5)];
        let rest = (0..rng.random_range(0..7)).map(|_| [0, 1, b'a', 255][rng.random_range(0..4)]);
        prefix.iter().copied().chain(rest).collect::<Vec<u8>>().leak()
    }

    fn sorted(keys: &[Key]) -> Sorted<Key> {
        let mut sorted = Sorted::default();
        keys.iter().enumerate().for_each(|(at, key)| sorted.insert(at, key, *key));
        sorted
    }

    #[test]
    fn search_has_the_results_of_a_binary_search_by_whole_keys() {
        for seed in 0..300 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut sorted = Sorted::<Key>::default();
            let read = ReadCount::default();
            for _ in 0..200 {
                let key = random_key(&mut rng);
                let expected = sorted.items().binary_search(&key);
                assert_eq!(sorted.search(key, &read), expected, "{key:?} in {:?}", sorted.items());
                match expected {
                    Ok(at) if rng.random_bool(0.5) => drop(sorted.remove(at)),
                    Ok(_) => {}
                    Err(at) => sorted.insert(at, key, key),
                }
                if sorted.len() == 60 {
                    let others = sorted.split_off(rng.random_range(1..60), &read);
                    others.check(&read);
                    match rng.random_range(0..3) {
                        0 => sorted = others,
                        1 => sorted.append(others),
                        _ => {}
                    }
                }
                sorted.check(&read);
            }
        }
    }

    #[test]
    fn keys_with_equal_prefix_and_head_are_distinguished() {
        let keys: Vec<Key> = (0..50).map(|n| &*format!("prefix-same-{n:02}").into_bytes().leak()).collect();
        let mut sorted = sorted(&keys);
        let read = ReadCount::default();
        sorted.insert(0, b"other", b"other");
        for (at, key) in keys.iter().enumerate() {
            assert_eq!(sorted.search(key, &read), Ok(at + 1));
            assert_eq!(sorted.search(&[key, &b"\0"[..]].concat(), &read), Err(at + 2));
        }
    }

    #[test]
    fn search_reads_few_keys_after_splits() {
        let keys: Vec<Key> = (0..1000).map(|n| &*format!("prefix-{n:09}").into_bytes().leak()).collect();
        let mut sorted = sorted(&keys);
        let read = ReadCount::default();
        while sorted.len() > 40 {
            sorted = sorted.split_off(sorted.len() / 2, &read);
        }
        read.set(0);
        assert!(sorted.items.iter().all(|key| sorted.search(key, &read).is_ok()));
        assert!(read.get() < 2 * sorted.len(), "{} keys read in {} searches", read.get(), sorted.len());
    }

    #[test]
    fn heads_have_little_unused_capacity() {
        let keys: Vec<Key> = (0..60u32).map(|n| &*n.to_be_bytes().to_vec().leak()).collect();
        let mut grown = sorted(&keys[..50]);
        grown.append(sorted(&keys[50..]));
        assert!(grown.heads.capacity() <= 60 + GROWTH, "{}", grown.heads.capacity());
        grown.split_off(5, &ReadCount::default());
        assert!(grown.heads.capacity() <= 5 + GROWTH, "{}", grown.heads.capacity());
    }
}
