//! Reads certificates and private keys in the PEM format. Each error names its file.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use openssl::asn1::Asn1TimeRef;
use openssl::error::ErrorStack;
use openssl::pkey::{Id, PKey, Private};
use openssl::ssl::{SslContextBuilder, SslMode};
use openssl::x509::{X509, X509Ref};

use super::certificate;
use super::library::{self, KeyError, reason};
use super::trust::Trust;
use crate::config::byte_string::ByteString;

const FILE_BYTES_MAX: u64 = 16 << 20;

pub(super) fn in_file(path: &Path, reason: impl Display) -> String {
    format!("{}: {reason}", path.display())
}

/// Returns the text of a PEM file, without the indentation and the joined lines that OpenSSL refuses.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    // Opening a pipe could block for ever.
    let metadata = fs::metadata(path).map_err(|error| in_file(path, error))?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(in_file(path, format!("it is not a regular file of at most {} MB", FILE_BYTES_MAX >> 20)));
    }
    let mut text = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text))
        .map_err(|error| in_file(path, error))?;
    // `cat` joins two lines if the first file has no final line end.
    let text = String::from_utf8_lossy(&text).replace("----------BEGIN ", "-----\n-----BEGIN ");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes())
}

/// Returns at least one certificate.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<X509>, String> {
    match library::parse_certificates(&read(path)?) {
        Ok(found) if found.is_empty() => Err(in_file(path, "it has no certificate in PEM format")),
        Ok(found) => Ok(found),
        Err(errors) => Err(in_file(path, format!("a certificate or its PEM format is damaged: {}", reason(&errors)))),
    }
}

pub(super) fn require_current(path: &Path, certificate: &X509Ref) -> Result<(), String> {
    if certificate::is_current(certificate) {
        return Ok(());
    }
    let time = |time: &Asn1TimeRef| {
        // A damaged time cannot be formatted.
        let mut text = String::new();
        std::fmt::write(&mut text, format_args!("{time}")).map_or_else(|_| "an invalid time".into(), |()| text)
    };
    let (start, end) = (time(certificate.not_before()), time(certificate.not_after()));
    Err(in_file(path, format!("the certificate has expired or is not valid yet. It is valid from {start} to {end}")))
}

fn read_key(path: &Path, passphrase: &[u8]) -> Result<PKey<Private>, String> {
    let text = read(path)?;
    library::parse_key(&text, passphrase).or_else(|error| ed25519_of_version_2(&text).ok_or(error)).map_err(|error| {
        let reason = match error {
            KeyError::Unreadable => "it has no private key in PEM format, or the key is damaged",
            KeyError::Encrypted if passphrase.is_empty() => "the key is encrypted, and its passphrase is not set",
            KeyError::Encrypted => {
                "the passphrase is wrong, or the cipher is not supported. `openssl pkey -aes256` converts a key"
            }
        };
        in_file(path, reason)
    })
}

/// Returns an Ed25519 key in version 2 of PKCS #8, which also has the public key. OpenSSL 3.0 reads only version 1.
fn ed25519_of_version_2(text: &[u8]) -> Option<PKey<Private>> {
    /// The bytes between the length of the structure and the key: the version, the algorithm and the length of the key.
    const BEFORE_KEY: &[u8] = b"\x02\x01\x01\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let (digits, _) = str::from_utf8(text).ok()?.split_once("-----BEGIN PRIVATE KEY-----")?.1.split_once('-')?;
    let bytes = STANDARD.decode(digits.replace('\n', "")).ok()?;
    PKey::private_key_from_raw_bytes(bytes.get(2..)?.strip_prefix(BEFORE_KEY)?.get(..32)?, Id::ED25519).ok()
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

/// The content of [`IdentityFiles`].
pub(super) struct Identity {
    pub path: PathBuf,
    pub certificate: X509,
    issuers: Vec<X509>,
    key: PKey<Private>,
}

impl IdentityFiles {
    /// If the file has no issuers, takes them from `trust`.
    pub(super) fn load(&self, trust: &Trust) -> Result<Identity, String> {
        let mut issuers = read_certificates(&self.certificate)?;
        let certificate = issuers.remove(0);
        require_current(&self.certificate, &certificate)?;
        let key = read_key(&self.key, self.passphrase.as_bytes())?;
        if !certificate.public_key().is_ok_and(|public_key| public_key.public_eq(&key)) {
            return Err(in_file(&self.key, format!("the key does not belong to {}", self.certificate.display())));
        }
        if issuers.is_empty() {
            issuers = trust.intermediates_of(&certificate);
        }
        Ok(Identity { path: self.certificate.clone(), certificate, issuers, key })
    }
}

impl Identity {
    pub fn add_to(&self, context: &mut SslContextBuilder) -> Result<(), String> {
        // Otherwise OpenSSL would search the issuers again in each handshake.
        context.set_mode(SslMode::NO_AUTO_CHAIN);
        library::allow_any_own_issuer(context);
        let mut add = || -> Result<(), ErrorStack> {
            context.set_certificate(&self.certificate)?;
            context.set_private_key(&self.key)?;
            self.issuers.iter().try_for_each(|issuer| context.add_extra_chain_cert(issuer.clone()))
        };
        add().map_err(|errors| in_file(&self.path, format!("OpenSSL refuses the certificate: {}", reason(&errors))))
    }
}
