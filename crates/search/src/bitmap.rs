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
        self.0.iter().zip((0..).step_by(64)).flat_map(|(word, first)| {
            let words = std::iter::successors(Some(*word), |word| Some(word & word.wrapping_sub(1)));
            words.take_while(|word| *word != 0).map(move |word| first + word.trailing_zeros())
        })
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
