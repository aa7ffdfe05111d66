//! Adapters for the compared engines: one table, one durable commit per batch, reads in one transaction.
//!
//! The settings fit the workload: durable commits, and enough address space or cache.

use std::borrow::Cow;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
use stanchion_disk::RealDisk;

use crate::Outcome;

/// Address space in bytes, for engines that need a limit.
const MAP_SIZE: usize = 8 << 30;
/// Size of a cache in bytes that holds all rows. It is the default of redb.
const CACHE_SIZE: u64 = 1 << 30;

pub trait Engine {
    /// Writes rows in one durable commit.
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()>;
    /// Deletes keys in one durable commit.
    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()>;
    /// Looks up keys in one read transaction. Returns the number of value bytes.
    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64>;
    /// Reads `rows` rows from each of these keys on. Returns the number of key and value bytes.
    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64>;
}

/// Reads both ends of a value, so that every engine must load it. Returns its length.
fn seen(value: &[u8]) -> u64 {
    std::hint::black_box(value.first().zip(value.last()).map(|(a, b)| a ^ b));
    value.len() as u64
}

pub struct Bolt {
    db: stanchion_bolt::Db,
    fill_percent: f64,
}

impl Bolt {
    pub fn open(dir: &Path, fill_percent: f64) -> Outcome<Self> {
        let options = stanchion_bolt::Options { initial_map_size: MAP_SIZE as u64, ..Default::default() };
        let db = stanchion_bolt::Db::open(Arc::new(RealDisk), dir.join("db"), options)?;
        Ok(Self { db, fill_percent })
    }
}

impl Engine for Bolt {
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()> {
        let mut tx = self.db.begin_write()?;
        let mut bucket = tx.create_bucket_if_not_exists("key")?;
        bucket.set_fill_percent(self.fill_percent);
        for (key, value) in rows {
            bucket.put(key, value)?;
        }
        Ok(tx.commit()?)
    }

    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()> {
        let mut tx = self.db.begin_write()?;
        let mut bucket = tx.bucket_mut("key")?;
        for key in keys {
            bucket.delete(key)?;
        }
        Ok(tx.commit()?)
    }

    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64> {
        let tx = self.db.begin_read()?;
        let bucket = tx.bucket("key")?.ok_or("no bucket")?;
        let mut bytes = 0;
        for key in keys {
            bytes += bucket.get(key)?.map_or(0, seen);
        }
        Ok(bytes)
    }

    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64> {
        let tx = self.db.begin_read()?;
        let bucket = tx.bucket("key")?.ok_or("no bucket")?;
        let mut bytes = 0;
        for from in from {
            for entry in bucket.range::<&[u8], _>(from.as_slice()..).take(rows) {
                let (key, value) = entry?;
                bytes += key.len() as u64 + value.map_or(0, seen);
            }
        }
        Ok(bytes)
    }
}

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("key");

pub struct Redb(redb::Database);

impl Redb {
    pub fn open(dir: &Path) -> Outcome<Self> {
        Ok(Self(redb::Database::create(dir.join("redb"))?))
    }
}

impl Engine for Redb {
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()> {
        let tx = self.0.begin_write()?;
        {
            let mut table = tx.open_table(TABLE)?;
            for (key, value) in rows {
                table.insert(key.as_slice(), value.as_slice())?;
            }
        }
        Ok(tx.commit()?)
    }

    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()> {
        let tx = self.0.begin_write()?;
        {
            let mut table = tx.open_table(TABLE)?;
            for key in keys {
                table.remove(key.as_slice())?;
            }
        }
        Ok(tx.commit()?)
    }

    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        let mut bytes = 0;
        for key in keys {
            bytes += table.get(key.as_slice())?.map_or(0, |v| seen(v.value()));
        }
        Ok(bytes)
    }

    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        let mut bytes = 0;
        for from in from {
            for entry in table.range(from.as_slice()..)?.take(rows) {
                let (key, value) = entry?;
                bytes += key.value().len() as u64 + seen(value.value());
            }
        }
        Ok(bytes)
    }
}

type Lmdb = heed::Database<'static, heed::types::Bytes, heed::types::Bytes>;

pub struct Heed {
    env: heed::Env,
    table: Lmdb,
    put_flags: heed::PutFlags,
}

impl Heed {
    /// With ascending keys, a put appends without a search.
    pub fn open(dir: &Path, ascending: bool, flags: heed::EnvFlags) -> Outcome<Self> {
        // SAFETY: the directory was created for this run, and no other process opens it. No flag disables syncs or locks.
        let env = unsafe { heed::EnvOpenOptions::new().map_size(MAP_SIZE).flags(flags).open(dir)? };
        let opened = env.open_databases_and_commit(env.read_txn()?, |opener, tx| {
            opener.open_database(tx, None).map(heed::CommitOrAbort::<_, ()>::Commit)
        })?;
        let table = opened.unwrap_commit().ok_or("no table")?;
        let put_flags = if ascending { heed::PutFlags::APPEND } else { heed::PutFlags::empty() };
        Ok(Self { env, table, put_flags })
    }
}

