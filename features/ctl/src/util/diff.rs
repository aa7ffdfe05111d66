//! `snapshot diff`: lists the keys, users, roles and leases in which two databases differ.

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
/// A description of each item.
type Items = BTreeMap<Name, String>;

pub(super) fn run(context: &mut Context, files: [&OsStr; 2]) -> Result<(), Failure> {
    let paths = files.map(Path::new);
    let stores = [open(context, paths[0])?, open(context, paths[1])?];
    // Members that go on applying entries give snapshots of different states.
    let is_same_entry = stores[0].applied().index == stores[1].applied().index;
    let common = stores[0].revision().min(stores[1].revision());
    let is_comparable = !is_same_entry && stores.iter().all(|store| store.compact_revision() <= common);
    let mut sides = Vec::new();
    for (path, store) in paths.into_iter().zip(&stores) {
        let (index, revision) =
            (store.applied().index, if is_comparable { common } else { store.revision() });
        context.out.line(format_args!("{}: entry {index}, keys at revision {revision}", path.display()));
        sides.push(items(&store.read(), revision).map_err(|cause| store_error(path, &cause))?);
    }
    let differing = differences(&sides[0], &sides[1]);
    for name in &differing {
        context.out.line(format_args!("{} \"{}\"", name.0, name.1.escape_ascii()));
        for (path, side) in paths.into_iter().zip(&sides) {
            context.out.line(format_args!(
                "  {}: {}",
                path.display(),
                side.get(name).map_or("missing", String::as_str)
            ));
        }
    }
    for ((path, store), compared) in paths.into_iter().zip(&stores).zip(&sides) {
        if is_comparable && store.revision() > common {
            let newest = items(&store.read(), store.revision()).map_err(|cause| store_error(path, &cause))?;
            context.out.line(format_args!("only {} has later changes:", path.display()));
            for (kind, name) in differences(compared, &newest) {
                context.out.line(format_args!("  {kind} \"{}\"", name.escape_ascii()));
            }
        }
    }
    match differing.len() {
        0 => Ok(()),
        count => Err(error(format_args!("differences: {count}"))),
    }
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
            items.insert(("key", key.to_vec()), text);
            start = [key, &[0]].concat();
        }
        if !page.more {
            break;
        }
    }
    items.insert(("setting", b"auth enabled".to_vec()), schema::auth_enabled(from)?.to_string());
    if schema::auth_enabled(from)? {
        items.insert(("setting", b"auth revision".to_vec()), schema::auth_revision(from)?.to_string());
    }
    for user in schema::users(from)? {
        items.insert(
            ("user", user.name.to_vec()),
            format!("roles [{}]", user.roles.join(&b", "[..]).escape_ascii()),
        );
    }
    for role in schema::roles(from)? {
        let permissions = role.permissions.iter().map(|it| {
            let kind =
                ["read", "write", "readwrite"].get(it.kind.cast_unsigned() as usize).unwrap_or(&"unknown");
            format!("{kind} \"{}\" to \"{}\"", it.key.escape_ascii(), it.range_end.escape_ascii())
        });
        let permissions = Vec::from_iter(permissions.collect::<BTreeSet<_>>());
        items.insert(("role", role.name.to_vec()), format!("permissions [{}]", permissions.join(", ")));
    }
    for lease in schema::leases(from)? {
        items.insert(("lease", format!("{:x}", lease.id).into_bytes()), format!("TTL {} s", lease.ttl));
    }
    Ok(items)
}
