//! Predicts the size of the next request of a client that stores large values of one size.
//!
//! One read then puts the whole request into the buffer that its key keeps. Otherwise a first read must find the size.

use crate::base::memory::size_class;

/// A larger request needs several reads anyway.
const BUFFER_BYTES_MAX: usize = 256 * 1024;

#[derive(Default)]
pub(super) struct SizeForecast {
    buffer_bytes: usize,
    is_repeated: bool,
}

impl SizeForecast {
    /// Records that a key has kept an input buffer.
    pub fn note_kept_buffer(&mut self, capacity: usize) {
        let buffer_bytes = size_class(capacity);
        let is_repeated = buffer_bytes == self.buffer_bytes && buffer_bytes <= BUFFER_BYTES_MAX;
        *self = SizeForecast { buffer_bytes, is_repeated };
    }

    /// Returns the size of the buffer for the next read, if the last two buffers had this size.
    #[inline]
    pub fn buffer_bytes(&self) -> Option<usize> {
        self.is_repeated.then_some(self.buffer_bytes)
    }

    /// Ends the forecast until a key keeps another buffer of this size.
    pub fn mark_used(&mut self) {
        self.is_repeated = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_size_is_predicted() {
        let mut forecast = SizeForecast::default();
        let sizes = [1 << 20, 1 << 20, 50_000, 100_000, 100_100].map(|capacity| {
            forecast.note_kept_buffer(capacity);
            forecast.buffer_bytes()
        });
        assert_eq!(sizes, [None, None, None, None, Some(size_class(100_000))]);
        forecast.mark_used();
        assert_eq!(forecast.buffer_bytes(), None);
    }
}
