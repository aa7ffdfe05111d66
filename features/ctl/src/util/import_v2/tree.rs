//! The v2 store of etcd: a tree of files and directories, with the effects of each request.
//!
//! Nodes refer to each other by number. So the depth of a tree, which external bytes decide, needs no stack.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Position of a node in [`Tree::nodes`].
pub(super) type Id = usize;
pub(super) const ROOT: Id = 0;

/// The directories that no request can change.
const FIXED: [&str; 3] = ["/", "/0", "/1"];
/// Expiration times before the year 2000 mean none, in nanoseconds since 1970.
const EXPIRATION_MIN: i64 = 946_684_800_000_000_000;

#[derive(Debug)]
pub(super) struct Node {
    parent: Id,
    name: Rc<str>,
    pub(super) modified_index: u64,
    /// Nanoseconds since 1970.
    pub(super) expires: Option<i64>,
    pub(super) content: Content,
}

#[derive(Debug, PartialEq)]
pub(super) enum Content {
    File(Vec<u8>),
    Directory(BTreeMap<Rc<str>, Id>),
}

impl Node {
    pub(super) fn children(&self) -> impl Iterator<Item = Id> {
        let children = match &self.content {
            Content::File(_) => None,
            Content::Directory(children) => Some(children.values().copied()),
        };
        children.into_iter().flatten()
    }
}

/// Conditions of a request. An index of 0 and an empty value match every node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Condition<'a> {
    pub(super) index: u64,
    pub(super) value: &'a [u8],
}

/// The new state of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Write<'a> {
    pub(super) is_directory: bool,
    pub(super) value: &'a [u8],
    pub(super) expires: Option<i64>,
    /// The value stays as it is.
    pub(super) is_refresh: bool,
}

/// A failed request changes neither nodes nor the index, so the methods return nothing.
#[derive(Debug)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    /// Numbers of removed nodes.
    free: Vec<Id>,
    expirations: BTreeSet<(i64, Id)>,
    /// Number of successful writes: `X-Etcd-Index`.
    pub(super) index: u64,
}

impl Tree {
    /// The store of a new cluster.
    pub(super) fn new() -> Tree {
        let mut tree = Tree { nodes: Vec::new(), free: Vec::new(), expirations: BTreeSet::new(), index: 0 };
        let root = tree.insert(ROOT, "", Content::Directory(BTreeMap::new()));
        for name in ["0", "1"] {
            tree.insert(root, name, Content::Directory(BTreeMap::new()));
        }
        tree
    }

    pub(super) fn node(&self, id: Id) -> &Node {
        &self.nodes[id]
    }

    /// Returns the path from `root` to a node below it.
    pub(super) fn path(&self, root: Id, mut id: Id) -> String {
        let mut names = Vec::new();
        while id != root {
            names.push(&*self.nodes[id].name);
            id = self.nodes[id].parent;
        }
        names.iter().rev().flat_map(|name| ["/", name]).collect()
    }

    /// Adds a node, or replaces the one with this name. The caller has removed the children of the old one.
    pub(super) fn insert(&mut self, parent: Id, name: &str, content: Content) -> Id {
        let name: Rc<str> = name.into();
        let node = Node { parent, name: name.clone(), modified_index: self.index, expires: None, content };
        let id = self.free.pop().unwrap_or(self.nodes.len());
        match self.nodes.get_mut(id) {
            Some(free) => *free = node,
            None => self.nodes.push(node),
        }
        if id != ROOT
            && let Content::Directory(children) = &mut self.nodes[parent].content
        {
            children.insert(name, id);
        }
        id
    }

    pub(super) fn set_content(&mut self, id: Id, content: Content) {
        self.nodes[id].content = content;
    }

    pub(super) fn set_modified_index(&mut self, id: Id, index: u64) {
        self.nodes[id].modified_index = index;
    }

    pub(super) fn set_expiration(&mut self, id: Id, expires: Option<i64>) {
        if let Some(old) = std::mem::replace(&mut self.nodes[id].expires, expires) {
            self.expirations.remove(&(old, id));
        }
        self.expirations.extend(expires.map(|expires| (expires, id)));
    }

    /// Finds a node by its clean path.
    pub(super) fn find(&self, path: &str) -> Option<Id> {
        names(path).try_fold(ROOT, |id, name| match &self.nodes[id].content {
            Content::Directory(children) => children.get(name).copied(),
            Content::File(_) => None,
        })
    }

