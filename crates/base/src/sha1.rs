//! SHA-1, which identifies Lua scripts and compares values. It is not used for security.

pub use sha1::{Digest, Sha1};

pub const DIGEST_BYTES: usize = 20;

/// Returns the digest as 40 lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    to_hex(&digest(bytes))
}

pub fn to_hex(digest: &[u8; DIGEST_BYTES]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn digest(bytes: &[u8]) -> [u8; DIGEST_BYTES] {
    Sha1::digest(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_digests() {
        assert_eq!(hex(b""), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
        assert_eq!(hex(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
        assert_eq!(hex(&[b'a'; 1_000_000]), "34aa973cd4c4daa4f61eeb2bdbad27316534016f");
        assert_eq!(hex(b"return redis.call('get',KEYS[1])"), "fd758d1589d044dd850a6f05d52f2eefd27f033f");
        assert_eq!(hex(&[0; 55]), "8e8832c642a6a38c74c17fc92ccedc266c108e6c");
        assert_eq!(hex(&[0; 64]), "c8d7d0ef0eedfa82d2ea1aa592845b9a6d4b02b7");
    }
}
