//! Pages as they lie in the file, sound or not: for tools that look into damaged files and repair them.
//!
//! No lock is taken and no transaction begun. Every position is checked, and a page is read only as far as the file goes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stanchion_disk::{Disk, File, OpenOptions};

use crate::check::ids_in;
use crate::error::{Error, Result};
use crate::format::{
    BUCKET_FLAG, ELEMENT_SIZE, FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, FLAG_META, HEADER_SIZE, Header,
    META_PAGE_BYTES, RawMeta, u32_at,
};
use crate::open::check_page_size;
use crate::page::Page;
use crate::tree::bucket_root;

/// A file whose pages are read and written one at a time.
#[derive(Debug)]
pub struct RawFile {
    file: Arc<dyn File>,
    path: PathBuf,
    page_size: u32,
    /// Pages in the file by its length.
    pages: u64,
}

/// A page with its overflow pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawPage {
    header: Header,
    bytes: Vec<u8>,
}

/// An element of a branch or leaf page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawElement<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// The target of the key.
    pub content: RawContent<'a>,
}

/// The target of the key of a page's element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawContent<'a> {
    /// A page of the same tree.
    Page(u64),
    /// A value.
    Value(&'a [u8]),
    /// A bucket.
    Bucket {
        /// Its root page; 0 if it lies in this page.
        root: u64,
        /// Its sequence number.
        sequence: u64,
        /// The stored form.
        bytes: &'a [u8],
    },
}

impl RawFile {
    /// Opens a file, for writing too if `write` is set. The page size comes from the first meta page that has one.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::NotBolt`] if neither meta page can be recognized, [`Error::PageSize`].
    pub fn open(disk: &dyn Disk, path: impl AsRef<Path>, write: bool) -> Result<Self> {
        let path = path.as_ref().to_path_buf();
        let io = |operation, source| Error::Io { operation, path: path.clone(), source };
        let options = if write { OpenOptions::write() } else { OpenOptions::read() };
        let file = disk.open(&path, options).map_err(|e| io("open", e))?;
        let len = file.len().map_err(|e| io("get the length of", e))?;
        let mut page_size = None;
        // The second meta page lies one page behind the first, and the page size is still unknown.
        for offset in std::iter::once(0).chain((10..=24).map(|bits| 1 << bits)) {
            let mut bytes = [0; META_PAGE_BYTES];
            let n = file.read_at(&mut bytes, offset).map_err(|e| io("read", e))?;
            let meta = RawMeta::decode(&bytes[..n]).filter(RawMeta::has_magic);
            if let Some(meta) = meta.filter(|meta| offset == 0 || offset == u64::from(meta.page_size)) {
                page_size = Some(meta.page_size);
                break;
            }
        }
        let page_size = page_size.ok_or_else(|| Error::NotBolt { path: path.clone(), len })?;
        check_page_size(page_size, &path)?;
        Ok(Self { file, path, page_size, pages: len / u64::from(page_size) })
    }

    /// Bytes per page.
    #[must_use]
    pub fn page_size(&self) -> u32 {
        self.page_size
    }

    /// The meta page 0 or 1, valid or not.
    ///
    /// # Errors
    /// [`Error::Io`], also where the file ends before it.
    pub fn meta(&self, number: u64) -> Result<RawMeta> {
        let mut bytes = [0; META_PAGE_BYTES];
        self.read(&mut bytes, number * u64::from(self.page_size))?;
        Ok(RawMeta::decode(&bytes).expect("the bytes of a meta page"))
    }

    /// The newer one of the valid meta pages with its number. If none is valid, the newer one.
    ///
    /// # Errors
    /// As [`Self::meta`].
    pub fn newest_meta(&self) -> Result<(u64, RawMeta)> {
        let (first, second) = (self.meta(0)?, self.meta(1)?);
        let rank = |meta: &RawMeta| (meta.fault().is_none(), meta.txid);
        Ok(if rank(&second) > rank(&first) { (1, second) } else { (0, first) })
    }