    /// Makes a node and its missing parents. If `replaces`, an existing file gives way.
    fn make(&mut self, path: &str, write: &Write<'_>, replaces: bool) {
        let (parents, name) = path.rsplit_once('/').unwrap_or_default();
        let existing = self.find(path);
        let is_file = |id: Id| matches!(self.nodes[id].content, Content::File(_));
        if FIXED.contains(&path) || existing.is_some_and(|id| !replaces || !is_file(id)) {
            return;
        }
        let (mut parent, mut missing) = (ROOT, names(parents).peekable());
        while let Some(name) = missing.peek() {
            // A file on the way to the node prevents it.
            let Content::Directory(children) = &self.nodes[parent].content else { return };
            let Some(id) = children.get(*name) else { break };
            parent = *id;
            missing.next();
        }
        if is_file(parent) {
            return;
        }
        self.index += 1;
        if let Some(id) = existing {
            self.remove(id);
        }
        for name in missing {
            parent = self.insert(parent, name, Content::Directory(BTreeMap::new()));
        }
        let content = match write.is_directory {
            true => Content::Directory(BTreeMap::new()),
            false => Content::File(write.value.to_vec()),
        };
        let id = self.insert(parent, name, content);
        self.set_expiration(id, write.expires.filter(|expires| *expires >= EXPIRATION_MIN));
    }

    pub(super) fn create(&mut self, path: &str, write: &Write<'_>) {
        self.make(&clean(path), write, false);
    }

    /// Makes a node in the directory `path`, with the index of the write as its name.
    pub(super) fn create_in_order(&mut self, path: &str, write: &Write<'_>) {
        self.make(&clean(&format!("{path}/{:020}", self.index + 1)), write, false);
    }

    pub(super) fn set(&mut self, path: &str, write: &Write<'_>) {
        let path = clean(path);
        if !write.is_refresh {
            return self.make(&path, write, true);
        }
        let value = match self.find(&path).map(|id| &self.nodes[id].content) {
            Some(Content::File(value)) => value.clone(),
            Some(Content::Directory(_)) | None => return,
        };
        self.make(&path, &Write { value: &value, ..*write }, true);
    }

    /// Changes an existing node. `is_3_5` selects the behaviour of etcd 3.5, which refuses directories.
    pub(super) fn update(&mut self, path: &str, write: &Write<'_>, is_3_5: bool) {
        let path = clean(path);
        let Some(id) = self.find(&path).filter(|_| !FIXED.contains(&path.as_str())) else { return };
        match &mut self.nodes[id].content {
            Content::Directory(_) if is_3_5 || !write.value.is_empty() => return,
            // The stored index of a directory stays.
            Content::Directory(_) => self.index += 1,
            Content::File(value) => {
                if !write.is_refresh {
                    *value = write.value.to_vec();
                }
                self.index += 1;
                self.nodes[id].modified_index = self.index;
            }
        }
        self.set_expiration(id, write.expires);
    }

    /// Finds a file that fulfils a condition.
    fn matching(&self, path: &str, condition: Condition<'_>) -> Option<Id> {
        let id = self.find(path)?;
        let node = &self.nodes[id];
        let Content::File(value) = &node.content else { return None };
        let fits = (condition.index == 0 || condition.index == node.modified_index)
            && (condition.value.is_empty() || condition.value == value);
        fits.then_some(id)
    }

    pub(super) fn compare_and_swap(&mut self, path: &str, condition: Condition<'_>, write: &Write<'_>) {
        if let Some(id) = self.matching(&clean(path), condition) {
            self.index += 1;
            self.nodes[id].modified_index = self.index;
            if !write.is_refresh {
                self.nodes[id].content = Content::File(write.value.to_vec());
            }
            self.set_expiration(id, write.expires);
        }
    }

    pub(super) fn compare_and_delete(&mut self, path: &str, condition: Condition<'_>) {
        if let Some(id) = self.matching(&clean(path), condition) {
            self.index += 1;
            self.remove(id);
        }
    }

    pub(super) fn delete(&mut self, path: &str, is_directory: bool, is_recursive: bool) {
        let path = clean(path);
        let Some(id) = self.find(&path).filter(|_| !FIXED.contains(&path.as_str())) else { return };
        let is_allowed = match &self.nodes[id].content {
            Content::File(_) => true,
            Content::Directory(children) => is_recursive || (is_directory && children.is_empty()),
        };
        if is_allowed {
            self.index += 1;
            self.remove(id);
        }
    }

    /// Removes the nodes that end at `now` or earlier. Each one counts as a write.
    pub(super) fn expire(&mut self, now: i64) {
        while let Some((_, id)) = self.expirations.first().copied().filter(|(expires, _)| *expires <= now) {
            self.index += 1;
            self.remove(id);
        }
    }

    /// Removes a node with everything below it.
    fn remove(&mut self, id: Id) {
        let (parent, name) = (self.nodes[id].parent, self.nodes[id].name.clone());
        if let Content::Directory(children) = &mut self.nodes[parent].content {
            children.remove(&name);
        }
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            self.set_expiration(id, None);
            let content = std::mem::replace(&mut self.nodes[id].content, Content::File(Vec::new()));
            if let Content::Directory(children) = content {
                open.extend(children.into_values());
            }
            self.free.push(id);
        }
    }
}

fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !name.is_empty())
}

