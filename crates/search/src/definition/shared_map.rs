//! A sorted map whose clones share their content. A change copies only one chunk of entries and the list of chunks. A
//! comparison of two clones skips the chunks that they share. So a small change of a large map is cheap, also while a
//! query still reads the old map.

use std::borrow::Borrow;
use std::sync::Arc;

/// A chunk with more entries is split.
const CHUNK_ENTRIES_MAX: usize = 256;

type Chunk<K, V> = Arc<Vec<(K, V)>>;

#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    /// In the order of the keys. No chunk is empty.
    chunks: Arc<Vec<Chunk<K, V>>>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> SharedMap<K, V> {
        SharedMap { chunks: Arc::default(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        let mut entries = self.chunks.iter().flat_map(|chunk| chunk.iter()).map(|(key, value)| (key, value));
        (0..self.len).map(move |_| entries.next().expect("the chunks have `len` entries"))
    }

    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the number of the chunk for a key, and the result of a binary search in this chunk.
    fn locate<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let number = self.chunks.partition_point(|chunk| chunk[0].0.borrow() <= key).saturating_sub(1);
        let search = |chunk: &Chunk<K, V>| chunk.binary_search_by(|(other, _)| other.borrow().cmp(key));
        (number, self.chunks.get(number).map_or(Err(0), search))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (number, at) = self.locate(key);
        at.ok().map(|at| &self.chunks[number][at].1)
    }

    /// Returns the old value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (number, at) = self.locate(&key);
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            *chunks = vec![Arc::new(Vec::with_capacity(1))];
        }
        let chunk = Arc::make_mut(&mut chunks[number]);
        match at {
            Ok(at) => return Some(std::mem::replace(&mut chunk[at].1, value)),
            Err(at) => chunk.insert(at, (key, value)),
        }
        if chunk.len() > CHUNK_ENTRIES_MAX {
            let upper_half = chunk.split_off(CHUNK_ENTRIES_MAX / 2);
            chunk.shrink_to_fit();
            chunks.insert(number + 1, Arc::new(upper_half));
        }
        self.len += 1;
        None
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (number, Ok(at)) = self.locate(key) else { return None };
        let chunks = Arc::make_mut(&mut self.chunks);
        let (_, value) = Arc::make_mut(&mut chunks[number]).remove(at);
        if chunks[number].is_empty() {
            chunks.remove(number);
        }
        self.len -= 1;
        Some(value)
    }

    /// Iterates over the entries that may be missing or different in `other`, each with its value there. It leaves out
    /// most of the entries that both maps have inherited from the same map.
    pub fn unshared<'a>(&'a self, other: &'a SharedMap<K, V>) -> impl Iterator<Item = (&'a K, &'a V, Option<&'a V>)> {
        let own = if Arc::ptr_eq(&self.chunks, &other.chunks) { &[] } else { &self.chunks[..] };
        let mut others = other.chunks.iter().peekable();
        let is_unshared = move |chunk: &&Chunk<K, V>| {
            while others.next_if(|other| !Arc::ptr_eq(chunk, other) && other[0].0 <= chunk[0].0).is_some() {}
            others.next_if(|other| Arc::ptr_eq(chunk, other)).is_none()
        };
        own.iter().filter(is_unshared).flat_map(|chunk| chunk.iter()).map(|(key, value)| (key, value, other.get(key)))
    }

    /// Iterates over the keys that only one of the maps has, or whose values are not the same.
    pub fn differing_keys<'a>(
        &'a self,
        other: &'a SharedMap<K, V>,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = &'a K> {
        let changed = self.unshared(other).filter(move |(_, own, other)| other.is_none_or(|it| !is_same(own, it)));
        other.unshared(self).filter(|(_, _, own)| own.is_none()).chain(changed).map(|(key, _, _)| key)
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> SharedMap<K, V> {
        let mut map = SharedMap::default();
        entries.into_iter().for_each(|(key, value)| _ = map.insert(key, value));
        map
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &SharedMap<K, V>) -> bool {
        self.differing_keys(other, V::eq).next().is_none()
    }
}

/// A sorted set of texts, with the costs of a [`SharedMap`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TextSet(SharedMap<Vec<u8>, ()>);

impl TextSet {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.0.iter().map(|(text, ())| text)
    }

    pub fn contains(&self, text: &[u8]) -> bool {
        self.0.get(text).is_some()
    }

    /// Returns true if the text was not in the set.
    pub fn insert(&mut self, text: &[u8]) -> bool {
        !self.contains(text) && self.0.insert(text.to_vec(), ()).is_none()
    }

    /// Returns true if the text was in the set.
    pub fn remove(&mut self, text: &[u8]) -> bool {
        self.0.remove(text).is_some()
    }

    /// Iterates over the texts that `other` lacks. `None` is an empty set.
    pub fn difference<'a>(&'a self, other: Option<&'a TextSet>) -> impl Iterator<Item = &'a Vec<u8>> {
        let missing = other.into_iter().flat_map(|other| self.0.unshared(&other.0)).filter(|it| it.2.is_none());
        missing.map(|(text, (), _)| text).chain(self.iter().take_while(move |_| other.is_none()))
    }
}

impl FromIterator<Vec<u8>> for TextSet {
    fn from_iter<I: IntoIterator<Item = Vec<u8>>>(texts: I) -> TextSet {
        TextSet(texts.into_iter().map(|text| (text, ())).collect())
    }
}
