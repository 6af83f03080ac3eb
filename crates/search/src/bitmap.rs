//! A set of the documents of a segment, with one bit for each.

#[derive(Clone, Default)]
pub struct Bitmap(Vec<u64>);

impl Bitmap {
    pub fn empty(document_count: usize) -> Bitmap {
        Bitmap(vec![0; document_count.div_ceil(64)])
    }

    pub fn full(document_count: usize) -> Bitmap {
        let mut words = vec![u64::MAX; document_count / 64];
        words.extend(Some(document_count % 64).filter(|rest| *rest > 0).map(|rest| (1 << rest) - 1));
        Bitmap(words)
    }

    /// Adds a document. If it is after the last word, the bitmap grows.
    #[inline(always)]
    pub fn insert(&mut self, document: u32) {
        let index = document as usize / 64;
        if index >= self.0.len() {
            self.0.resize(index + 1, 0);
        }
        self.0[index] |= 1 << (document % 64);
    }

    pub fn remove(&mut self, document: u32) {
        if let Some(word) = self.0.get_mut(document as usize / 64) {
            *word &= !(1 << (document % 64));
        }
    }

    #[inline(always)]
    pub fn contains(&self, document: u32) -> bool {
        self.0.get(document as usize / 64).is_some_and(|word| word >> (document % 64) & 1 == 1)
    }

    pub fn count(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Iterates in ascending order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        let (mut words, mut rest, mut end) = (self.0.iter(), 0_u64, 0);
        std::iter::from_fn(move || {
            while rest == 0 {
                (rest, end) = (*words.next()?, end + 64);
            }
            let bit = rest.trailing_zeros();
            rest &= rest - 1;
            Some(end - 64 + bit)
        })
    }

    /// Returns the documents in ascending order.
    pub fn list(&self) -> Vec<u32> {
        // Most words have few documents. Writing a fixed number for each word avoids branches that are hard to predict.
        const PER_STEP: usize = 4;
        let count = self.count();
        let (mut documents, mut end) = (vec![0; count + PER_STEP], 0);
        for (&word, first) in self.0.iter().zip((0..).step_by(64)) {
            let mut rest = word;
            loop {
                for document in &mut documents[end..end + PER_STEP] {
                    *document = first + rest.trailing_zeros();
                    end += usize::from(rest != 0);
                    rest &= rest.wrapping_sub(1);
                }
                if rest == 0 {
                    break;
                }
            }
        }
        documents.truncate(count);
        documents
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(u32) -> bool) {
        for (word, first) in self.0.iter_mut().zip((0..).step_by(64)) {
            let mut rest = *word;
            while rest != 0 {
                let bit = rest.trailing_zeros();
                *word ^= u64::from(!is_kept(first + bit)) << bit;
                rest &= rest - 1;
            }
        }
    }

    pub fn intersect(&mut self, other: &Bitmap) {
        self.0.truncate(other.0.len());
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word &= other);
    }

    /// The bitmap must be large enough.
    #[inline]
    pub fn extend(&mut self, documents: impl Iterator<Item = u32>) {
        let words = &mut self.0[..];
        documents.for_each(|document| words[document as usize / 64] |= 1 << (document % 64));
    }

    pub fn unite(&mut self, other: &Bitmap) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word |= other);
    }

    pub fn subtract(&mut self, other: &Bitmap) {
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word &= !other);
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<u64>()
    }
}

/// Finds the index of a document in an ascending list, in constant time.
pub struct ListIndex(Vec<ListWord>);

/// 32 documents: one bit for each that is in the list, and the index of the first such document.
#[derive(Clone, Copy, Default)]
struct ListWord {
    bits: u32,
    first_index: u32,
}

impl ListIndex {
    pub fn new(documents: &[u32]) -> ListIndex {
        let mut words = vec![ListWord::default(); documents.last().map_or(0, |last| *last as usize / 32 + 1)];
        for (index, document) in documents.iter().enumerate().rev() {
            let word = &mut words[*document as usize / 32];
            *word = ListWord { bits: word.bits | 1 << (document % 32), first_index: index as u32 };
        }
        ListIndex(words)
    }

    #[inline(always)]
    pub fn find(&self, document: u32) -> Option<usize> {
        let (ListWord { bits, first_index }, bit) = (*self.0.get(document as usize / 32)?, 1 << (document % 32));
        (bits & bit != 0).then(|| (first_index + (bits & (bit - 1)).count_ones()) as usize)
    }
}
