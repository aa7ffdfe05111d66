//! Roles in the form of v2: patterns of paths in place of ranges of keys.

use bytes::Bytes;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use stanchion_api::keys::prefix_end;
use stanchion_auth::{PermissionType, ROOT_ROLE, Role};

/// Permissions of a role. A pattern is a path, or the beginning of paths and an asterisk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Permissions {
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) kv: Patterns,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Patterns {
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) read: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) write: Vec<String>,
}

impl Patterns {
    /// Sorts the patterns as text, and removes repeated ones.
    pub(crate) fn sort(&mut self) {
        for list in [&mut self.read, &mut self.write] {
            list.sort();
            list.dedup();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.read.is_empty() && self.write.is_empty()
    }
}

impl Serialize for Patterns {
    /// As in etcd, the lists of a new role are `null`.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let list = |patterns| Some(patterns).filter(|_| !self.is_empty());
        let mut fields = serializer.serialize_struct("Patterns", 2)?;
        fields.serialize_field("read", &list(&self.read))?;
        fields.serialize_field("write", &list(&self.write))?;
        fields.end()
    }
}

/// Reads `null`, which Go writes for empty lists, as the default value.
pub(crate) fn nullable<'a, D: Deserializer<'a>, T: Default + Deserialize<'a>>(
    value: D,
) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RoleAnswer {
    pub(crate) role: String,
    pub(crate) permissions: Permissions,
}

impl RoleAnswer {
    pub(crate) fn root() -> RoleAnswer {
        let all = || vec!["/*".to_owned()];
        let kv = Patterns { read: all(), write: all() };
        RoleAnswer { role: ROOT_ROLE.to_owned(), permissions: Permissions { kv } }
    }

    /// Omits permissions for ranges that no pattern can express.
    pub(crate) fn new(role: &Role) -> RoleAnswer {
        let mut kv = Patterns::default();
        for permission in &role.permissions {
            let Some(pattern) = pattern(&permission.key, &permission.range_end) else { continue };
            if matches!(permission.kind, PermissionType::Read | PermissionType::ReadWrite) {
                kv.read.push(pattern.clone());
            }
            if matches!(permission.kind, PermissionType::Write | PermissionType::ReadWrite) {
                kv.write.push(pattern);
            }
        }
        kv.sort();
        RoleAnswer { role: role.name.clone(), permissions: Permissions { kv } }
    }
}

/// Returns the pattern of a range of keys.
fn pattern(key: &[u8], range_end: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(key).ok()?;
    match range_end {
        b"" if !text.ends_with('*') => Some(text.to_owned()),
        b"\0" if key == b"\0" => Some("*".to_owned()),
        end if *end == prefix_end(key)[..] => Some(format!("{text}*")),
        _ => None,
    }
}

/// Returns the range of keys for a pattern.
pub(crate) fn range(pattern: &str) -> (Bytes, Bytes) {
    match pattern.strip_suffix('*') {
        // A key cannot be empty, so the first one is a zero byte.
        Some("") => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        Some(prefix) => (prefix.to_owned().into(), prefix_end(prefix.as_bytes())),
        None => (pattern.to_owned().into(), Bytes::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_ranges_of_keys() {
        for (text, key, end) in
            [("/a", "/a", ""), ("/a/*", "/a/", "/a0"), ("/*", "/", "0"), ("*", "\0", "\0")]
        {
            assert_eq!(range(text), (key.into(), end.into()), "{text}");
            assert_eq!(pattern(key.as_bytes(), end.as_bytes()).as_deref(), Some(text));
        }
        assert_eq!(pattern(b"/a", b"/c"), None);
        assert_eq!(pattern(b"/a*", b""), None, "it would look like a prefix");
    }
}
