//! Decides if the certificate of a peer is trusted. As in Redis, it must be current and come from a trusted authority.
//! Its host names are not checked.
//!
//! webpki checks the usual chains. It refuses two kinds that OpenSSL accepts, and that users of Redis have: a certificate of
//! version 1, and a certificate that is also an authority. [`Trust::check_simple_chain`] checks those.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage};

use super::certificate::{Certificate, CertificateSummary};
use super::files::{self, in_file};

/// Maximum number of issuers in a simple chain. It limits the CPU time that a peer can cause.
const CHAIN_LENGTH_MAX: usize = 6;

/// The file and the directory that contain the trusted certificates.
#[derive(Clone, Debug, Default)]
pub struct TrustFiles {
    pub file: Option<PathBuf>,
    pub directory: Option<PathBuf>,
}

impl TrustFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.file.is_none() && self.directory.is_none()
    }

    /// Fails if the file or the directory has no current certificate. Old certificates beside current ones are normal during a renewal.
    pub(super) fn load(&self, algorithms: WebPkiSupportedAlgorithms) -> Result<Trust, String> {
        let from_file = self.file.iter().map(|path| (path, files::read_certificates(path)));
        let mut trusted = Vec::new();
        for (path, found) in from_file.chain(self.directory.iter().map(|path| (path, read_directory(path)))) {
            let found = found?;
            if found.iter().all(|certificate| certificate.check_time(files::now()).is_err()) {
                files::require_current(path, found.first().ok_or_else(|| in_file(path, "it has no certificate"))?)?;
            }
            trusted.extend(found);
        }
        Ok(Trust { trusted, algorithms })
    }
}

/// Skips the files that have no certificates, because such a directory often has keys and lists, too.
fn read_directory(path: &Path) -> Result<Vec<Certificate>, String> {
    let entries = fs::read_dir(path).map_err(|error| in_file(path, error))?;
    Ok(entries.flatten().filter_map(|entry| files::read_certificates(&entry.path()).ok()).flatten().collect())
}

#[derive(Debug)]
pub(super) struct Trust {
    trusted: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Returns the trusted certificates that may sign others now.
    fn issuers(&self, now: UnixTime) -> impl Iterator<Item = &Certificate> {
        self.trusted.iter().filter(move |one| one.check_time(now).is_ok() && (one.is_authority(0) || one.is_old_root()))
    }

    fn check(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        usage: &KeyUsage,
    ) -> Result<(), CertificateError> {
        let certificate = Certificate::parse(peer)?;
        certificate.check_time(now)?;
        if self.trusted.iter().any(|trusted| trusted.der == *peer) {
            return Ok(());
        }
        let anchors = self.issuers(now).map(|authority| webpki::anchor_from_trusted_cert(&authority.der));
        let anchors: Vec<_> = anchors.flatten().collect();
        let checked = EndEntityCert::try_from(peer).and_then(|peer| {
            peer.verify_for_usage(self.algorithms.all, &anchors, chain, now, usage, None, None).map(drop)
        });
        match checked {
            Ok(()) => Ok(()),
            Err(webpki::Error::UnsupportedCertVersion | webpki::Error::CaUsedAsEndEntity) => {
                self.check_simple_chain(certificate, chain, now, usage)
            }
            Err(error) => Err(from_webpki(error)),
        }
    }

    /// Returns the trusted certificates between `certificate` and its root. The direct issuer is first.
    pub fn intermediates_of<'a>(&'a self, certificate: &'a Certificate) -> Vec<&'a Certificate> {
        let issuer_of =
            |last: &&Certificate| self.issuers(files::now()).find(|one| one.has_issued(last, self.algorithms.all));
        let chain = std::iter::successors(Some(certificate), issuer_of).skip(1);
        chain.take_while(|issuer| !issuer.is_self_issued()).take(CHAIN_LENGTH_MAX).collect()
    }

    pub fn first_to_expire(&self) -> Option<CertificateSummary> {
        self.trusted.iter().map(Certificate::summary).min_by_key(|summary| summary.end_seconds)
    }

