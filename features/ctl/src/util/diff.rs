//! `snapshot diff`: lists the keys, users, roles and leases in which two databases differ.
//!
//! Members that go on applying entries give snapshots of different states. A difference counts only if later entries cannot
//! explain it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::Path;

use ring::digest::{SHA256, digest};
use stanchion_mvcc::{KeyRange, KeyValueRef, RangeOptions, ReadTxn, Store, StoreOptions, schema};

use super::file::{check_is_store, stat, store_error};
use super::{Context, error};
use crate::failure::Failure;

/// Number of keys in one read.
const PAGE_KEYS: usize = 1000;

/// The kind and the name of an item.
type Name = (&'static str, Vec<u8>);
type Items = BTreeMap<Name, Item>;

#[derive(Debug, PartialEq, Eq)]
struct Item {
    text: String,
    /// The last revision of a key; 0 for other items.
    revision: i64,
    /// The lease of a key; 0 for other items.
    lease: i64,
}

impl From<String> for Item {
    fn from(text: String) -> Item {
        Item { text, revision: 0, lease: 0 }
    }
}

/// One of the two databases.
struct Side<'a> {
    path: &'a Path,
    store: Store,
    auth_revision: u64,
    /// The revision of its keys in `items`.
    revision: i64,
    items: Items,
    /// The leases of these keys.
    attached: BTreeSet<Name>,
}

pub(super) fn run(context: &mut Context, files: [&OsStr; 2]) -> Result<(), Failure> {
    let paths = files.map(Path::new);
    let stores = [open(context, paths[0])?, open(context, paths[1])?];
    let is_same_entry = stores[0].applied().index == stores[1].applied().index;
    let common = stores[0].revision().min(stores[1].revision());
    let is_comparable = !is_same_entry && stores.iter().all(|store| store.compact_revision() <= common);
    let mut sides = Vec::new();
    for (path, store) in paths.into_iter().zip(stores) {
        let (index, revision) =
            (store.applied().index, if is_comparable { common } else { store.revision() });
        context.out.line(format_args!("{}: entry {index}, keys at revision {revision}", path.display()));
        let unreadable = |cause| store_error(path, &cause);
        let auth_revision = schema::auth_revision(&store.read()).map_err(unreadable)?;
        let items = items(&store.read(), revision).map_err(unreadable)?;
        let attached = items.values().map(|item| lease_name(item.lease)).collect();
        sides.push(Side { path, store, auth_revision, revision, items, attached });
    }
    let newer = usize::from(sides[1].store.applied().index > sides[0].store.applied().index);
    let (later, differing): (BTreeSet<_>, BTreeSet<_>) = differences(&sides[0].items, &sides[1].items)
        .into_iter()
        .partition(|name| !is_same_entry && may_be_later(name, &sides[1 - newer], &sides[newer]));
    for name in &differing {
        context.out.line(format_args!("{} \"{}\"", name.0, name.1.escape_ascii()));
        for side in &sides {
            let text = side.items.get(name).map_or("missing", |item| &item.text);
            context.out.line(format_args!("  {}: {text}", side.path.display()));
        }
    }
    for (at, Side { path, store, revision, items: compared, .. }) in sides.iter().enumerate() {
        let newest = (store.revision() > *revision).then(|| items(&store.read(), store.revision()));
        let newest = newest.transpose().map_err(|cause| store_error(path, &cause))?;
        let mut changes = differences(compared, newest.as_ref().unwrap_or(compared));
        changes.extend(later.iter().filter(|_| at == newer));
        if !changes.is_empty() {
            context.out.line(format_args!("only {} has later changes:", path.display()));
        }
        for (kind, name) in changes {
            context.out.line(format_args!("  {kind} \"{}\"", name.escape_ascii()));
        }
    }
    match differing.len() {
        0 => Ok(()),
        count => Err(error(format_args!("differences: {count}"))),
    }
}

