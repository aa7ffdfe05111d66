//! Adapters for the compared stores. All commits are durable, all rows fit into the caches, and nothing is compressed.

use std::path::Path;

use futures_util::future::try_join_all;
use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
use surrealkv::{Durability, LSMIterator as _, Mode};
use tokio::runtime::{Builder, Runtime};

use crate::Outcome;
use crate::figures::once;

pub type Key = [u8; 24];
pub type Pair = (Key, [u8; 150]);

/// Size of a cache in bytes. It is the default of redb.
const CACHE_SIZE: u64 = 1 << 30;

pub trait Engine: Sync {
    /// Writes rows in one commit.
    fn put(&self, rows: &[Pair]) -> Outcome<()>;
    /// Awaits one commit for each row. Returns the milliseconds for all, or NaN if the library has no async calls.
    fn put_in_tasks(&self, _tasks: usize, _rows: &[Pair]) -> Outcome<f64> {
        Ok(f64::NAN)
    }
    /// Deletes keys in one commit.
    fn delete(&self, keys: &[Key]) -> Outcome<()>;
    /// Looks up keys in one snapshot. Returns the number of found rows.
    fn get(&self, keys: &[Key]) -> Outcome<usize>;
    /// Reads up to `rows` rows from each of these keys on, in one snapshot. Returns their number.
    fn scan(&self, starts: &[Key], rows: usize) -> Outcome<usize>;
    fn close(self: Box<Self>) -> Outcome<()> {
        Ok(())
    }
}

/// Reads both ends of a value, so that every library must load it. Counts it as one row.
fn seen(value: &[u8]) -> usize {
    usize::from(std::hint::black_box(value.first().zip(value.last()).map(|(a, b)| a ^ b)).is_some())
}

/// Divides `rows` among futures on this thread. Returns the milliseconds for all.
fn in_tasks(
    runtime: &Runtime,
    tasks: usize,
    rows: &[Pair],
    put: impl AsyncFn(&Pair) -> Outcome<()>,
) -> Outcome<f64> {
    let tasks = rows.chunks(rows.len().div_ceil(tasks)).map(async |rows| {
        for row in rows {
            put(row).await?;
        }
        Ok(())
    });
    Ok(once(|| runtime.block_on(try_join_all(tasks)).map(drop))?[0])
}

pub struct Ours(stanchion_store::Store);

impl Ours {
    pub fn open(dir: &Path) -> Outcome<Self> {
        Ok(Self(stanchion_store::Store::open(dir.join("db"))?))
    }
}

impl Engine for Ours {
    fn put(&self, rows: &[Pair]) -> Outcome<()> {
        Ok(self.0.update(|txn| rows.iter().try_for_each(|(key, value)| txn.put(key, value)))?)
    }

    fn put_in_tasks(&self, tasks: usize, rows: &[Pair]) -> Outcome<f64> {
        let runtime = Builder::new_current_thread().build()?;
        in_tasks(&runtime, tasks, rows, async |(key, value)| {
            Ok(self.0.put_async(key, value).await.map(drop)?)
        })
    }

    fn delete(&self, keys: &[Key]) -> Outcome<()> {
        Ok(self.0.update(|txn| keys.iter().try_for_each(|key| txn.delete(key).map(drop)))?)
    }

    fn get(&self, keys: &[Key]) -> Outcome<usize> {
        let snapshot = self.0.snapshot();
        keys.iter().map(|key| Ok(snapshot.get(key)?.map_or(0, |entry| seen(&entry.value)))).sum()
    }

    fn scan(&self, starts: &[Key], rows: usize) -> Outcome<usize> {
        let snapshot = self.0.snapshot();
        let entries = starts.iter().flat_map(|start| snapshot.range(start..).take(rows));
        entries.map(|entry| Ok(seen(&entry?.value))).sum()
    }
}

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");

pub struct Redb(redb::Database);

impl Redb {
    pub fn open(dir: &Path) -> Outcome<Self> {
        Ok(Self(redb::Database::create(dir.join("db"))?))
    }

    fn write(
        &self,
        work: impl FnOnce(&mut redb::Table<'_, &'static [u8], &'static [u8]>) -> redb::Result,
    ) -> Outcome<()> {
        let txn = self.0.begin_write()?;
        work(&mut txn.open_table(TABLE)?)?;
        Ok(txn.commit()?)
    }
}

impl Engine for Redb {
    fn put(&self, rows: &[Pair]) -> Outcome<()> {
        self.write(|table| {
            rows.iter().try_for_each(|(key, value)| table.insert(&key[..], &value[..]).map(drop))
        })
    }

    fn delete(&self, keys: &[Key]) -> Outcome<()> {
        self.write(|table| keys.iter().try_for_each(|key| table.remove(&key[..]).map(drop)))
    }

