//! Write transactions: open buckets and change them. [`crate::commit`] implements the commit.

use std::sync::Arc;

use crate::collect;
use crate::cursor::{Bucket, Cursor};
use crate::cursor_mut::CursorMut;
use crate::db::{Shared, Writer};
use crate::error::{Error, Result};
use crate::format::{BUCKET_FLAG, MAX_KEY_SIZE, MAX_VALUE_SIZE};
use crate::free_set::Run;
use crate::memory::{Memory, Span};
use crate::range::Range;
use crate::tree::{Root, Tree, incompatible};

/// A write transaction. Dropping it without [`WriteTx::commit`] rolls it back.
///
/// Borrowed keys and values are valid until the next change or the commit. The compiler enforces this:
///
/// ```compile_fail,E0502
/// # use stanchion_bolt::{Db, Error, Options};
/// # let db = Db::open(std::sync::Arc::new(stanchion_disk::SimDisk::new(1)), "db", Options::default())?;
/// # db.update::<_, Error>(|tx| tx.create_bucket("b")?.put("k", "v"))?;
/// let mut tx = db.begin_write()?;
/// let value = tx.bucket("b")?.expect("a bucket").get(b"k")?;
/// tx.bucket_mut("b")?.put("k", "another")?;
/// assert_eq!(value, Some(&b"v"[..]));
/// # Ok::<(), Error>(())
/// ```
#[derive(Debug)]
pub struct WriteTx {
    pub(crate) shared: Arc<Shared>,
    /// Returned when the transaction ends.
    pub(crate) writer: Option<Writer>,
    pub(crate) memory: Memory,
    /// The opened buckets. The first one is the top level. Deleted buckets stay in the list, but no other bucket
    /// refers to them.
    pub(crate) trees: Vec<Tree>,
    /// Pages of the last commit that this transaction does not use any more.
    pub(crate) freed: Vec<Run>,
    /// Whether the commit lowers the high-water mark by the free pages below it.
    pub(crate) trim: bool,
}

/// A writable bucket. It borrows the transaction, so only one can exist at a time.
#[derive(Debug)]
pub struct BucketMut<'tx> {
    tx: &'tx mut WriteTx,
    tree: usize,
}

impl WriteTx {
    pub(crate) fn begin(shared: Arc<Shared>, mut writer: Writer) -> Result<Self> {
        let ready = shared.current().and_then(|snapshot| {
            writer.freelist.release(&shared.readers())?;
            Ok(snapshot)
        });
        let snapshot = match ready {
            Ok(snapshot) => snapshot,
            Err(e) => {
                shared.give_back(writer);
                return Err(e);
            }
        };
        let (arena, spare) = (std::mem::take(&mut writer.arena), std::mem::take(&mut writer.spare));
        let root = Tree::new(Vec::new(), Root::Page(snapshot.meta.root), snapshot.meta.sequence);
        Ok(Self {
            shared,
            writer: Some(writer),
            memory: Memory { snapshot, arena, spare },
            trees: vec![root],
            freed: Vec::new(),
            trim: false,
        })
    }

    /// The ID that the commit of this transaction will have.
    #[must_use]
    pub fn txid(&self) -> u64 {
        self.memory.snapshot.meta.txid + 1
    }

    /// Size of the database before the changes of this transaction, in bytes: high-water mark times page size.
    #[must_use]
    pub fn size(&self) -> u64 {
        let meta = &self.memory.snapshot.meta;
        meta.high_water * u64::from(meta.page_size)
    }

