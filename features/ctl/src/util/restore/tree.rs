//! Walks through the rows of one commit of a damaged database, and finds the revisions that it may lack.

use std::collections::BTreeSet;
use std::ops::Range;

use stanchion_bolt::RawContent;
use stanchion_mvcc::{Revision, RowKey};

use super::rows::{INLINE, Pages, REVISIONS, Row};

/// Revisions that may be missing, and the cause.
pub(super) type Gap = (Range<Revision>, String);

/// The readable part of the tree of rows.
#[derive(Debug, Default)]
pub(super) struct Tree {
    /// The revisions of its rows in ascending order, and their checksums.
    rows: Vec<(Revision, u32)>,
    /// The pages to which it points.
    pub(super) pages: BTreeSet<u64>,
    pub(super) gaps: Vec<Gap>,
}

impl Tree {
    /// Passes each readable row to `take`.
    pub(super) fn walk(pages: &Pages, root: Result<u64, String>, mut take: impl FnMut(Row)) -> Tree {
        let mut tree = Tree::default();
        let root = match root {
            Ok(root) => root,
            Err(cause) => return Tree { gaps: vec![(REVISIONS, cause)], ..tree },
        };
        let (mut todo, mut leaves) = (vec![((root, REVISIONS), 0)], Vec::new());
        while let Some(((page, revisions), depth)) = todo.pop() {
            let visited = match tree.pages.insert(page) {
                true => tree.visit(pages, page, &revisions, &mut take),
                false => Err(format!("page {page} is in the tree twice")),
            };
            match visited {
                Ok(children) if children.is_empty() => leaves.push((depth, revisions)),
                Ok(children) => todo.extend(children.into_iter().rev().map(|child| (child, depth + 1))),
                Err(cause) => tree.gaps.push((revisions, cause)),
            }
        }
        // All leaves have the same depth, unless a wrong pointer has skipped a branch.
        let deepest = leaves.iter().map(|(depth, _)| *depth).max();
        let shallow = leaves.into_iter().filter(|(depth, _)| Some(*depth) < deepest);
        tree.gaps.extend(shallow.map(|(_, it)| (it, "a leaf has the place of a branch".to_owned())));
        tree.rows.sort_unstable();
        tree
    }

    /// Takes the rows of a leaf, or returns the children of a branch with their revisions.
    fn visit(
        &mut self,
        pages: &Pages,
        id: u64,
        revisions: &Range<Revision>,
        take: &mut impl FnMut(Row),
    ) -> Result<Vec<(u64, Range<Revision>)>, String> {
        let invalid = || format!("page {id} has an invalid element");
        if id == INLINE && *revisions != REVISIONS {
            return Err(invalid());
        }
        let page = pages.page(id)?;
        let mut children: Vec<(u64, Range<Revision>)> = Vec::new();
        for element in page.elements().map_err(|cause| cause.to_string())? {
            let RawContent::Page(child) = element.content else { break };
            let from = match children.last_mut() {
                None => revisions.start,
                Some((_, before)) => {
                    let from = RowKey::decode(element.key).map(|row| row.revision);
                    before.end = from.filter(|from| before.contains(from)).ok_or_else(invalid)?;
                    before.end
                }
            };
            children.push((child, from..revisions.end));
        }
        if children.is_empty() {
            let (rows, before) = (pages.rows(&page), self.rows.len());
            let expected = rows.len().max(usize::from(*revisions != REVISIONS));
            for row in rows.into_iter().flatten().filter(|row| revisions.contains(&row.revision)) {
                self.rows.push((row.revision, row.sum));
                take(row);
            }
            if self.rows.len() - before < expected {
                return Err(invalid());
            }
        }
        Ok(children)
    }

    /// Adds the gaps that no page shows. After a lost write or with a wrong pointer, a tree has outdated but valid pages.
    ///
    /// The revisions above `compacted` are consecutive.
    pub(super) fn add_skipped_revisions(&mut self, compacted: i64, lacks_end: bool) {
        let mut before = REVISIONS.start;
        for revision in self.rows.iter().map(|(it, _)| *it).chain(lacks_end.then_some(REVISIONS.end)) {
            let (sibling, next) = (
                Revision::new(before.main, before.sub + 1),
                Revision::new(before.main.max(compacted) + 1, 0),
            );
            let is_missing = revision == REVISIONS.end || revision > next && revision != sibling;
            if is_missing && !self.gaps.iter().any(|(gap, _)| gap.start <= next && gap.end >= revision) {
                let start = if before.main > compacted { before } else { REVISIONS.start };
                self.gaps.push((start..revision, "the tree lacks these rows".to_owned()));
            }
            before = revision;
        }
    }

    /// Whether a branch has the root of this tree as a child.
    pub(super) fn is_subtree(&self, pages: &Pages, root: u64) -> bool {
        let first = self.rows.first().map(|(revision, _)| *revision);
        pages.all().any(|page| {
            let children = page.elements().unwrap_or_default();
            let start = |at: usize| Some(RowKey::decode(children.get(at)?.key)?.revision);
            let at = children.iter().position(|child| child.content == RawContent::Page(root));
            // A former branch may name a page that has been used again.
            at.is_some_and(|at| {
                first.is_some() && start(at) == first && start(at + 1).is_none_or(|next| next > self.last())
            })
        })
    }

    /// The newest revision.
    pub(super) fn last(&self) -> Revision {
        self.rows.last().map_or(REVISIONS.start, |(revision, _)| *revision)
    }

    /// The sum of the checksums of all rows.
    pub(super) fn sum(&self) -> u32 {
        self.rows.iter().fold(0, |total, (_, sum)| total.wrapping_add(*sum))
    }

    /// The checksum of the row with this revision.
    pub(super) fn sum_at(&self, revision: Revision) -> Option<u32> {
        self.rows.binary_search_by_key(&revision, |(it, _)| *it).ok().map(|at| self.rows[at].1)
    }

    pub(super) fn may_lack(&self, revision: Revision) -> bool {
        self.gaps.iter().any(|(gap, _)| gap.contains(&revision))
    }
}
