//! The programs that a peer can run. `features.rs` says what a peer can do.

/// The program of a server, as far as its messages or files show it. It decides the meaning of the writes that this
/// server has run first, and which parts of the cluster protocol it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Product {
    Cairn,
    /// Redis 8 or later.
    Redis8,
    /// Redis before 8, and Redis Stack.
    Redis7,
    Valkey,
    /// A Redis or Valkey that does not show more, or a tool.
    #[default]
    Unknown,
}

impl Product {
    /// The variants, in the order of their numbers.
    pub const ALL: [Product; 5] = [Product::Cairn, Product::Redis8, Product::Redis7, Product::Valkey, Product::Unknown];

    /// Returns the name in the handshake of a replica.
    pub fn name(self) -> &'static str {
        match self {
            Product::Cairn => "cairn",
            Product::Redis8 => "redis8",
            Product::Redis7 => "redis7",
            Product::Valkey => "valkey",
            Product::Unknown => "unknown",
        }
    }

    /// Returns the author of the commands after the snapshot of an append-only file, from an auxiliary field with the
    /// version of its server. Returns `None` for other fields. An older version gives `Unknown`, because any product
    /// can have loaded that snapshot and appended its own commands.
    pub fn of_version_field(name: &[u8], version: &[u8]) -> Option<Product> {
        match (name, version) {
            (b"valkey-ver", [b'1'..=b'8', b'.', ..]) | (b"redis-ver", [b'1'..=b'7', b'.', ..]) => {
                Some(Product::Unknown)
            }
            (b"valkey-ver", _) => Some(Product::Valkey),
            (b"redis-ver", _) => Some(Product::Redis8),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_a_product_is_its_place_in_the_list() {
        assert_eq!(Product::ALL.map(|product| product as usize), [0, 1, 2, 3, 4]);
    }
}