    /// Read-only access to the top level.
    #[must_use]
    pub fn root(&self) -> Bucket<'_> {
        Bucket::opened(&self.memory, &self.trees, &self.trees[0])
    }

    /// Read-only access to a top-level bucket, including the changes of this transaction.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub fn bucket(&self, name: impl AsRef<[u8]>) -> Result<Option<Bucket<'_>>> {
        self.root().bucket(name)
    }

    /// Iterates over the top-level buckets in order.
    #[must_use]
    pub fn buckets(&self) -> Range<'_> {
        self.root().iter()
    }

    /// Writable access to the top level. It must contain only buckets; other programs misread a file with values
    /// there.
    pub(crate) fn root_mut(&mut self) -> BucketMut<'_> {
        BucketMut { tx: self, tree: 0 }
    }

    /// Writable access to a top-level bucket.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::Corrupt`].
    pub fn bucket_mut(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        self.root_mut().into_bucket(name.as_ref())
    }

    /// Creates a top-level bucket.
    ///
    /// # Errors
    /// [`Error::BucketExists`], [`Error::BucketNameEmpty`], [`Error::KeyTooLarge`], [`Error::Corrupt`].
    pub fn create_bucket(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        self.root_mut().into_new_bucket(name.as_ref())
    }

    /// Opens a top-level bucket. Creates it if it does not exist.
    ///
    /// # Errors
    /// Those of [`Self::create_bucket`], except [`Error::BucketExists`].
    pub fn create_bucket_if_not_exists(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        match self.open_tree(0, name.as_ref())? {
            Some(tree) => Ok(BucketMut { tx: self, tree }),
            None => self.create_bucket(name),
        }
    }

    /// Deletes a top-level bucket with its contents.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::Corrupt`].
    pub fn delete_bucket(&mut self, name: impl AsRef<[u8]>) -> Result<()> {
        self.root_mut().delete_bucket(name)
    }

    /// Moves bucket `name` from the bucket at path `from` to the one at path `to`. An empty path is the top level.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::BucketExists`], [`Error::SameBucket`], [`Error::IncompatibleValue`] (also
    /// if the target is the moved bucket or within it), [`Error::Corrupt`].
    pub fn move_bucket(&mut self, name: &[u8], from: &[&[u8]], to: &[&[u8]]) -> Result<()> {
        if from == to {
            return Err(Error::SameBucket { name: name.to_vec() });
        }
        if to.len() > from.len() && to.starts_with(from) && to[from.len()] == name {
            return Err(Error::IncompatibleValue {
                name: name.to_vec(),
                found: "a bucket around the target",
                expected: "a bucket outside of it",
            });
        }
        let source = self.open_path(from)?;
        let target = self.open_path(to)?;
        let moved =
            self.open_tree(source, name)?.ok_or_else(|| Error::BucketNotFound { name: name.to_vec() })?;
        self.check_vacant(target, name)?;
        self.trees[source].remove(&mut self.memory, name, BUCKET_FLAG)?;
        self.trees[source].children.remove(name);
        // The commit replaces this placeholder, because the moved bucket is marked as changed.
        self.trees[target].put(&mut self.memory, name, &[0; 16], BUCKET_FLAG)?;
        self.trees[target].children.insert(name.to_vec(), moved);
        self.trees[moved].dirty = true;
        Ok(())
    }

    fn open_path(&mut self, path: &[&[u8]]) -> Result<usize> {
        let mut tree = 0;
        for name in path {
            tree =
                self.open_tree(tree, name)?.ok_or_else(|| Error::BucketNotFound { name: name.to_vec() })?;
        }
        Ok(tree)
    }

    /// Opens a nested bucket of `parent`.
    pub(crate) fn open_tree(&mut self, parent: usize, name: &[u8]) -> Result<Option<usize>> {
        if let Some(&tree) = self.trees[parent].children.get(name) {
            return Ok(Some(tree));
        }
        let Some((flags, value)) = self.element(parent, name)? else { return Ok(None) };
        if flags & BUCKET_FLAG == 0 {
            return Err(incompatible(name, flags));
        }
        let tree = Tree::stored(name.to_vec(), value, &self.memory)?;
        Ok(Some(self.adopt(parent, tree)))
    }

    fn element(&self, tree: usize, key: &[u8]) -> Result<Option<(u32, Span)>> {
        Bucket::opened(&self.memory, &self.trees, &self.trees[tree]).element(key)
    }

    fn check_vacant(&self, parent: usize, name: &[u8]) -> Result<()> {
        match self.element(parent, name)? {
            None => Ok(()),
            Some((flags, _)) if flags & BUCKET_FLAG != 0 => Err(Error::BucketExists { name: name.to_vec() }),
            Some((flags, _)) => Err(incompatible(name, flags)),
        }
    }

    fn adopt(&mut self, parent: usize, tree: Tree) -> usize {
        let index = self.trees.len();
        self.trees[parent].children.insert(tree.name.clone(), index);
        self.trees.push(tree);
        index
    }

    /// Discards all changes, like dropping the transaction.
    pub fn rollback(self) {}
}

impl Drop for WriteTx {
    fn drop(&mut self) {
        if let Some(mut writer) = self.writer.take() {
            writer.arena = std::mem::take(&mut self.memory.arena);
            writer.arena.clear();
            writer.spare = std::mem::take(&mut self.memory.spare);
            self.shared.give_back(writer);
        }
    }
}

