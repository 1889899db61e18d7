//! A sorted table of byte strings, as a B-tree that is written once, from its leaves up.
//!
//! ```text
//! page:  level u8 | entries
//! entry: bytes shared with the previous key | rest of the key | value
//! ```
//!
//! An inner entry has the last key of a page and a [`PageRef`], which includes the page's checksum.

use std::ops::Range;

use bytes::Bytes;
use codec::{Put, ReadError, Reader};

use crate::stream::Error;

/// A page ends with the entry that takes it to this size.
const PAGE_BYTES: usize = if cfg!(test) { 256 } else { 3 << 10 };
/// Leaves that are written together. A file holds several tables, and a scan of one should read it in large pieces.
const EXTENT_LEAVES: usize = 64;

/// Why a run cannot be read or written.
#[derive(Debug)]
pub(crate) enum Fault {
    Damaged,
    Store(Error),
}

impl From<ReadError> for Fault {
    fn from(_: ReadError) -> Self {
        Self::Damaged
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl From<crate::disk::Error> for Fault {
    fn from(error: crate::disk::Error) -> Self {
        Self::Store(error.into())
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PageRef {
    pub at: u64,
    pub length: u32,
    pub sum: u64,
}

impl PageRef {
    pub(crate) const BYTES: usize = 20;

    pub(crate) fn range(self) -> Range<u64> {
        self.at..self.at + u64::from(self.length)
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [&self.at.to_le_bytes()[..], &self.length.to_le_bytes(), &self.sum.to_le_bytes()].concat()
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, Fault> {
        Ok(Self { at: reader.u64()?, length: reader.u32()?, sum: reader.u64()? })
    }
}

/// A key that sorts by two numbers.
pub(crate) fn pair_key(first: u32, second: u32) -> [u8; 8] {
    (u64::from(first) << 32 | u64::from(second)).to_be_bytes()
}

/// The second number of such a key, if it begins with `first`.
pub(crate) fn second_of(first: u32, key: &[u8]) -> Option<u32> {
    key.strip_prefix(&first.to_be_bytes())?.first_chunk().copied().map(u32::from_be_bytes)
}

/// Reads and verifies pages.
pub(crate) trait Pages {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault>;
}

/// Stores pages.
pub(crate) trait Sink {
    fn store(&mut self, page: Vec<u8>) -> Result<PageRef, Fault>;
}

/// A page that is being filled.
#[derive(Debug, Default)]
struct OpenPage {
    entries: Vec<u8>,
    count: usize,
    last_key: Vec<u8>,
}

impl OpenPage {
    /// Returns true if the page is full. It takes two entries of any size, so each level has fewer pages than the one below.
    fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        let shared = key.iter().zip(&self.last_key).take_while(|(new, old)| new == old).count();
        self.entries.put_varint(shared as u64);
        self.entries.put_string(&key[shared..]);
        self.entries.put_string(value);
        key.clone_into(&mut self.last_key);
        self.count += 1;
        self.entries.len() >= PAGE_BYTES && self.count > 1
    }

    fn store(&self, sink: &mut dyn Sink, level: usize) -> Result<PageRef, Fault> {
        sink.store([&[level as u8], &self.entries[..]].concat())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Writer {
    leaf: OpenPage,
    full_leaves: Vec<OpenPage>,
    /// The open page of each level above the leaves.
    inner: Vec<OpenPage>,
}

impl Writer {
    /// The keys must ascend.
    pub(crate) fn push(&mut self, sink: &mut dyn Sink, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        if self.leaf.push(key, value) {
            self.full_leaves.push(std::mem::take(&mut self.leaf));
        }
        if self.full_leaves.len() < EXTENT_LEAVES { Ok(()) } else { self.store_leaves(sink) }
    }

    /// Returns the root.
    pub(crate) fn finish(&mut self, sink: &mut dyn Sink) -> Result<PageRef, Fault> {
        self.store_leaves(sink)?;
        let (mut page, mut level) = (std::mem::take(&mut self.leaf), 0);
        while level < self.inner.len() {
            if page.count > 0 {
                self.store(sink, &page, level)?;
            }
            (page, level) = (std::mem::take(&mut self.inner[level]), level + 1);
        }
        page.store(sink, level)
    }

    /// Ends the extent. The writer then holds one page of each level.
    pub(crate) fn store_leaves(&mut self, sink: &mut dyn Sink) -> Result<(), Fault> {
        std::mem::take(&mut self.full_leaves).iter().try_for_each(|leaf| self.store(sink, leaf, 0))
    }

    /// Stores a page, and adds it to the level above.
    fn store(&mut self, sink: &mut dyn Sink, page: &OpenPage, level: usize) -> Result<(), Fault> {
        let reference = page.store(sink, level)?;
        if level == self.inner.len() {
            self.inner.push(OpenPage::default());
        }
        if self.inner[level].push(&page.last_key, &reference.encode()) {
            let full = std::mem::take(&mut self.inner[level]);
            self.store(sink, &full, level + 1)?;
        }
        Ok(())
    }
}

/// An entry of one page.
#[derive(Debug)]
struct Place {
    page: Bytes,
    key: Vec<u8>,
    value: Range<usize>,
}

impl Place {
    /// The place before the first entry.
    fn new(page: Bytes) -> Self {
        Self { page, key: Vec::new(), value: 1..1 }
    }

    /// Moves on to the next entry whose key is at least `key`. Returns false at the end of the page.
    fn advance(&mut self, key: &[u8]) -> Result<bool, Fault> {
        let mut reader = Reader::new(self.page.get(self.value.end..).ok_or(Fault::Damaged)?);
        while !reader.is_empty() {
            self.key.truncate(reader.varint()? as usize);
            self.key.extend_from_slice(reader.string()?);
            let length = reader.string()?.len();
            if *self.key >= *key {
                let end = self.page.len() - reader.rest().len();
                self.value = end - length..end;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn value(&self) -> &[u8] {
        &self.page[self.value.clone()]
    }
}

/// The level of a page, which is zero for a leaf, and the pages directly below it.
pub(crate) fn children(page: Bytes) -> Result<(u8, Vec<PageRef>), Fault> {
    let level = *page.first().ok_or(Fault::Damaged)?;
    let (mut place, mut children) = (Place::new(page), Vec::new());
    while level > 0 && place.advance(b"")? {
        children.push(PageRef::decode(&mut Reader::new(place.value()))?);
    }
    Ok((level, children))
}

/// A position in a table, which only moves forward. It must not be used after an error.
#[derive(Debug)]
pub(crate) struct Cursor {
    /// From the root to a leaf. Empty at the end of the table.
    path: Vec<Place>,
}

impl Cursor {
    /// The first entry whose key is at least `key`.
    pub(crate) fn new(pages: &dyn Pages, root: PageRef, key: &[u8]) -> Result<Self, Fault> {
        let mut cursor = Self { path: vec![Place::new(pages.page(root)?)] };
        cursor.advance(pages, key)?;
        Ok(cursor)
    }

    /// The key and the value.
    pub(crate) fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.path.last().map(|place| (&place.key[..], place.value()))
    }

    pub(crate) fn next(&mut self, pages: &dyn Pages) -> Result<(), Fault> {
        self.advance(pages, b"")
    }

    /// Moves forward to a key, and returns its value if the table has it.
    pub(crate) fn find(&mut self, pages: &dyn Pages, key: &[u8]) -> Result<Option<&[u8]>, Fault> {
        // The pages below an inner entry with a smaller key have only smaller keys.
        if let Some(level) = self.path.iter().position(|place| *place.key < *key) {
            self.path.truncate(level + 1);
            self.advance(pages, key)?;
        }
        Ok(self.entry().filter(|(own, _)| *own == key).map(|(_, value)| value))
    }

    fn advance(&mut self, pages: &dyn Pages, key: &[u8]) -> Result<(), Fault> {
        while let Some(place) = self.path.last_mut() {
            if !place.advance(key)? {
                self.path.pop();
            } else if place.page[0] == 0 {
                break;
            } else {
                let child = PageRef::decode(&mut Reader::new(place.value()))?;
                self.path.push(Place::new(pages.page(child)?));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Sink for Vec<Bytes> {
        fn store(&mut self, page: Vec<u8>) -> Result<PageRef, Fault> {
            self.push(page.into());
            Ok(PageRef { at: self.len() as u64 - 1, ..PageRef::default() })
        }
    }

    impl Pages for Vec<Bytes> {
        fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
            Ok(self[reference.at as usize].clone())
        }
    }

    #[test]
    fn tables_of_any_size_and_with_long_keys_are_read_back() {
        for (count, padding) in (0..70).map(|count| (count, 300)).chain([(5000, 0)]) {
            let key = |number: usize| format!("{number:05}{}", "x".repeat(padding)).into_bytes();
            let (mut pages, mut writer) = (Vec::new(), Writer::default());
            (0..count).for_each(|at| writer.push(&mut pages, &key(2 * at + 1), &[at as u8]).unwrap());
            let root = writer.finish(&mut pages).unwrap();
            let [mut scan, mut search] = [(); 2].map(|()| Cursor::new(&pages, root, b"").unwrap());
            for at in 0..count {
                let expected = Some((&key(2 * at + 1)[..], &[at as u8][..]));
                assert_eq!(scan.entry(), expected);
                assert_eq!(Cursor::new(&pages, root, &key(2 * at)).unwrap().entry(), expected);
                scan.next(&pages).unwrap();
            }
            assert_eq!(scan.entry(), None);
            for number in (0..2 * count + 40).step_by(37) {
                assert_eq!(
                    search.find(&pages, &key(number)).unwrap().is_some(),
                    number % 2 == 1 && number < 2 * count
                );
            }
        }
    }
}
