//! Reads certificates and private keys in the PEM format. Each error names its file.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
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
    Ok(text)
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
    let time = |time: &openssl::asn1::Asn1TimeRef| {
        // A damaged time cannot be formatted.
        let mut text = String::new();
        std::fmt::write(&mut text, format_args!("{time}")).map_or_else(|_| "an invalid time".into(), |()| text)
    };
    let (start, end) = (time(certificate.not_before()), time(certificate.not_after()));
    Err(in_file(path, format!("the certificate has expired or is not valid yet. It is valid from {start} to {end}")))
}

fn read_key(path: &Path, passphrase: &[u8]) -> Result<PKey<Private>, String> {
    library::parse_key(&read(path)?, passphrase).map_err(|error| {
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