impl<'tx> BucketMut<'tx> {
    /// Returns the value of a key, or `None` if the key does not exist or is a bucket.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&[u8]>> {
        self.as_bucket().get(key)
    }

    /// Stores a value.
    ///
    /// # Errors
    /// [`Error::KeyEmpty`], [`Error::KeyTooLarge`], [`Error::ValueTooLarge`], [`Error::IncompatibleValue`] if the key
    /// is a bucket, [`Error::Corrupt`].
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        let (key, value) = (key.as_ref(), value.as_ref());
        if key.is_empty() {
            return Err(Error::KeyEmpty);
        }
        if key.len() > MAX_KEY_SIZE {
            return Err(Error::KeyTooLarge { len: key.len() });
        }
        if value.len() > MAX_VALUE_SIZE {
            return Err(Error::ValueTooLarge { len: value.len() });
        }
        self.tx.trees[self.tree].put(&mut self.tx.memory, key, value, 0)
    }

    /// Removes a key. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error::IncompatibleValue`] if the key is a bucket, [`Error::Corrupt`].
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.tx.trees[self.tree].remove(&mut self.tx.memory, key.as_ref(), 0)
    }

    /// Read-only access to a nested bucket.
    ///
    /// # Errors
    /// [`Error::IncompatibleValue`] if the key has a value, [`Error::Corrupt`].
    pub fn bucket(&self, name: impl AsRef<[u8]>) -> Result<Option<Bucket<'_>>> {
        self.as_bucket().bucket(name)
    }

    /// Writable access to a nested bucket.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::IncompatibleValue`] if the key has a value, [`Error::Corrupt`].
    pub fn bucket_mut(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        self.reborrow().into_bucket(name.as_ref())
    }

    /// Creates a nested bucket.
    ///
    /// # Errors
    /// [`Error::BucketExists`], [`Error::BucketNameEmpty`], [`Error::KeyTooLarge`], [`Error::IncompatibleValue`] if
    /// the key has a value, [`Error::Corrupt`].
    pub fn create_bucket(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        self.reborrow().into_new_bucket(name.as_ref())
    }

    /// Opens a nested bucket. Creates it if it does not exist.
    ///
    /// # Errors
    /// Those of [`Self::create_bucket`], except [`Error::BucketExists`].
    pub fn create_bucket_if_not_exists(&mut self, name: impl AsRef<[u8]>) -> Result<BucketMut<'_>> {
        match self.tx.open_tree(self.tree, name.as_ref())? {
            Some(tree) => Ok(BucketMut { tx: self.tx, tree }),
            None => self.create_bucket(name),
        }
    }

    /// Deletes a nested bucket with its contents.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::IncompatibleValue`] if the key has a value, [`Error::Corrupt`].
    pub fn delete_bucket(&mut self, name: impl AsRef<[u8]>) -> Result<()> {
        let name = name.as_ref();
        let tx = &mut *self.tx;
        let tree =
            tx.open_tree(self.tree, name)?.ok_or_else(|| Error::BucketNotFound { name: name.to_vec() })?;
        let pages = collect::pages_of(&tx.memory, &tx.trees, tree)?;
        tx.trees[self.tree].remove(&mut tx.memory, name, BUCKET_FLAG)?;
        tx.trees[self.tree].children.remove(name);
        tx.freed.extend(pages);
        Ok(())
    }

    /// The sequence number of the bucket.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.tx.trees[self.tree].sequence
    }

    /// Sets the sequence number.
    pub fn set_sequence(&mut self, sequence: u64) {
        let tree = &mut self.tx.trees[self.tree];
        tree.sequence = sequence;
        tree.dirty = true;
    }

    /// Increments the sequence number and returns it.
    pub fn next_sequence(&mut self) -> u64 {
        self.set_sequence(self.sequence() + 1);
        self.sequence()
    }

    /// Sets the fill factor of pages that are split in this transaction: 0.1 to 1.0, default 0.5. Use a higher value
    /// for ascending keys.
    pub fn set_fill_percent(&mut self, fill: f64) {
        self.tx.trees[self.tree].fill_percent = fill;
    }

    /// Lets entries share a leaf only if they fit into one page, in this transaction. Changes of its neighbours then do not copy a
    /// large value, but the rest of its last page stays unused. By default, a leaf has at least two entries, as in bbolt.
    pub fn isolate_large_values(&mut self) {
        self.tx.trees[self.tree].isolates_large = true;
    }

    /// Read-only access to the same bucket.
    #[must_use]
    pub fn as_bucket(&self) -> Bucket<'_> {
        Bucket::opened(&self.tx.memory, &self.tx.trees, &self.tx.trees[self.tree])
    }

    /// Creates a read-only cursor.
    #[must_use]
    pub fn cursor(&self) -> Cursor<'_> {
        self.as_bucket().cursor()
    }

    /// Creates a cursor that can delete entries.
    #[must_use]
    pub fn cursor_mut(&mut self) -> CursorMut<'_> {
        CursorMut::new(self.reborrow())
    }

    fn reborrow(&mut self) -> BucketMut<'_> {
        BucketMut { tx: self.tx, tree: self.tree }
    }

    pub(crate) fn into_bucket(self, name: &[u8]) -> Result<BucketMut<'tx>> {
        match self.tx.open_tree(self.tree, name)? {
            Some(tree) => Ok(BucketMut { tx: self.tx, tree }),
            None => Err(Error::BucketNotFound { name: name.to_vec() }),
        }
    }

    fn into_new_bucket(self, name: &[u8]) -> Result<BucketMut<'tx>> {
        if name.is_empty() {
            return Err(Error::BucketNameEmpty);
        }
        if name.len() > MAX_KEY_SIZE {
            return Err(Error::KeyTooLarge { len: name.len() });
        }
        let tx = self.tx;
        tx.check_vacant(self.tree, name)?;
        // The commit replaces this placeholder by the header of the bucket.
        tx.trees[self.tree].put(&mut tx.memory, name, &[0; 16], BUCKET_FLAG)?;
        let tree = tx.adopt(self.tree, Tree::new(name.to_vec(), Root::New, 0));
        Ok(BucketMut { tx, tree })
    }
}
