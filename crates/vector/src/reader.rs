//! Reads little-endian numbers from stored bytes. Each method returns `None` if the bytes end too early.

pub(crate) struct Reader<'b>(pub &'b [u8]);

impl<'b> Reader<'b> {
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a length, and as many bytes.
    pub fn text(&mut self) -> Option<&'b [u8]> {
        let length = self.number()? as usize;
        self.0.split_off(..length)
    }
}
