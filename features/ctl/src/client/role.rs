//! The `role` commands: manage roles and their permissions.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use clap::{Args, Subcommand};
use stanchion_client::prefix_end;
use stanchion_client::proto::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest, Permission, PermissionType,
};

use crate::args::text;
use crate::client::arguments::{Interval, Surplus, bad_arguments, only};
use crate::client::global::Global;
use crate::client::print::{Done, RoleOf};
use crate::failure::Failure;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Role {
    /// Create a role
    #[command(after_help = "Example: role add reader")]
    Add(Name),
    /// Delete a role
    #[command(after_help = "Example: role delete reader")]
    Delete(Name),
    /// Show the permissions of a role
    #[command(after_help = "Example: role get reader")]
    Get(Name),
    /// Show the names of all roles
    #[command(after_help = "Example: role list")]
    List(Surplus),
    /// Grant a role the permission to read or write keys
    #[command(after_help = "Example: role grant-permission reader read config/ --prefix")]
    GrantPermission {
        /// The role, the permission (read, write or readwrite), and the key, or the first key and the exclusive
        /// end of a range
        #[arg(value_names = ["NAME", "TYPE", "KEY", "END"])]
        words: Vec<OsString>,
        #[command(flatten)]
        interval: Interval,
    },
    /// Revoke a role's permission for keys
    #[command(after_help = "Example: role revoke-permission reader config/ --prefix")]
    RevokePermission {
        /// The role, and the key, or the first key and the exclusive end of a range
        #[arg(value_names = ["NAME", "KEY", "END"])]
        words: Vec<OsString>,
        #[command(flatten)]
        interval: Interval,
    },
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Name {
    /// Name of the role
    #[arg(value_name = "NAME")]
    words: Vec<String>,
}

/// Returns the fields `key` and `range_end` of a permission from the arguments KEY and END.
fn range(interval: Interval, words: &[OsString]) -> Result<(Bytes, Bytes), Failure> {
    const OPEN: Bytes = Bytes::from_static(b"\0");
    let key = Bytes::copy_from_slice(words[0].as_bytes());
    let end = words.get(1).map(|end| Bytes::copy_from_slice(end.as_bytes()));
    match (interval.prefix, interval.from_key, end) {
        (true, true, _) => Err(bad_arguments("--from-key and --prefix flags are mutually exclusive")),
        // A permission cannot begin with the empty key.
        (prefix, from_key, _) if key.is_empty() => {
            Ok((OPEN, if prefix || from_key { OPEN } else { Bytes::new() }))
        }
        (true, _, Some(_)) => Err(bad_arguments("unexpected endkey argument with --prefix flag")),
        (_, true, Some(_)) => Err(bad_arguments("unexpected endkey argument with --from-key flag")),
        (true, ..) => Ok((key.clone(), prefix_end(&key))),
        (_, true, _) => Ok((key, OPEN)),
        (.., end) => Ok((key, end.unwrap_or_default())),
    }
}

impl Role {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        match self {
            Role::Add(Name { words }) => {
                let name = only(words, "role add command requires role name as its argument")?;
                let session = global.open_without_limit().await?;
                let header = session.call(&AuthRoleAddRequest { name: name.to_owned() }).await?.header;
                session.printer.print(&Done { header, text: format!("Role {name} created").into() })
            }
            Role::Delete(Name { words }) => {
                let name = only(words, "role delete command requires role name as its argument")?;
                let session = global.open_without_limit().await?;
                let header = session.call(&AuthRoleDeleteRequest { role: name.to_owned() }).await?.header;
                session.printer.print(&Done { header, text: format!("Role {name} deleted").into() })
            }
            Role::Get(Name { words }) => {
                let name = only(words, "role get command requires role name as its argument")?;
                let session = global.open_without_limit().await?;
                let answer = session.call(&AuthRoleGetRequest { role: name.to_owned() }).await?;
                session.printer.print(&RoleOf { name, answer })
            }
            Role::List(surplus) => {
                surplus.refuse("role list command requires no arguments")?;
                let session = global.open_without_limit().await?;
                session.printer.print(&session.call(&AuthRoleListRequest {}).await?)
            }
            Role::GrantPermission { words, interval } => grant(global, words, *interval).await,
            Role::RevokePermission { words, interval } => revoke(global, words, *interval).await,
        }
    }
}

async fn grant(global: &Global, words: &[OsString], interval: Interval) -> Result<(), Failure> {
    let [name, kind, keys @ ..] = words else { return Err(missing_words()) };
    if keys.is_empty() {
        return Err(missing_words());
    }
    let (name, kind) = (text("NAME", name)?, kind.to_string_lossy());
    let kind = match kind.to_uppercase().as_str() {
        "READ" => PermissionType::Read,
        "WRITE" => PermissionType::Write,
        "READWRITE" => PermissionType::Readwrite,
        _ => return Err(bad_arguments(format!("invalid permission type: {kind}"))),
    };
    let (key, range_end) = range(interval, keys)?;
    let session = global.open_without_limit().await?;
    let permission = Permission { perm_type: kind.into(), key, range_end };
    let request = AuthRoleGrantPermissionRequest { name: name.to_owned(), perm: Some(permission) };
    let header = session.call(&request).await?.header;
    session.printer.print(&Done { header, text: format!("Role {name} updated").into() })
}

fn missing_words() -> Failure {
    bad_arguments("role grant command requires role name, permission type, and key [endkey] as its argument")
}

async fn revoke(global: &Global, words: &[OsString], interval: Interval) -> Result<(), Failure> {
    let [name, keys @ ..] = words else { return Err(missing_key()) };
    if keys.is_empty() {
        return Err(missing_key());
    }
    let name = text("NAME", name)?;
    let (key, range_end) = range(interval, keys)?;
    let session = global.open_without_limit().await?;
    let end = range_end.clone();
    let request = AuthRoleRevokePermissionRequest { role: name.to_owned(), key, range_end };
    let header = session.call(&request).await?.header;
    let key = keys[0].as_bytes();
    let what = match &end[..] {
        b"" => [b"key ", key].concat(),
        b"\0" => [b"range [", key, b", <open ended>"].concat(),
        end => [b"range [", key, b", ", end, b")"].concat(),
    };
    let text = [b"Permission of ", &what[..], b" is revoked from role ", name.as_bytes()].concat();
    session.printer.print(&Done { header, text })
}

fn missing_key() -> Failure {
    bad_arguments("role revoke-permission command requires role name and key [endkey] as its argument")
}
