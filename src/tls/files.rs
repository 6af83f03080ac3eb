//! Reads certificates and private keys in the PEM format. Each error names its file.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use md5::{Digest, Md5};
use pem::Pem;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_cert::der::{Any, Decode, Encode, TagNumber};

use super::certificate::Certificate;
use super::trust::Trust;
use crate::base::clock;
use crate::config::byte_string::ByteString;

const FILE_BYTES_MAX: u64 = 16 << 20;

pub(super) fn in_file(path: &Path, reason: impl Display) -> String {
    format!("{}: {reason}", path.display())
}

pub(super) fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(clock::unix_ms()))
}

fn read_sections(path: &Path) -> Result<Vec<Pem>, String> {
    // Opening a pipe could block for ever.
    let metadata = fs::metadata(path).map_err(|error| in_file(path, error))?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(in_file(path, format!("it is not a regular file of at most {} MB", FILE_BYTES_MAX >> 20)));
    }
    let mut text = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text))
        .map_err(|error| in_file(path, error))?;
    // The error of the parser can contain a part of a key.
    pem::parse_many(text).map_err(|_| in_file(path, "its PEM format is invalid"))
}

/// Returns at least one certificate.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<Certificate>, String> {
    let sections = read_sections(path)?.into_iter().filter(|section| section.tag() == "CERTIFICATE");
    match sections.map(|section| Certificate::parse(section.contents())).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(in_file(path, "it has no certificate in PEM format")),
        Ok(found) => Ok(found),
        Err(_) => Err(in_file(path, "a certificate is damaged")),
    }
}

pub(super) fn require_current(path: &Path, certificate: &Certificate) -> Result<(), String> {
    let reason =
        || format!("the certificate has expired or is not valid yet. It is valid {}", certificate.validity_text());
    certificate.check_time(now()).map_err(|_| in_file(path, reason()))
}

/// The certificate that this process shows, and its key.
#[derive(Clone, Debug)]
pub struct IdentityFiles {
    /// The certificate of this process is first in the file. The certificates of its issuers may follow.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Empty if the key is not encrypted.
    pub passphrase: ByteString,
}

impl IdentityFiles {
    /// If the file has no issuers, takes them from `trust`, as OpenSSL does.
    pub(super) fn load(&self, provider: &CryptoProvider, trust: &Trust) -> Result<Arc<SingleCertAndKey>, String> {
        let chain = read_certificates(&self.certificate)?;
        require_current(&self.certificate, &chain[0])?;
        let section = read_sections(&self.key)?.into_iter().find(|section| section.tag().ends_with("PRIVATE KEY"));
        let section = section.ok_or_else(|| in_file(&self.key, "it has no private key in PEM format"))?;
        let key = decode_key(&section, self.passphrase.as_bytes()).map_err(|reason| in_file(&self.key, reason))?;
        let load = |key| provider.key_provider.load_private_key(key).ok();
        let key = load(key.clone_key()).or_else(|| load(with_public_key(&key, &chain[0])?)).ok_or_else(|| {
            in_file(&self.key, "the key is damaged, or is not RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")
        })?;
        if key.public_key().is_none_or(|public_key| public_key != chain[0].public_key) {
            return Err(in_file(&self.key, format!("the key does not belong to {}", self.certificate.display())));
        }
        let issuers = if let [only] = &chain[..] { trust.intermediates_of(only) } else { Vec::new() };
        let sent = chain.iter().chain(issuers).map(|certificate| certificate.der.clone());
        Ok(Arc::new(CertifiedKey::new(sent.collect(), key).into()))
    }
}

/// Returns an EC key in the format SEC1, with the public key of the certificate. This part is optional in a file, but
/// ring requires it. ring also checks that it matches the private key.
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &Certificate) -> Option<PrivateKeyDer<'static>> {
    let fields_of = |sequence: &[u8]| Vec::<Any>::from_der(sequence).ok();
    let mut fields = fields_of(key.secret_der())?;
    if let PrivateKeyDer::Pkcs8(_) = key {
        fields = fields_of(fields.get(2)?.value())?;
    }
    let public_key = fields_of(&certificate.public_key)?.get(1)?.to_der().ok()?;
    // Keep the version and the private key.
    fields.truncate(2);
    fields.push(Any::new(TagNumber(1).context_specific(true), public_key).ok()?);
    Some(PrivateKeyDer::Sec1(fields.to_der().ok()?.into()))
}

fn decode_key(section: &Pem, passphrase: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    let bytes = match section.headers().get("DEK-Info") {
        None if section.tag() != "ENCRYPTED PRIVATE KEY" => {
            return PrivateKeyDer::try_from(section.contents().to_vec()).map_err(|_| "the key is damaged");
        }
        _ if passphrase.is_empty() => return Err("the key is encrypted, and its passphrase is not set"),
        Some(method) => decrypt_traditional(method, section.contents(), passphrase),
        None => EncryptedPrivateKeyInfoRef::try_from(section.contents())
            .and_then(|encrypted| encrypted.decrypt(passphrase))
            .map(|document| document.as_bytes().to_vec())
            .ok(),
    };
    let key = bytes.and_then(|bytes| PrivateKeyDer::try_from(bytes).ok());
    key.ok_or("the passphrase is wrong, or the cipher is not supported. `openssl pkey -aes256` converts a key")
}

/// Decrypts the format from before PKCS #8. `method` is the name of the cipher, a comma, and the IV in hexadecimal digits.
fn decrypt_traditional(method: &str, bytes: &[u8], passphrase: &[u8]) -> Option<Vec<u8>> {
    let (cipher, digits) = method.split_once(',')?;
    let byte_at = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> = (0..digits.len()).step_by(2).map(byte_at).collect::<Option<_>>()?;
    let salt = iv.get(..8)?;
    let first = Md5::digest([passphrase, salt].concat());
    let key = [first, Md5::digest([&first, passphrase, salt].concat())].concat();
    match cipher {
        "AES-128-CBC" => decrypt_cbc::<aes::Aes128>(&key[..16], &iv, bytes),
        "AES-192-CBC" => decrypt_cbc::<aes::Aes192>(&key[..24], &iv, bytes),
        "AES-256-CBC" => decrypt_cbc::<aes::Aes256>(&key, &iv, bytes),
        "DES-EDE3-CBC" => decrypt_cbc::<des::TdesEde3>(&key[..24], &iv, bytes),
        _ => None,
    }
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    decryptor.decrypt_padded::<Pkcs7>(&mut bytes.to_vec()).map(<[u8]>::to_vec).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn a_damaged_method_of_a_traditional_key_is_refused() {
        let mut rng = Rng::from_seed(1);
        let pieces = ["AES-128-CBC", "DES-EDE3-CBC", ",", "0", "00112233AABBCCDD", "é", "+1"];
        for _ in 0..2000 {
            let method: String = (0..rng.below(6)).map(|_| pieces[rng.below(pieces.len() as u64) as usize]).collect();
            assert_eq!(decrypt_traditional(&method, &[0; 15], b"secret"), None, "{method}");
        }
    }
}
