//! Codes with a payload each. A *node* is the number of a code. The nodes have no gaps: a removal moves the last node.

use crate::code::Codec;
use crate::pages::Pages;
use crate::rank::{Nearest, Ranked};
use crate::{MustStop, Stopped};

const CODE_PAGE_BYTES: usize = 64 << 10;
/// To copy a payload can cost more than to copy bytes.
pub(crate) const PAYLOAD_PAGE_BYTES: usize = 4 << 10;
/// A search asks whether it must stop after it has read about this many bytes of codes.
const BYTES_PER_CHECK: usize = 256 << 10;

/// Returns false for a payload that a search must leave out.
pub(crate) type PayloadFilter<'f, T> = &'f mut dyn FnMut(&T) -> Result<bool, Stopped>;

/// A copy shares its memory with the original.
#[derive(Clone)]
pub(crate) struct Table<T> {
    pub codec: Codec,
    len: u32,
    codes: Pages<u8>,
    payloads: Pages<T>,
}

impl<T: Clone + Default> Table<T> {
    pub fn new(codec: Codec) -> Table<T> {
        let codes = Pages::new(codec.code_bytes(), CODE_PAGE_BYTES);
        Table { codec, len: 0, codes, payloads: Pages::new(1, PAYLOAD_PAGE_BYTES) }
    }

    #[inline(always)]
    pub fn len(&self) -> usize {
        self.len as usize
    }

    #[inline(always)]
    pub fn code(&self, node: u32) -> &[u8] {
        self.codes.get(node)
    }

    #[inline(always)]
    pub fn payload(&self, node: u32) -> &T {
        &self.payloads.get(node)[0]
    }

    pub fn payload_mut(&mut self, node: u32) -> &mut T {
        &mut self.payloads.get_mut(node)[0]
    }

    pub fn set_code(&mut self, node: u32, code: &[u8]) {
        self.codes.get_mut(node).copy_from_slice(code);
    }

    /// Returns the codes and payloads in the order of their nodes.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.codes.iter().zip(self.payloads.iter().map(|payload| &payload[0])).take(self.len())
    }

    pub fn memory_bytes(&self) -> usize {
        self.codes.memory_bytes() + self.payloads.memory_bytes()
    }

    /// Returns the number of codes that a search may read before it asks whether it must stop.
    pub fn codes_per_check(&self) -> usize {
        BYTES_PER_CHECK / (64 + self.codec.code_bytes()) + 1
    }

    pub fn push(&mut self, code: &[u8], payload: T) -> u32 {
        let node = self.len;
        self.set_len(node.checked_add(1).expect("a table has fewer than 2^32 nodes"));
        self.set_code(node, code);
        *self.payload_mut(node) = payload;
        node
    }

    /// Removes a node and returns its payload. The last node takes its number.
    pub fn swap_remove(&mut self, node: u32) -> T {
        let last = self.len - 1;
        let mut payload = std::mem::take(self.payload_mut(last));
        if node != last {
            payload = std::mem::replace(self.payload_mut(node), payload);
            let code = self.code(last).to_vec();
            self.set_code(node, &code);
        }
        self.set_len(last);
        payload
    }

    fn set_len(&mut self, len: u32) {
        self.len = len;
        self.codes.fit(len as usize);
        self.payloads.fit(len as usize);
    }

    /// Calls `visit` with each code, its payload, and its distance from the query.
    #[inline(always)]
    pub fn visit_distances(
        &self,
        query: &[u8],
        must_stop: MustStop<'_>,
        mut visit: impl FnMut(&[u8], &T, f32),
    ) -> Result<(), Stopped> {
        let (code_bytes, mut left) = (self.codec.code_bytes(), self.len());
        let (mut payloads, mut distances) = (self.payloads.pages().flatten(), Vec::new());
        for page in self.codes.pages() {
            Stopped::check(must_stop)?;
            let codes = &page[..page.len().min(left * code_bytes)];
            self.codec.distances(query, codes, &mut distances);
            left -= distances.len();
            for ((code, distance), payload) in codes.chunks_exact(code_bytes).zip(&distances).zip(&mut payloads) {
                visit(code, payload, *distance);
            }
        }
        Ok(())
    }

    /// Compares the query with each code that passes the filter. Returns the `count` nearest nodes, in their order.
    pub fn scan(
        &self,
        query: &[u8],
        count: usize,
        mut filter: Option<PayloadFilter<'_, T>>,
        must_stop: MustStop<'_>,
    ) -> Result<Vec<Ranked>, Stopped> {
        let (mut nearest, mut next_check) = (Nearest::new(count), self.codes_per_check());
        for (node, (code, payload)) in self.iter().enumerate() {
            if node == next_check {
                next_check += self.codes_per_check();
                Stopped::check(must_stop)?;
            }
            if filter.as_mut().map_or(Ok(true), |filter| filter(payload))? {
                nearest.offer(Ranked::new(self.codec.distance(query, code), node as u32));
            }
        }
        Ok(nearest.finish())
    }
}
