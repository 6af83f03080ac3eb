//! The writes that the simulated primaries have made. Each write has an id and refers to the previous write in
//! the same data set. So the id of its last write describes a whole data set.

/// Later writes have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(usize);

/// The last write of a data set. `None` if the data set is empty.
pub type Content = Option<WriteId>;

/// The value of a key: the write of the client that has set it.
pub type Value = Option<WriteId>;

struct Write {
    previous: Content,
    time_ms: u64,
    /// `None` unless a client of the module `clients` has written.
    key: Option<usize>,
    value: Value,
}

#[derive(Default)]
pub struct Writes(Vec<Write>);

impl Writes {
    /// Returns `content` with one more write.
    pub fn add(&mut self, content: Content, time_ms: u64, key: Option<usize>) -> Content {
        self.add_value(content, time_ms, key, Some(WriteId(self.0.len())))
    }

    /// Like [`Writes::add`], for a write that copies or removes a value.
    pub fn add_value(&mut self, content: Content, time_ms: u64, key: Option<usize>, value: Value) -> Content {
        self.0.push(Write { previous: content, time_ms, key, value });
        Some(WriteId(self.0.len() - 1))
    }

    /// Returns the writes of `content`, the newest first.
    pub fn all_of(&self, content: Content) -> impl Iterator<Item = WriteId> {
        std::iter::successors(content, |WriteId(at)| self.0[*at].previous)
    }

    pub fn value_of(&self, content: Content, key: usize) -> Value {
        self.all_of(content).map(|WriteId(at)| &self.0[at]).find(|write| write.key == Some(key))?.value
    }

    /// Returns the times of the writes that `source` has and `copy` lacks, the newest first.
    pub fn missing(&self, mut source: Content, mut copy: Content) -> Vec<u64> {
        let mut times_ms = Vec::new();
        while let Some(WriteId(newest)) = source.max(copy).filter(|_| source != copy) {
            let write = &self.0[newest];
            if source > copy {
                times_ms.push(write.time_ms);
                source = write.previous;
            } else {
                copy = write.previous;
            }
        }
        times_ms
    }
}
