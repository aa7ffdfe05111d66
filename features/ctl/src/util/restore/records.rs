//! Reads the buckets of a damaged database, and drops the records with which no member would start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_bolt::{MAX_KEY_SIZE, RawContent, RawElement, RawFile, RawPage};
use stanchion_disk::Disk;
use stanchion_mvcc::schema::{self, ReadRecords, Table, WriteRecords as _};
use stanchion_mvcc::{RecordEditor, Store, StoreOptions};
use stanchion_replica::version::Version;

use crate::util::log;

/// Key and value.
pub(super) type Record = (Vec<u8>, Vec<u8>);

/// The first revision that no store can have.
pub(super) const REVISION_END: i64 = 1 << 62;

/// The readable records of a tree. The order of their keys may be damaged, so nothing relies on it.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) found: Vec<Record>,
    /// The cause of a loss.
    pub(super) fault: Option<String>,
}

impl Records {
    /// Reads the tree below `root`.
    pub(super) fn read(file: &RawFile, root: Result<RawPage, String>) -> Records {
        let (mut records, mut todo, mut seen) = (Records::default(), vec![root], BTreeSet::new());
        while let Some(page) = todo.pop() {
            let page = page.inspect_err(|cause| records.fault = Some(cause.clone()));
            for element in page.iter().flat_map(RawPage::each_element) {
                match element {
                    Ok(RawElement { content: RawContent::Page(child), .. }) if seen.insert(child) => {
                        todo.push(file.page(child).map_err(|cause| cause.to_string()));
                    }
                    Ok(RawElement {
                        key,
                        content: RawContent::Value(bytes) | RawContent::Bucket { bytes, .. },
                    }) if (1..=MAX_KEY_SIZE).contains(&key.len()) => {
                        records.found.push((key.to_vec(), bytes.to_vec()));
                    }
                    Ok(_) => records.fault = Some("a page has an invalid element".to_owned()),
                    Err(cause) => records.fault = Some(cause.to_string()),
                }
            }
        }
        records
    }

    /// Adds the missing leases, users or roles from other pages. A former lease only expires again. A former user or role could
    /// grant wrong access, so it needs `includes_access`, and all its copies must be equal.
    pub(super) fn add_free(
        &mut self,
        table: Table,
        pages: impl Iterator<Item = RawPage>,
        includes_access: bool,
    ) {
        if ![Table::Lease, Table::AuthUsers, Table::AuthRoles].contains(&table) {
            return;
        }
        let mut free: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>> = BTreeMap::new();
        for page in pages {
            for RawElement { key, content } in page.each_element().flatten() {
                if let RawContent::Value(value) = content
                    && belongs_to(table, key, value)
                {
                    free.entry(key.to_vec()).or_default().insert(value.to_vec());
                }
            }
        }
        self.found.iter().for_each(|(key, _)| _ = free.remove(key));
        for (key, mut values) in free {
            let fields = [("bucket", table.name().into()), ("key", key.escape_ascii().to_string().into())];
            match (table, values.len(), includes_access) {
                (Table::Lease, ..) => {}
                (_, 1, true) => log::info("took a record from a free page", &fields),
                (_, 1, false) => {
                    log::warn("only a free page has a record; --include-free-pages takes it", &fields);
                    continue;
                }
                _ => {
                    log_loss(table, &key);
                    continue;
                }
            }
            self.found.extend(values.pop_first().map(|value| (key, value)));
        }
    }

    /// The stored form of a bucket in this list of buckets. One byte of its name may be wrong.
    pub(super) fn bucket(&self, table: Table) -> Option<&[u8]> {
        let name = table.name().as_bytes();
        let distance = |key: &[u8]| key.iter().zip(name).filter(|(a, b)| a != b).count();
        let similar = self.found.iter().filter(|(key, _)| key.len() == name.len() && distance(key) <= 1);
        similar.min_by_key(|(key, _)| distance(key)).map(|(_, stored)| &stored[..])
    }
}

/// Removes and logs the unreadable records outside of the bucket `meta`. Returns the applied index, if it is readable.
pub(super) fn drop_unreadable(disk: &Arc<dyn Disk>, path: &Path) -> stanchion_mvcc::Result<Option<u64>> {
    let mut editor = RecordEditor::open(disk.clone(), path, None)?;
    for table in Table::ALL.into_iter().filter(|table| ![Table::Key, Table::Meta].contains(table)) {
        for (key, value) in editor.records(table)? {
            if !is_readable(table, &key, &value) {
                log_loss(table, &key);
                editor.delete_record(table, &key);
            }
        }
    }
    keep_administration(&mut editor)?;
    let applied = schema::applied(&editor).ok().map(|applied| applied.index);
    editor.commit().map(|()| applied)
}