impl Engine for Heed {
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()> {
        let mut tx = self.env.write_txn()?;
        for (key, value) in rows {
            self.table.put_with_flags(&mut tx, self.put_flags, &key, &value)?;
        }
        Ok(tx.commit()?)
    }

    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()> {
        let mut tx = self.env.write_txn()?;
        for key in keys {
            self.table.delete(&mut tx, &key)?;
        }
        Ok(tx.commit()?)
    }

    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64> {
        let tx = self.env.read_txn()?;
        let mut bytes = 0;
        for key in keys {
            bytes += self.table.get(&tx, key)?.map_or(0, seen);
        }
        Ok(bytes)
    }

    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64> {
        let tx = self.env.read_txn()?;
        let mut bytes = 0;
        for from in from {
            let bounds = (Bound::Included(from.as_slice()), Bound::Unbounded);
            for entry in self.table.range(&tx, &bounds)?.take(rows) {
                let (key, value) = entry?;
                bytes += key.len() as u64 + seen(value);
            }
        }
        Ok(bytes)
    }
}

pub struct Mdbx<K: libmdbx::DatabaseKind> {
    db: libmdbx::Database<K>,
    put_flags: libmdbx::WriteFlags,
}

impl<K: libmdbx::DatabaseKind> Mdbx<K> {
    /// With ascending keys, a put appends without a search.
    pub fn open(dir: &Path, ascending: bool) -> Outcome<Self> {
        let mode = libmdbx::Mode::ReadWrite(libmdbx::ReadWriteOptions {
            max_size: Some(MAP_SIZE as isize),
            growth_step: Some(16 << 20),
            ..Default::default()
        });
        let options = libmdbx::DatabaseOptions { mode, no_meminit: true, ..Default::default() };
        let put_flags = if ascending { libmdbx::WriteFlags::APPEND } else { libmdbx::WriteFlags::UPSERT };
        Ok(Self { db: libmdbx::Database::open_with_options(dir, options)?, put_flags })
    }
}

impl<K: libmdbx::DatabaseKind> Engine for Mdbx<K> {
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()> {
        let tx = self.db.begin_rw_txn()?;
        {
            let mut cursor = tx.cursor(&tx.open_table(None)?)?;
            for (key, value) in rows {
                cursor.put(&key, &value, self.put_flags)?;
            }
        }
        Ok(tx.commit().map(drop)?)
    }

    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()> {
        let tx = self.db.begin_rw_txn()?;
        let table = tx.open_table(None)?;
        for key in keys {
            tx.del(&table, key, None)?;
        }
        Ok(tx.commit().map(drop)?)
    }

    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64> {
        let tx = self.db.begin_ro_txn()?;
        let table = tx.open_table(None)?;
        let mut bytes = 0;
        for key in keys {
            bytes += tx.get::<Cow<'_, [u8]>>(&table, key)?.map_or(0, |value| seen(&value));
        }
        Ok(bytes)
    }

    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64> {
        let tx = self.db.begin_ro_txn()?;
        let mut cursor = tx.cursor(&tx.open_table(None)?)?;
        let mut bytes = 0;
        for from in from {
            for entry in cursor.iter_from::<Cow<'_, [u8]>, Cow<'_, [u8]>>(from).take(rows) {
                let (key, value) = entry?;
                bytes += key.len() as u64 + seen(&value);
            }
        }
        Ok(bytes)
    }
}

pub struct Fjall {
    table: fjall::Keyspace,
    db: fjall::Database,
    ingests: bool,
}

impl Fjall {
    /// With `ingests`, ascending rows go directly to a table, without the journal.
    pub fn open(dir: &Path, ingests: bool) -> Outcome<Self> {
        let db = fjall::Database::builder(dir).cache_size(CACHE_SIZE).open()?;
        let options = || fjall::KeyspaceCreateOptions::default().expect_point_read_hits(true);
        Ok(Self { table: db.keyspace("key", options)?, db, ingests })
    }

    fn batch(&self) -> fjall::OwnedWriteBatch {
        self.db.batch().durability(Some(fjall::PersistMode::SyncData))
    }
}

impl Engine for Fjall {
    fn put(&mut self, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Outcome<()> {
        if self.ingests {
            let mut ingestion = self.table.start_ingestion()?;
            for (key, value) in rows {
                ingestion.write(key, value)?;
            }
            return Ok(ingestion.finish()?);
        }
        let mut batch = self.batch();
        rows.for_each(|(key, value)| batch.insert(&self.table, key, value));
        Ok(batch.commit()?)
    }

    fn delete(&mut self, keys: &mut dyn Iterator<Item = Vec<u8>>) -> Outcome<()> {
        let mut batch = self.batch();
        keys.for_each(|key| batch.remove(&self.table, key));
        Ok(batch.commit()?)
    }

    fn get(&self, keys: &[Vec<u8>]) -> Outcome<u64> {
        let mut bytes = 0;
        for key in keys {
            bytes += self.table.get(key)?.map_or(0, |value| seen(&value));
        }
        Ok(bytes)
    }

    fn scan(&self, from: &[Vec<u8>], rows: usize) -> Outcome<u64> {
        let mut bytes = 0;
        for from in from {
            for entry in self.table.range(from.as_slice()..).take(rows) {
                let (key, value) = entry.into_inner()?;
                bytes += key.len() as u64 + seen(&value);
            }
        }
        Ok(bytes)
    }
}

/// Disk space of the files in a directory.
pub fn bytes_in(dir: &Path) -> Outcome<u64> {
    let mut bytes = 0;
    let mut paths: Vec<PathBuf> = vec![dir.to_path_buf()];
    while let Some(path) = paths.pop() {
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                paths.push(entry.path())
            } else {
                bytes += entry.metadata()?.blocks() * 512
            }
        }
    }
    Ok(bytes)
}