    fn get(&self, keys: &[Key]) -> Outcome<usize> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        keys.iter().map(|key| Ok(table.get(&key[..])?.map_or(0, |value| seen(value.value())))).sum()
    }

    fn scan(&self, starts: &[Key], rows: usize) -> Outcome<usize> {
        let (table, mut found) = (self.0.begin_read()?.open_table(TABLE)?, 0);
        for start in starts {
            for entry in table.range(&start[..]..)?.take(rows) {
                found += seen(entry?.1.value());
            }
        }
        Ok(found)
    }
}

pub struct Fjall {
    table: fjall::Keyspace,
    db: fjall::Database,
}

impl Fjall {
    pub fn open(dir: &Path) -> Outcome<Self> {
        let db = fjall::Database::builder(dir).cache_size(CACHE_SIZE).open()?;
        let options = || fjall::KeyspaceCreateOptions::default().expect_point_read_hits(true);
        Ok(Self { table: db.keyspace("rows", options)?, db })
    }

    fn write(&self, work: impl FnOnce(&mut fjall::OwnedWriteBatch)) -> Outcome<()> {
        let mut batch = self.db.batch().durability(Some(fjall::PersistMode::SyncData));
        work(&mut batch);
        Ok(batch.commit()?)
    }
}

impl Engine for Fjall {
    fn put(&self, rows: &[Pair]) -> Outcome<()> {
        self.write(|batch| {
            rows.iter().for_each(|(key, value)| batch.insert(&self.table, &key[..], &value[..]))
        })
    }

    fn delete(&self, keys: &[Key]) -> Outcome<()> {
        self.write(|batch| keys.iter().for_each(|key| batch.remove(&self.table, &key[..])))
    }

    fn get(&self, keys: &[Key]) -> Outcome<usize> {
        keys.iter().map(|key| Ok(self.table.get(key)?.map_or(0, |value| seen(&value)))).sum()
    }

    fn scan(&self, starts: &[Key], rows: usize) -> Outcome<usize> {
        let entries = starts.iter().flat_map(|start| self.table.range(&start[..]..).take(rows));
        entries.map(|entry| Ok(seen(&entry.into_inner()?.1))).sum()
    }
}

/// Without versions, which are an option.
pub struct Surreal {
    tree: surrealkv::Tree,
    runtime: Runtime,
}

impl Surreal {
    pub fn open(dir: &Path) -> Outcome<Self> {
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        let builder =
            surrealkv::TreeBuilder::new().with_path(dir.join("db")).with_block_cache_capacity(CACHE_SIZE);
        Ok(Self { tree: runtime.block_on(async { builder.without_compression().build() })?, runtime })
    }

    async fn write(
        &self,
        work: impl FnOnce(&mut surrealkv::Transaction) -> surrealkv::Result<()>,
    ) -> Outcome<()> {
        let mut txn = self.tree.begin_with_mode(Mode::WriteOnly)?.with_durability(Durability::Immediate);
        work(&mut txn)?;
        Ok(txn.commit().await?)
    }
}

impl Engine for Surreal {
    fn put(&self, rows: &[Pair]) -> Outcome<()> {
        self.runtime.block_on(
            self.write(|txn| rows.iter().try_for_each(|(key, value)| txn.set(&key[..], &value[..]))),
        )
    }

    fn put_in_tasks(&self, tasks: usize, rows: &[Pair]) -> Outcome<f64> {
        in_tasks(&self.runtime, tasks, rows, async |(key, value)| {
            self.write(|txn| txn.set(&key[..], &value[..])).await
        })
    }

    fn delete(&self, keys: &[Key]) -> Outcome<()> {
        self.runtime.block_on(self.write(|txn| keys.iter().try_for_each(|key| txn.delete(&key[..]))))
    }

    fn get(&self, keys: &[Key]) -> Outcome<usize> {
        let txn = self.tree.begin_with_mode(Mode::ReadOnly)?;
        keys.iter().map(|key| Ok(txn.get(&key[..])?.map_or(0, |value| seen(&value)))).sum()
    }

    fn scan(&self, starts: &[Key], rows: usize) -> Outcome<usize> {
        let (txn, mut found) = (self.tree.begin_with_mode(Mode::ReadOnly)?, 0);
        for start in starts {
            let mut cursor = txn.scan(&start[..]..)?;
            for n in 0..rows {
                if !if n == 0 { cursor.seek_first()? } else { cursor.next()? } {
                    break;
                }
                found += seen(&cursor.value()?);
            }
        }
        Ok(found)
    }

    fn close(self: Box<Self>) -> Outcome<()> {
        let Self { tree, runtime } = *self;
        Ok(runtime.block_on(async move { tree.close().await })?)
    }
}