/// Returns the absolute path without empty names, `.` and `..`.
fn clean(path: &str) -> String {
    let mut kept = Vec::new();
    for name in names(path).filter(|name| *name != ".") {
        if name == ".." {
            kept.pop();
        } else {
            kept.push(name);
        }
    }
    format!("/{}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(value: &str) -> Write<'_> {
        Write { value: value.as_bytes(), ..Write::default() }
    }

    const DIRECTORY: Write<'_> = Write { is_directory: true, value: b"", expires: None, is_refresh: false };

    fn text(tree: &Tree, path: &str) -> Option<String> {
        match &tree.node(tree.find(path)?).content {
            Content::File(value) => Some(String::from_utf8(value.clone()).unwrap()),
            Content::Directory(children) => Some(format!("{} children", children.len())),
        }
    }

    #[test]
    fn writes_count_and_failed_ones_do_not() {
        let mut tree = Tree::new();
        tree.set("/1/a/b", &value("1"));
        assert_eq!((tree.index, text(&tree, "/1/a").as_deref()), (1, Some("1 children")));
        tree.create("/1//a/./b", &value("2"));
        tree.set("/1/a", &value("a directory"));
        tree.set("/1/a/b/c", &value("below a file"));
        tree.create("/1/a/b/c/d/e", &value("below a file"));
        tree.set("/1", &DIRECTORY);
        tree.delete("/1/a", true, false);
        tree.delete("/1/a", false, false);
        tree.delete("/1", true, true);
        tree.update("/1/none", &value("3"), false);
        assert_eq!((tree.index, text(&tree, "/1/a/b").as_deref()), (1, Some("1")));
        tree.set("/1/a/b", &DIRECTORY);
        assert_eq!((tree.index, text(&tree, "/1/a/b").as_deref()), (2, Some("0 children")));
        tree.delete("/1/a", false, true);
        assert_eq!((tree.index, text(&tree, "/1/a")), (3, None));
    }

    #[test]
    fn conditions_compare_value_and_index() {
        let mut tree = Tree::new();
        tree.create("/1/a", &value("1"));
        for (index, expected, fits) in [(0, "2", false), (2, "", false), (1, "2", false), (1, "1", true)] {
            let condition = Condition { index, value: expected.as_bytes() };
            tree.compare_and_swap("/1/a", condition, &value("new"));
            assert_eq!(text(&tree, "/1/a").unwrap() == "new", fits, "{condition:?}");
        }
        assert_eq!(tree.index, 2);
        tree.compare_and_delete("/1/a", Condition { index: 1, value: b"" });
        tree.compare_and_delete("/1/a", Condition { index: 2, value: b"" });
        assert_eq!((tree.index, text(&tree, "/1/a")), (3, None));
    }

    #[test]
    fn names_in_order_are_indexes() {
        let mut tree = Tree::new();
        tree.create("/1/x", &value(""));
        tree.create_in_order("/1/queue", &value("job"));
        assert_eq!(text(&tree, "/1/queue/00000000000000000002").as_deref(), Some("job"));
        tree.create_in_order("/1/x", &value("below a file"));
        assert_eq!(tree.index, 2);
    }

    #[test]
    fn nodes_expire_in_order_and_with_their_children() {
        const YEAR_2020: i64 = 1_577_836_800_000_000_000;
        let until = |expires| Write { expires: Some(YEAR_2020 + expires), ..value("v") };
        let mut tree = Tree::new();
        tree.set("/1/dir", &Write { is_directory: true, ..until(10) });
        tree.set("/1/dir/long", &until(99));
        tree.set("/1/short", &until(5));
        tree.set("/1/kept", &until(5));
        tree.set("/1/kept", &value("no time"));
        tree.set("/1/refreshed", &until(5));
        tree.set("/1/refreshed", &Write { is_refresh: true, value: b"", ..until(50) });
        tree.set("/1/ancient", &Write { expires: Some(1), ..value("") });
        assert_eq!(tree.index, 8);
        tree.expire(YEAR_2020 + 10);
        assert_eq!(tree.index, 10, "one write for the directory, one for the file");
        assert_eq!((text(&tree, "/1/dir"), text(&tree, "/1/short")), (None, None));
        assert_eq!(text(&tree, "/1/refreshed").as_deref(), Some("v"));
        assert!(tree.find("/1/kept").is_some() && tree.find("/1/ancient").is_some());
        tree.expire(i64::MAX);
        assert_eq!(tree.index, 11);
    }

    #[test]
    fn an_update_keeps_the_kind_of_a_node() {
        let mut tree = Tree::new();
        tree.set("/1/dir/f", &value("1"));
        tree.update("/1/dir/f", &Write { is_directory: true, ..value("") }, false);
        assert_eq!(text(&tree, "/1/dir/f").as_deref(), Some(""));
        tree.update("/1/dir", &value("text"), false);
        tree.update("/1/dir", &value(""), true);
        assert_eq!(tree.index, 2);
        tree.update("/1/dir", &Write { expires: Some(7), ..value("") }, false);
        assert_eq!((tree.index, tree.node(tree.find("/1/dir").unwrap()).expires), (3, Some(7)));
    }
}
