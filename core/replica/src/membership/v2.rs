//! Encodes the membership as JSON of etcd's v2 store, which `.snap` files and snapshot messages contain.
//!
//! Members up to 3.5 read their membership from it and refuse to start without it; later ones ignore it. Only
//! the branch `/0` is supported. It is written in the smallest form that every release reads. `older` reads it.

use serde_json::{Map, Value, json};

use super::{Cluster, Member};

/// Encodes members, removed members and the cluster version, such as `3.7.0`.
#[must_use]
pub fn to_v2_json(cluster: &Cluster, version: Option<&str>) -> Vec<u8> {
    let members = cluster.members().map(|member| (hex(member.id), member_node(member)));
    let removed = cluster.removed().map(|id| {
        let path = format!("/0/removed_members/{}", hex(id));
        (hex(id), leaf(&path, ""))
    });
    let mut own = Map::new();
    own.insert("members".to_owned(), directory("/0/members", members));
    own.insert("removed_members".to_owned(), directory("/0/removed_members", removed));
    if let Some(version) = version {
        own.insert("version".to_owned(), leaf("/0/version", version));
    }
    let root =
        directory("/", [("0".to_owned(), directory("/0", own)), ("1".to_owned(), directory("/1", []))]);
    json!({ "Root": root, "CurrentIndex": 3, "CurrentVersion": 2 }).to_string().into_bytes()
}

fn member_node(member: &Member) -> Value {
    let path = format!("/0/members/{}", hex(member.id));
    let mut raft = json!({ "peerURLs": member.peer_urls });
    if member.is_learner {
        raft["isLearner"] = Value::Bool(true);
    }
    let mut parts = vec![("raftAttributes", raft)];
    if member.is_started() {
        let mut attributes = json!({ "name": member.name });
        if !member.client_urls.is_empty() {
            attributes["clientURLs"] = json!(member.client_urls);
        }
        parts.push(("attributes", attributes));
    }
    let leaves = parts
        .into_iter()
        .map(|(name, value)| (name.to_owned(), leaf(&format!("{path}/{name}"), &value.to_string())));
    directory(&path, leaves)
}

/// Formats an id like etcd does in paths, without leading zeros.
fn hex(id: u64) -> String {
    format!("{id:x}")
}

fn leaf(path: &str, value: &str) -> Value {
    node(path, value, &Value::Null)
}

/// Creates a directory. It always has children, even if there are none, because that separates it from a
/// leaf.
fn directory(path: &str, children: impl IntoIterator<Item = (String, Value)>) -> Value {
    node(path, "", &Value::Object(children.into_iter().collect()))
}

fn node(path: &str, value: &str, children: &Value) -> Value {
    json!({
        "Path": path,
        "CreatedIndex": 1,
        "ModifiedIndex": 1,
        // Go's zero time: the node never expires.
        "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": value,
        "Children": children,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::older::members_of_snapshot;

    #[test]
    fn a_membership_comes_back() {
        let member = |id, name: &str, is_learner| Member {
            id,
            peer_urls: vec![format!("http://127.0.0.1:{id}")],
            is_learner,
            name: name.to_owned(),
            client_urls: if name.is_empty() { Vec::new() } else { vec!["http://127.0.0.1:1".to_owned()] },
        };
        let cluster = Cluster::new(
            [member(0x0c78, "a", false), member(7, "", false), member(u64::MAX, "b", true)],
            [9, 0xabc],
        );
        for version in [None, Some("3.5.0")] {
            let json = to_v2_json(&cluster, version);
            assert_eq!(members_of_snapshot(&json).unwrap(), cluster);
            let store: Value = serde_json::from_slice(&json).unwrap();
            let written = store.pointer("/Root/Children/0/Children/version/Value");
            assert_eq!(written.and_then(Value::as_str), version);
        }
    }

    /// Relevant parts of a file of etcd 3.5.1.
    #[test]
    fn what_etcd_writes_is_read() {
        let json = br#"{"Root":{"Path":"/","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z",
            "Value":"","Children":{"0":{"Path":"/0","CreatedIndex":0,"ModifiedIndex":0,
            "ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"members":{"Path":"/0/members",
            "CreatedIndex":1,"ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
            "249a333af4fe0c78":{"Path":"/0/members/249a333af4fe0c78","CreatedIndex":1,"ModifiedIndex":1,
            "ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{
            "attributes":{"Path":"/0/members/249a333af4fe0c78/attributes","CreatedIndex":2,"ModifiedIndex":2,
            "ExpireTime":"0001-01-01T00:00:00Z",
            "Value":"{\"name\":\"m1\",\"clientURLs\":[\"http://127.0.0.1:24790\"]}","Children":null},
            "raftAttributes":{"Path":"/0/members/249a333af4fe0c78/raftAttributes","CreatedIndex":1,
            "ModifiedIndex":1,"ExpireTime":"0001-01-01T00:00:00Z",
            "Value":"{\"peerURLs\":[\"http://127.0.0.1:24791\"]}","Children":null}}}}},
            "version":{"Path":"/0/version","CreatedIndex":3,"ModifiedIndex":3,
            "ExpireTime":"0001-01-01T00:00:00Z","Value":"3.5.0","Children":null}}},
            "1":{"Path":"/1","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"",
            "Children":{}}}},"WatcherHub":{},"CurrentIndex":3,"Stats":{},"CurrentVersion":2}"#;
        let cluster = members_of_snapshot(json).unwrap();
        let member = cluster.member(0x249a_333a_f4fe_0c78).unwrap();
        assert_eq!(member.name, "m1");
        assert_eq!(member.peer_urls, ["http://127.0.0.1:24791"]);
        assert_eq!(member.client_urls, ["http://127.0.0.1:24790"]);
    }

    #[test]
    fn damage_is_named() {
        assert!(members_of_snapshot(b"{").is_err());
        let nameless = br#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"zz":{}}}}}}}}"#;
        let refused = members_of_snapshot(nameless).unwrap_err().to_string();
        assert_eq!(refused, "the snapshot's v2 store cannot be read: member zz: it has no raftAttributes");
    }
}
