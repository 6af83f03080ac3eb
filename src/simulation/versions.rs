//! All data sets that the writes of a run have made. They form trees: a write makes a child of the data set on which it
//! ran, and two primaries make two branches. A power failure can leave a data set that no write has made: a new root.
//! The keys of `volatile.rs` do not count.

use super::writes::WriteId;
use crate::base::digest::Digest;

/// Index of a data set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version(usize);

struct Node {
    digest: Digest,
    parent: Option<Version>,
    /// The marks in the write that has made this version.
    marks: Vec<WriteId>,
}

pub struct Versions(Vec<Node>);

impl Versions {
    /// The data set without keys.
    pub const EMPTY: Version = Version(0);

    pub fn new() -> Versions {
        Versions(vec![Node { digest: Digest::default(), parent: None, marks: Vec::new() }])
    }

    pub fn find(&self, digest: Digest) -> Option<Version> {
        self.0.iter().position(|node| node.digest == digest).map(Version)
    }

    /// Returns the data set that a write has made.
    pub fn made_by(&self, write: WriteId) -> Option<Version> {
        self.0.iter().position(|node| node.marks.contains(&write)).map(Version)
    }

    pub fn add(&mut self, digest: Digest, parent: Option<Version>, marks: Vec<WriteId>) -> Version {
        assert_eq!(self.find(digest), None, "each write leaves its own mark");
        self.0.push(Node { digest, parent, marks });
        Version(self.0.len() - 1)
    }

    /// Returns `version` and its ancestors, the newest first.
    fn ancestors(&self, version: Version) -> impl Iterator<Item = Version> {
        std::iter::successors(Some(version), |version| self.0[version.0].parent)
    }

    /// Returns true if `version` has all writes of `earlier`.
    pub fn contains(&self, version: Version, earlier: Version) -> bool {
        self.ancestors(version).any(|ancestor| ancestor == earlier)
    }

    /// Returns the newest version that both versions contain.
    pub fn common(&self, one: Version, other: Version) -> Option<Version> {
        self.ancestors(one).find(|ancestor| self.contains(other, *ancestor))
    }

    /// Returns the marks of the writes that `old` has and `new` lacks, in their order.
    pub fn lost_marks(&self, old: Version, new: Version) -> Vec<WriteId> {
        let lost: Vec<Version> = self.ancestors(old).take_while(|version| !self.contains(new, *version)).collect();
        lost.iter().rev().flat_map(|version| self.0[version.0].marks.iter().copied()).collect()
    }
}