    /// Warns if a server with these trusted certificates would refuse the certificate in `path` from a client.
    pub fn warn_if_refused(&self, path: &Path) {
        let chain: Vec<_> = files::read_certificates(path).into_iter().flatten().map(|one| one.der).collect();
        if let [first, rest @ ..] = &chain[..]
            && let Err(fault) = self.check(first, rest, files::now(), &KeyUsage::client_auth())
        {
            tracing::warn!(
                "A Cairn server with the same CA file refuses {}: {}",
                path.display(),
                certificate_fault(&fault)
            );
        }
    }

    /// Accepts a chain only if each certificate is followed by its issuer, allows `usage`, and has no other limits.
    fn check_simple_chain(
        &self,
        mut last: Certificate,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        usage: &KeyUsage,
    ) -> Result<(), CertificateError> {
        if !last.allows(usage) {
            return Err(CertificateError::InvalidPurpose);
        }
        let is_usable = |certificate: &Certificate| certificate.allows(usage) && !certificate.has_other_limits();
        let has_issued = |issuer: &Certificate, other: &Certificate| {
            is_usable(issuer) && is_usable(other) && issuer.has_issued(other, self.algorithms.all)
        };
        let mut chain = chain.iter().take(CHAIN_LENGTH_MAX).enumerate();
        while !self.issuers(now).any(|authority| has_issued(authority, &last)) {
            let (depth, issuer) = chain.next().ok_or(CertificateError::UnknownIssuer)?;
            let issuer = Certificate::parse(issuer)?;
            issuer.check_time(now)?;
            if !issuer.is_authority(depth) || !has_issued(&issuer, &last) {
                return Err(CertificateError::UnknownIssuer);
            }
            last = issuer;
        }
        Ok(())
    }

    fn check_tls12_signature(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> SignatureResult {
        let algorithms = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let signer = Certificate::parse(signer)?;
        match algorithms.is_some_and(|(_, algorithms)| signer.has_signed(message, signed.signature(), algorithms)) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn check_tls13_signature(&self, message: &[u8], signer: &[u8], signed: &DigitallySignedStruct) -> SignatureResult {
        verify_tls13_signature_with_raw_key(message, &Certificate::parse(signer)?.public_key, signed, &self.algorithms)
    }
}

/// Returns the reason why a certificate is refused. The texts of rustls are not meant for operators.
pub(super) fn certificate_fault(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "it is not signed by a current, trusted authority".into()
        }
        CertificateError::InvalidPurpose => {
            "its extended key usage lacks clientAuth for a client, or serverAuth for a server".into()
        }
        CertificateError::Expired => "it or its issuer has expired".into(),
        CertificateError::NotValidYet => "it or its issuer is not valid yet".into(),
        CertificateError::Other(OtherError(reason)) => reason.to_string(),
        other => other.to_string(),
    }
}

fn from_webpki(error: webpki::Error) -> CertificateError {
    use webpki::Error::*;
    let reason = match error {
        UnknownIssuer => return CertificateError::UnknownIssuer,
        InvalidSignatureForPublicKey => return CertificateError::BadSignature,
        CertExpired { .. } => return CertificateError::Expired,
        CertNotValidYet { .. } => return CertificateError::NotValidYet,
        RequiredEkuNotFoundContext(_) => return CertificateError::InvalidPurpose,
        UnsupportedSignatureAlgorithmContext(_) | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "Cairn does not support the algorithm of its signature".into()
        }
        other => other.to_string(),
    };
    CertificateError::Other(OtherError(Arc::new(io::Error::other(reason))))
}

type SignatureResult = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(peer, chain, now, &KeyUsage::server_auth())?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> SignatureResult {
        self.check_tls12_signature(message, signer, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> SignatureResult {
        self.check_tls13_signature(message, signer, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientTrust {
    pub trust: Arc<Trust>,
    pub is_required: bool,
}

impl ClientCertVerifier for ClientTrust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.check(peer, chain, now, &KeyUsage::client_auth())?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> SignatureResult {
        self.trust.check_tls12_signature(message, signer, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> SignatureResult {
        self.trust.check_tls13_signature(message, signer, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