/// Whether the entries that only `newer` has can explain the difference in an item.
fn may_be_later(name: &Name, older: &Side<'_>, newer: &Side<'_>) -> bool {
    match name.0 {
        // A compaction has removed the common revision.
        "key" => {
            newer.revision > older.revision
                && newer.items.get(name).is_none_or(|key| key.revision > older.revision)
        }
        // The revocation of a lease deletes its keys, and its grant precedes them.
        "lease" => {
            let has_keys = older.attached.contains(name);
            match (older.items.contains_key(name), newer.items.contains_key(name)) {
                (true, true) => false,
                (true, false) => newer.store.revision() > older.revision || !has_keys,
                (false, _) => !has_keys,
            }
        }
        // `auth enable` is the only change that keeps the auth revision.
        kind => {
            newer.auth_revision > older.auth_revision
                || kind == "setting"
                    && newer.auth_revision == older.auth_revision
                    && newer.items.contains_key(&auth_revision_name())
        }
    }
}

fn lease_name(id: i64) -> Name {
    ("lease", format!("{id:x}").into_bytes())
}

/// An item that exists while access control is on.
fn auth_revision_name() -> Name {
    ("setting", b"auth revision".to_vec())
}

fn differences<'a>(one: &'a Items, other: &'a Items) -> BTreeSet<&'a Name> {
    one.keys().chain(other.keys()).filter(|name| one.get(name) != other.get(name)).collect()
}

fn open(context: &Context, path: &Path) -> Result<Store, Failure> {
    stat(&*context.disk, path)?;
    check_is_store(context, path)?;
    let options = StoreOptions { read_only: true, ..StoreOptions::default() };
    Ok(Store::open(context.disk.clone(), path, &options).map_err(|cause| store_error(path, &cause))?.0)
}

/// Describes the keys at `revision`, and the current records. Values appear as hashes, because they may be secret.
fn items(from: &ReadTxn, revision: i64) -> stanchion_mvcc::Result<Items> {
    // The empty key belongs to no client. A restore writes it to skip revisions.
    let (mut items, mut start) = (Items::new(), vec![0]);
    let options = RangeOptions { revision, limit: PAGE_KEYS, ..RangeOptions::default() };
    loop {
        let page = from.range(KeyRange { start: &start, ..KeyRange::ALL }, &options)?;
        // The store has decoded each row when it was opened.
        for pair in page.rows.iter().filter_map(|row| KeyValueRef::decode(row).ok()) {
            let KeyValueRef { key, create_revision, mod_revision, version, value, lease } = pair;
            let (len, hash) = (value.len(), hex::encode(&digest(&SHA256, value).as_ref()[..8]));
            let text = format!(
                "{len} bytes with SHA-256 {hash}, revision {mod_revision}, created {create_revision}, version {version}, \
                 lease {lease:x}"
            );
            items.insert(("key", key.to_vec()), Item { text, revision: mod_revision, lease });
            start = [key, &[0]].concat();
        }
        if !page.more {
            break;
        }
    }
    items.insert(("setting", b"auth enabled".to_vec()), schema::auth_enabled(from)?.to_string().into());
    if schema::auth_enabled(from)? {
        items.insert(auth_revision_name(), schema::auth_revision(from)?.to_string().into());
    }
    for user in schema::users(from)? {
        items.insert(
            ("user", user.name.to_vec()),
            format!("roles [{}]", user.roles.join(&b", "[..]).escape_ascii()).into(),
        );
    }
    for role in schema::roles(from)? {
        let permissions = role.permissions.iter().map(|it| {
            let kind =
                ["read", "write", "readwrite"].get(it.kind.cast_unsigned() as usize).unwrap_or(&"unknown");
            format!("{kind} \"{}\" to \"{}\"", it.key.escape_ascii(), it.range_end.escape_ascii())
        });
        let permissions = Vec::from_iter(permissions.collect::<BTreeSet<_>>());
        items
            .insert(("role", role.name.to_vec()), format!("permissions [{}]", permissions.join(", ")).into());
    }
    for lease in schema::leases(from)? {
        items.insert(lease_name(lease.id), format!("TTL {} s", lease.ttl).into());
    }
    Ok(items)
}
