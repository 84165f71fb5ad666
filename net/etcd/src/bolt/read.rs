//! Reads a file, starting at its root page. Lengths, offsets and the order of keys are checked before they are used.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::*;

/// Limit of the levels of branches. A file with two children in each branch cannot have more.
const DEPTH_MAX: usize = 64;

/// A file or a byte slice that can be read at any offset.
pub trait BoltSource {
    /// Total length in bytes.
    fn bytes(&self) -> io::Result<u64>;

    /// Errors: `UnexpectedEof` if the range ends after the last byte.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
}

impl BoltSource for File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }
}

impl BoltSource for [u8] {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let from = start.checked_add(into.len()).and_then(|end| self.get(start..end));
        into.copy_from_slice(from.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    /// The text is that of bbolt.
    #[error("invalid database")]
    NotBolt,
    #[error("page {page}: {what}")]
    Page { page: u64, what: &'static str },
    #[error(transparent)]
    Read(#[from] io::Error),
}

/// An item that `Db::for_each` visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'a> {
    /// The name of the bucket that contains the pairs after it.
    Bucket(&'a [u8]),
    Pair(&'a [u8], &'a [u8]),
}

/// An open file.
#[derive(Debug)]
pub struct Db<'a, S: ?Sized> {
    source: &'a S,
    page_bytes: u64,
    root: u64,
    /// Pages in the file, including free ones.
    pages: u64,
}

/// Visits a leaf: its page number, its bytes, and how many pages may still be read.
type Visit<'a, E> = dyn FnMut(u64, &[u8], &mut u64) -> Result<(), E> + 'a;

/// The fields of a meta page that are used.
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl<'a, S: BoltSource + ?Sized> Db<'a, S> {
    /// Errors: neither meta is valid, or the file is shorter than its meta states.
    pub fn open(source: &'a S) -> Result<Db<'a, S>, BoltError> {
        let Meta { page_bytes, root, pages, .. } = newest_meta(source)?.ok_or(BoltError::NotBolt)?;
        let is_valid_size = page_bytes.is_power_of_two() && (1024..=1 << 26).contains(&page_bytes);
        if !is_valid_size
            || pages.checked_mul(page_bytes).is_none_or(|bytes| bytes > source.bytes().unwrap_or(0))
        {
            return Err(BoltError::NotBolt);
        }
        Ok(Db { source, page_bytes, root, pages })
    }

    /// Length of the database, without bytes that were appended to it.
    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    /// Visits every bucket with its pairs, in order.
    /// Cost: each page is read once. If more pages are read than the file has, a page occurs twice, which is an error.
    pub fn for_each<E: From<BoltError>>(
        &self,
        visit: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.for_each_except(None, visit)
    }

    /// Like `for_each`, but does not read the pairs of the bucket `skipped`.
    pub(crate) fn for_each_except<E: From<BoltError>>(
        &self,
        skipped: Option<&[u8]>,
        visit: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut left = self.pages;
        let mut names = Order::default();
        self.for_each_leaf(self.root, &mut left, &mut |page, bytes, left| {
            for element in Leaf::read(page, bytes)? {
                let Element { is_bucket, key: name, value } = element?;
                names.check(page, name)?;
                if !is_bucket || value.len() < BUCKET_BYTES {
                    return Err(
                        page_error(page, "it has an element that is not a bucket at the top level").into()
                    );
                }
                visit(Item::Bucket(name))?;
                if skipped == Some(name) {
                    continue;
                }
                let mut keys = Order::default();
                let mut pairs = |page, bytes: &[u8], _: &mut u64| -> Result<(), E> {
                    for element in Leaf::read(page, bytes)? {
                        let Element { is_bucket, key, value } = element?;
                        keys.check(page, key)?;
                        if is_bucket {
                            return Err(page_error(page, "it has a bucket inside another one").into());
                        }
                        visit(Item::Pair(key, value))?;
                    }
                    Ok(())
                };
                match u64_at(value, 0) {
                    0 => pairs(page, &value[BUCKET_BYTES..], left)?,
                    root => self.for_each_leaf(root, left, &mut pairs)?,
                }
            }
            Ok(())
        })
    }

    /// Visits the leaves of the subtree at `root` from left to right. `left`: how many pages may still be read.
    fn for_each_leaf<E: From<BoltError>>(
        &self,
        root: u64,
        left: &mut u64,
        visit: &mut Visit<'_, E>,
    ) -> Result<(), E> {
        // Pages that have not been read yet, with their depth. The leftmost one is the last element.
        let mut unread = vec![(root, 0)];
        while let Some((page, depth)) = unread.pop() {
            *left = left.checked_sub(1).ok_or(page_error(page, "it is referenced more than once"))?;
            let bytes = self.read_page(page)?;
            match u16_at(&bytes, 8) {
                page_flag::LEAF => visit(page, &bytes, left)?,
                page_flag::BRANCH if depth == DEPTH_MAX => {
                    return Err(page_error(page, "the tree above it is too deep").into());
                }
                page_flag::BRANCH => {
                    let children = children(page, &bytes)?;
                    unread.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
                }
                _ => return Err(page_error(page, "it is neither a leaf nor a branch").into()),
            }
        }
        Ok(())
    }

    /// Reads a page with its overflow pages.
    fn read_page(&self, page: u64) -> Result<Vec<u8>, BoltError> {
        if page >= self.pages {
            return Err(page_error(page, "it is after the end of the file"));
        }
        let mut header = [0; HEADER_BYTES];
        self.source.read_at(page * self.page_bytes, &mut header)?;
        if u64_at(&header, 0) != page {
            return Err(page_error(page, "its header has another page number"));
        }
        let count = 1 + u64::from(u32_at(&header, 12));
        if count > self.pages - page {
            return Err(page_error(page, "its overflow pages are after the end of the file"));
        }
        let bytes =
            usize::try_from(count * self.page_bytes).map_err(|_| page_error(page, "it is too large"))?;
        let mut contents = vec![0; bytes];
        self.source.read_at(page * self.page_bytes, &mut contents)?;
        Ok(contents)
    }
}

/// The length that the database has according to its meta, also if the file is shorter. `None`: neither meta is valid.
pub fn stated_bytes<S: BoltSource + ?Sized>(source: &S) -> Result<Option<u64>, BoltError> {
    Ok(newest_meta(source)?.map(|meta| meta.pages.saturating_mul(meta.page_bytes)))
}

/// The number of the last transaction. While it stays the same, no writer changes a page that the database uses.
pub(crate) fn last_transaction<S: BoltSource + ?Sized>(source: &S) -> Option<u64> {
    Some(newest_meta(source).ok()??.transaction)
}

fn newest_meta<S: BoltSource + ?Sized>(source: &S) -> Result<Option<Meta>, BoltError> {
    let first = read_meta(source, 0)?;
    let second = match &first {
        Some(meta) => read_meta(source, meta.page_bytes)?,
        // The page size is unknown if the first meta is damaged, so each possible offset of the second is tried.
        None => (0..16).find_map(|n| read_meta(source, 1024 << n).transpose()).transpose()?,
    };
    Ok(first.into_iter().chain(second).max_by_key(|meta| meta.transaction))
}

/// `None`: there is no meta at this offset, or its checksum is wrong.
fn read_meta<S: BoltSource + ?Sized>(source: &S, offset: u64) -> Result<Option<Meta>, BoltError> {
    let mut page = [0; HEADER_BYTES + META_BYTES];
    match source.read_at(offset, &mut page) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let meta = &page[HEADER_BYTES..];
    let is_valid = u32_at(meta, 0) == MAGIC
        && u32_at(meta, 4) == VERSION
        && u64_at(meta, META_SUMMED_BYTES) == fnv(&meta[..META_SUMMED_BYTES]);
    Ok(is_valid.then(|| Meta {
        page_bytes: u64::from(u32_at(meta, 8)),
        root: u64_at(meta, 16),
        pages: u64_at(meta, 40),
        transaction: u64_at(meta, 48),
    }))
}

/// The child pages of a branch.
fn children(page: u64, bytes: &[u8]) -> Result<Vec<u64>, BoltError> {
    let count = usize::from(u16_at(bytes, 10));
    let table = bytes[HEADER_BYTES..].get(..count * ELEMENT_BYTES);
    let table =
        table.filter(|table| !table.is_empty()).ok_or(page_error(page, "its elements are truncated"))?;
    Ok(table.chunks_exact(ELEMENT_BYTES).map(|element| u64_at(element, 8)).collect())
}

/// The elements of a leaf.
struct Leaf<'a> {
    page: u64,
    bytes: &'a [u8],
    next: usize,
    count: usize,
}

struct Element<'a> {
    is_bucket: bool,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Leaf<'a> {
    /// Reads the header of a leaf, which is either the whole page `page` or an inline bucket in it.
    fn read(page: u64, bytes: &'a [u8]) -> Result<Leaf<'a>, BoltError> {
        if bytes.len() < HEADER_BYTES || u16_at(bytes, 8) != page_flag::LEAF {
            return Err(page_error(page, "it has no leaf where one is expected"));
        }
        Ok(Leaf { page, bytes, next: 0, count: usize::from(u16_at(bytes, 10)) })
    }
}

impl<'a> Iterator for Leaf<'a> {
    type Item = Result<Element<'a>, BoltError>;

    fn next(&mut self) -> Option<Result<Element<'a>, BoltError>> {
        if self.next == self.count {
            return None;
        }
        let element_start = HEADER_BYTES + ELEMENT_BYTES * self.next;
        self.next += 1;
        let element = || {
            let head = self.bytes.get(element_start..element_start + ELEMENT_BYTES)?;
            let [offset, key_bytes, value_bytes] = [4, 8, 12].map(|field| u32_at(head, field) as usize);
            let key = self.bytes.get(element_start + offset..)?.get(..key_bytes)?;
            let value = self.bytes.get(element_start + offset + key_bytes..)?.get(..value_bytes)?;
            Some(Element { is_bucket: u32_at(head, 0) & BUCKET_FLAG != 0, key, value })
        };
        Some(element().ok_or(page_error(self.page, "an element extends past its end")))
    }
}

/// Checks that keys are in ascending order.
#[derive(Default)]
struct Order {
    last: Option<Vec<u8>>,
}

impl Order {
    fn check(&mut self, page: u64, key: &[u8]) -> Result<(), BoltError> {
        match &mut self.last {
            Some(last) if last.as_slice() >= key => {
                return Err(page_error(page, "its keys are not in ascending order"));
            }
            Some(last) => {
                last.clear();
                last.extend_from_slice(key);
            }
            None => self.last = Some(key.to_vec()),
        }
        Ok(())
    }
}

fn page_error(page: u64, what: &'static str) -> BoltError {
    BoltError::Page { page, what }
}