/// Makes sure that the member loads the remaining users, and that an operator can correct them.
fn keep_administration(editor: &mut RecordEditor) -> stanchion_mvcc::Result<()> {
    if schema::auth_revision(editor)? == 0 {
        schema::put_auth_revision(editor, 1);
    }
    let users = schema::users(editor)?;
    let was_enabled = schema::auth_enabled(editor)?;
    let is_enabled = was_enabled && users.iter().flat_map(|user| &user.roles).any(|role| role == "root");
    if was_enabled && !is_enabled {
        schema::put_auth_enabled(editor, false);
    }
    if !is_enabled && (was_enabled || !users.is_empty()) {
        let remedy = "if it was on, check the user root, and run `auth enable` before clients connect";
        log::warn("access control is off", &[("remedy", remedy.into())]);
    }
    Ok(())
}

/// Logs each key with a missing lease. If it is a lock, nothing would release it.
pub(super) fn log_lost_leases(disk: &Arc<dyn Disk>, path: &Path) -> stanchion_mvcc::Result<()> {
    let options = StoreOptions { read_only: true, ..StoreOptions::default() };
    let (store, recovered) = Store::open(disk.clone(), path, &options)?;
    let leases: BTreeSet<i64> = schema::leases(&store.read())?.iter().map(|lease| lease.id).collect();
    for orphan in recovered.lease_keys.iter().filter(|it| !leases.contains(&it.lease)) {
        let key = orphan.key.escape_ascii().to_string();
        log::warn("a key has lost its lease, and stays until you delete it", &[("key", key.into())]);
    }
    Ok(())
}

pub(super) fn log_loss(table: Table, key: &[u8]) {
    let key = key.escape_ascii().to_string();
    log::warn("a record is lost", &[("bucket", table.name().into()), ("key", key.into())]);
}

/// A bucket with only this key and value.
struct OneRecord(Bytes, Bytes);

impl ReadRecords for OneRecord {
    fn record(&self, _: Table, key: &[u8]) -> stanchion_mvcc::Result<Option<Bytes>> {
        Ok((self.0 == key).then(|| self.1.clone()))
    }

    fn records(&self, _: Table) -> stanchion_mvcc::Result<Vec<(Bytes, Bytes)>> {
        Ok(vec![(self.0.clone(), self.1.clone())])
    }
}

/// The revision in the record of a compaction; 0 for other records of the bucket `meta`, and `None` if it is unreadable.
pub(super) fn compact_revision(key: &[u8], value: &[u8]) -> Option<i64> {
    let record = &OneRecord(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
    let found = schema::scheduled_compaction(record).ok()?.or(schema::finished_compaction(record).ok()?);
    Some(found.unwrap_or(0)).filter(|main| (0..REVISION_END).contains(main))
}

/// Whether a record on a page of an unknown bucket has the form of a lease, a user or a role.
fn belongs_to(table: Table, key: &[u8], value: &[u8]) -> bool {
    // A role can be decoded as a user without options and without a bcrypt hash.
    let is_user = || {
        schema::users(&OneRecord(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))
            .is_ok_and(|it| it[0].no_password.is_some() || it[0].password.starts_with(b"$2"))
    };
    (1..=MAX_KEY_SIZE).contains(&key.len())
        && is_readable(table, key, value)
        && (table == Table::Lease || is_user() == (table == Table::AuthUsers))
}

/// Whether a record can be decoded, has a possible value, and has the name or the id of its key.
pub(super) fn is_readable(table: Table, key: &[u8], value: &[u8]) -> bool {
    let record = &OneRecord(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
    let is_text = |name: &Bytes| str::from_utf8(name).is_ok();
    let is_key = |name: &Bytes| name == key && is_text(name);
    // A later minor release may be right, and the restore refuses it.
    let is_version = |text: Option<String>| {
        text.is_none_or(|it| Version::parse(&it).is_some_and(|it| it.major == Version::LOWEST.major))
    };
    match table {
        Table::Lease => schema::leases(record).is_ok_and(|it| it[0].id != 0 && key == it[0].id.to_be_bytes()),
        Table::AuthUsers => {
            schema::users(record).is_ok_and(|it| is_key(&it[0].name) && it[0].roles.iter().all(is_text))
        }
        Table::AuthRoles => schema::roles(record).is_ok_and(|it| is_key(&it[0].name)),
        Table::Auth => schema::auth_revision(record).is_ok(),
        Table::Alarm => schema::alarms(record).is_ok(),
        Table::Cluster => {
            schema::cluster_version(record).is_ok_and(is_version) && schema::downgrade(record).is_ok()
        }
        Table::Meta => {
            schema::applied(record).is_ok()
                && schema::storage_version(record).is_ok_and(is_version)
                && compact_revision(key, value).is_some()
        }
        // The restore replaces the members.
        _ => true,
    }
}