    /// Writes the fields of a meta page as they are.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn write_meta(&self, number: u64, meta: &RawMeta) -> Result<()> {
        self.write(&meta.encode(), number * u64::from(self.page_size) + HEADER_SIZE as u64)
    }

    /// A page with its overflow pages.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Corrupt`] if the page carries another id, or reaches beyond the end of the file.
    pub fn page(&self, id: u64) -> Result<RawPage> {
        let outside = |pages: u64| {
            Error::corrupt(
                id,
                format!("{pages} pages from here on reach beyond the {} of the file", self.pages),
            )
        };
        if id >= self.pages {
            return Err(outside(1));
        }
        let start = id * u64::from(self.page_size);
        let mut header = [0; HEADER_SIZE];
        self.read(&mut header, start)?;
        let header = Header::decode(&header);
        if header.id != id {
            return Err(Error::corrupt(id, format!("header carries page id {}", header.id)));
        }
        let pages = u64::from(header.overflow) + 1;
        if pages > self.pages - id {
            return Err(outside(pages));
        }
        let mut bytes = vec![0; pages as usize * self.page_size as usize];
        self.read(&mut bytes, start)?;
        Ok(RawPage { header, bytes })
    }

    /// Reads a leaf despite a damaged header. Its first element gives the number of elements, and its last one the size.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Corrupt`] if the elements reach beyond the first page, or their contents beyond the file.
    pub fn leaf_without_header(&self, id: u64) -> Result<RawPage> {
        let (mut bytes, size) = (self.page_bytes(id)?, u64::from(self.page_size));
        let invalid = || Error::corrupt(id, "the page has no elements of a leaf");
        let count =
            u16::try_from(u32_at(&bytes, HEADER_SIZE + 4) as usize / ELEMENT_SIZE).map_err(|_| invalid())?;
        let at = HEADER_SIZE + usize::from(count.checked_sub(1).ok_or_else(invalid)?) * ELEMENT_SIZE;
        let last = bytes.get(at..at + ELEMENT_SIZE).ok_or_else(invalid)?;
        let end = at as u64 + [4, 8, 12].map(|field| u64::from(u32_at(last, field))).iter().sum::<u64>();
        let pages = Some(end.div_ceil(size)).filter(|pages| id + pages <= self.pages).ok_or_else(invalid)?;
        bytes.resize((pages * size) as usize, 0);
        self.read(&mut bytes[size as usize..], (id + 1) * size)?;
        let header = Header { id, flags: FLAG_LEAF, count, overflow: pages as u32 - 1 };
        bytes[..HEADER_SIZE].copy_from_slice(&header.encode());
        Ok(RawPage { header, bytes })
    }

    /// The root page of a bucket, from its stored form. That of an inline bucket has the id 0; do not write it.
    ///
    /// # Errors
    /// Those of [`Self::page`]; [`Error::Corrupt`] if `stored` is too short.
    pub fn bucket_page(&self, stored: &[u8]) -> Result<RawPage> {
        match (bucket_root(stored)?.0, &stored[HEADER_SIZE..]) {
            (0, bytes) if bytes.len() < HEADER_SIZE => {
                Err(Error::corrupt(0, "inline bucket has no page header"))
            }
            (0, bytes) => {
                Ok(RawPage { header: Header { id: 0, ..Header::decode(bytes) }, bytes: bytes.to_vec() })
            }
            (root, _) => self.page(root),
        }
    }

    /// The unchecked bytes of one page.
    ///
    /// # Errors
    /// [`Error::Io`], also beyond the end of the file.
    pub fn page_bytes(&self, id: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; self.page_size as usize];
        let start = id.saturating_mul(u64::from(self.page_size));
        self.read(&mut bytes, start)?;
        Ok(bytes)
    }

    /// Writes a page to the place that its id names.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn write_page(&self, page: &RawPage) -> Result<()> {
        self.write(&page.bytes, page.header.id * u64::from(self.page_size))
    }

    /// Truncates the pages that no transaction has used yet: files grow ahead of their need.
    /// The file must not be open elsewhere.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::Corrupt`] if a meta page is not valid.
    pub fn cut_to_use(&self) -> Result<()> {
        let mut pages = 0;
        for number in 0..2 {
            let meta = self.meta(number)?;
            if let Some(fault) = meta.fault() {
                return Err(Error::corrupt(number, fault));
            }
            pages = pages.max(meta.high_water);
        }
        let len = pages.min(self.pages) * u64::from(self.page_size);
        self.file.set_len(len).map_err(|source| self.io("cut", source))
    }

    /// Makes the written pages durable.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(|source| self.io("sync", source))
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> Result<()> {
        self.file.read_exact_at(bytes, offset).map_err(|source| self.io("read", source))
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.file.write_all_at(bytes, offset).map_err(|source| self.io("write", source))
    }

    fn io(&self, operation: &'static str, source: io::Error) -> Error {
        Error::Io { operation, path: self.path.clone(), source }
    }
}

fn element(page: Page<'_>, i: usize) -> Result<RawElement<'_>> {
    if !page.is_leaf() {
        let (start, key) = (page.child(i), crate::search::Keys::key_at(page, i)?);
        return Ok(RawElement { key, content: RawContent::Page(start) });
    }
    let element = page.leaf(i)?;
    let content = if element.flags & BUCKET_FLAG == 0 {
        RawContent::Value(element.value)
    } else {
        let (root, sequence) = bucket_root(element.value)?;
        RawContent::Bucket { root, sequence, bytes: element.value }
    };
    Ok(RawElement { key: element.key, content })
}

impl RawPage {
    /// Its id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.header.id
    }

    /// `branch`, `leaf`, `meta`, `freelist`, or the unknown type's number.
    #[must_use]
    pub fn type_name(&self) -> String {
        match self.header.flags {
            FLAG_BRANCH => "branch".to_owned(),
            FLAG_LEAF => "leaf".to_owned(),
            FLAG_META => "meta".to_owned(),
            FLAG_FREELIST => "freelist".to_owned(),
            flags => format!("unknown<{flags:02x}>"),
        }
    }

    /// Elements, as its header counts them.
    #[must_use]
    pub fn count(&self) -> u16 {
        self.header.count
    }

    /// Pages that follow and belong to it.
    #[must_use]
    pub fn overflow(&self) -> u32 {
        self.header.overflow
    }

    /// Bytes of the page and its overflow pages.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The offset in this page at which a key or a value of its elements ends.
    #[must_use]
    pub fn end_of(&self, part: &[u8]) -> usize {
        part.as_ptr_range().end.addr().wrapping_sub(self.bytes.as_ptr().addr())
    }

    /// The same content for another place of the file.
    #[must_use]
    pub fn with_id(mut self, id: u64) -> Self {
        self.header.id = id;
        self.bytes[..8].copy_from_slice(&id.to_le_bytes());
        self
    }

    /// The fields, if it is a meta page.
    #[must_use]
    pub fn meta(&self) -> Option<RawMeta> {
        if self.header.flags == FLAG_META { RawMeta::decode(&self.bytes) } else { None }
    }

    /// The free pages that a freelist page names.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it is none, or counts more than it has room for.
    pub fn free_pages(&self) -> Result<Vec<u64>> {
        ids_in(self.header, &self.bytes)
    }

    /// The elements of a branch or leaf page, in order.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it is neither, or one of them lies outside the page.
    pub fn elements(&self) -> Result<Vec<RawElement<'_>>> {
        let page = Page::new(&self.bytes, 0, self.header)?;
        (0..page.len()).map(|i| element(page, i)).collect()
    }

    /// Same as [`Self::elements`], but a damaged element does not hide the others. A fault of the whole page comes first.
    pub fn each_element(&self) -> impl Iterator<Item = Result<RawElement<'_>>> {
        let fault = Page::new(&self.bytes, 0, self.header).err();
        let page = Page::sound(&self.bytes, 0, self.header);
        let elements = page.into_iter().flat_map(|page| (0..page.len()).map(move |i| element(page, i)));
        fault.map(Err).into_iter().chain(elements)
    }

    /// Removes the elements from `from` up to `to`. Pages that the rest does not need no longer belong to it; whether there
    /// are some is the answer.
    ///
    /// # Errors
    /// As [`Self::elements`], and if elements overlap. Nothing is removed then. No error occurs if all are to be removed.
    ///
    /// # Panics
    /// If the range does not lie within the elements.
    pub fn remove_elements(&mut self, from: usize, to: usize, page_size: u32) -> Result<bool> {
        if from == 0 && to == usize::from(self.header.count) {
            // A page whose elements cannot be read can be cleared, too. The bytes stay: bbolt follows the first child of a
            // branch regardless of its count.
            let shrunk = self.header.overflow > 0;
            self.header = Header { count: 0, overflow: 0, ..self.header };
            self.bytes.truncate(page_size as usize);
            self.bytes[..HEADER_SIZE].copy_from_slice(&self.header.encode());
            return Ok(shrunk);
        }
        let mut kept = self.elements()?;
        kept.drain(from..to);
        let len = |element: &RawElement<'_>| {
            let (RawContent::Value(bytes) | RawContent::Bucket { bytes, .. }) = element.content else {
                return ELEMENT_SIZE + element.key.len();
            };
            ELEMENT_SIZE + element.key.len() + bytes.len()
        };
        // Otherwise a small page could become a very large one.
        if HEADER_SIZE + kept.iter().map(len).sum::<usize>() > self.bytes.len() {
            return Err(Error::corrupt(self.header.id, "elements overlap"));
        }
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (i, element) in kept.iter().enumerate() {
            let position = ((kept.len() - i) * ELEMENT_SIZE + data.len()) as u32;
            let key_len = element.key.len() as u32;
            data.extend_from_slice(element.key);
            let words: [u32; 4] = match element.content {
                RawContent::Page(page) => [position, key_len, page as u32, (page >> 32) as u32],
                RawContent::Value(value) => [0, position, key_len, value.len() as u32],
                RawContent::Bucket { bytes, .. } => [BUCKET_FLAG, position, key_len, bytes.len() as u32],
            };
            elements.extend(words.iter().flat_map(|word| word.to_le_bytes()));
            if let RawContent::Value(bytes) | RawContent::Bucket { bytes, .. } = element.content {
                data.extend_from_slice(bytes);
            }
        }
        let (count, page_size) = (kept.len() as u16, page_size as usize);
        let used = HEADER_SIZE + elements.len() + data.len();
        let pages = used.div_ceil(page_size);
        let shrunk = pages * page_size < self.bytes.len();
        self.header = Header { count, overflow: (pages - 1) as u32, ..self.header };
        self.bytes = [&self.header.encode()[..], &elements, &data].concat();
        self.bytes.resize(pages * page_size, 0);
        Ok(shrunk)
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;

    use super::*;
    use crate::{Db, Options};

    fn file(keys: u32, value: &[u8]) -> (Arc<SimDisk>, RawFile) {
        let disk = Arc::new(SimDisk::new(1));
        let db = Db::open(disk.clone(), "db", Options::default()).unwrap();
        db.update::<_, Error>(|tx| {
            let mut bucket = tx.create_bucket("b")?;
            (0..keys).try_for_each(|i| bucket.put(i.to_be_bytes(), value))
        })
        .unwrap();
        drop(db);
        let raw = RawFile::open(&*disk, "db", true).unwrap();
        (disk, raw)
    }

    /// The first leaf page that holds values.
    fn leaf(raw: &RawFile) -> RawPage {
        let pages = (2..raw.newest_meta().unwrap().1.high_water).filter_map(|id| raw.page(id).ok());
        let holds_values = |page: &RawPage| {
            let elements = page.elements().unwrap_or_default();
            elements.iter().any(|element| matches!(element.content, RawContent::Value(_)))
        };
        pages.into_iter().find(holds_values).unwrap()
    }

    #[test]
    fn elements_that_overlap_are_not_copied() {
        let (_, raw) = file(50, &[7; 10]);
        let mut page = leaf(&raw);
        // Each value now reaches to the end of the page.
        for i in 0..50 {
            let at = HEADER_SIZE + i * ELEMENT_SIZE;
            let word = |at: usize| u32::from_le_bytes(page.bytes[at..at + 4].try_into().unwrap());
            let rest = raw.page_size() - at as u32 - word(at + 4) - word(at + 8);
            page.bytes[at + 12..at + 16].copy_from_slice(&rest.to_le_bytes());
        }
        let before = page.clone();
        assert_eq!(page.elements().unwrap().len(), 50);
        let error = page.remove_elements(0, 1, raw.page_size()).unwrap_err();
        assert!(error.to_string().contains("elements overlap"), "{error}");
        assert_eq!(page, before);
    }

    #[test]
    fn removed_elements_are_gone_and_the_rest_stays() {
        let (disk, raw) = file(50, &[7; 10]);
        let mut page = leaf(&raw);
        assert_eq!((page.type_name().as_str(), page.count()), ("leaf", 50));
        assert!(!page.remove_elements(10, 45, raw.page_size()).unwrap());
        raw.write_page(&page).unwrap();
        let db = Db::open(disk, "db", Options::read_only()).unwrap();
        let tx = db.begin_read().unwrap();
        assert_eq!(tx.check(), []);
        let bucket = tx.bucket("b").unwrap().unwrap();
        let keys: Vec<u8> = bucket.iter().map(|entry| entry.unwrap().0[3]).collect();
        assert_eq!(keys, (0..10).chain(45..50).collect::<Vec<u8>>());
        assert_eq!(bucket.get(47_u32.to_be_bytes()).unwrap(), Some(&[7; 10][..]));
    }

    #[test]
    fn a_page_that_becomes_shorter_says_so() {
        let (disk, raw) = file(2, &[7; 9000]);
        let len = || disk.metadata(Path::new("db")).unwrap().len;
        let mark = raw.newest_meta().unwrap().1.high_water * 4096;
        assert!(len() > mark);
        raw.cut_to_use().unwrap();
        assert_eq!(len(), mark);
        let mut page = leaf(&raw);
        assert_eq!(page.overflow(), 4);
        assert!(page.remove_elements(1, 2, raw.page_size()).unwrap());
        assert_eq!((page.count(), page.overflow(), page.size()), (1, 2, 3 * 4096));
        assert!(page.remove_elements(0, 1, raw.page_size()).unwrap());
        assert_eq!((page.count(), page.overflow(), page.size()), (0, 0, 4096));
    }

    #[test]
    fn a_page_never_reaches_beyond_the_file() {
        let (disk, raw) = file(1, &[7; 3000]);
        let id = leaf(&raw).id();
        let mut header = raw.page_bytes(id).unwrap()[..HEADER_SIZE].to_vec();
        header[12..].copy_from_slice(&u32::MAX.to_le_bytes());
        let file = disk.open(Path::new("db"), OpenOptions::write()).unwrap();
        file.write_all_at(&header, id * 4096).unwrap();
        assert!(matches!(raw.page(id), Err(Error::Corrupt { .. })));
        assert!(matches!(raw.page(u64::MAX), Err(Error::Corrupt { .. })));
        assert!(raw.page_bytes(u64::MAX).is_err());
    }
}
