//! The trusted certificates. OpenSSL checks the chain of a peer against them. As in Redis, it checks no host names.
//!
//! A chain ends at an *anchor*: a root, or a trusted certificate whose issuer is not among the trusted ones. The other
//! trusted certificates only help to build the chain. So the limits of a root also apply below its trusted intermediates.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openssl::error::ErrorStack;
use openssl::ssl::SslContextBuilder;
use openssl::stack::{Stack, StackRef};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Ref, X509VerifyResult};

use super::certificate::{self, CertificateSummary, has_signed, is_current};
use super::files::{self, in_file};
use super::library;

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
    pub(super) fn load(&self) -> Result<Arc<Trust>, String> {
        let from_file = self.file.iter().map(|path| (path, files::read_certificates(path)));
        let mut trusted = Vec::new();
        for (path, found) in from_file.chain(self.directory.iter().map(|path| (path, read_directory(path)))) {
            let found = found?;
            if !found.iter().any(|certificate| is_current(certificate)) {
                files::require_current(path, found.first().ok_or_else(|| in_file(path, "it has no certificate"))?)?;
            }
            trusted.extend(found);
        }
        Ok(Arc::new(Trust::new(trusted)))
    }
}

/// Skips the files that have no certificates, because such a directory often has keys and lists, too.
fn read_directory(path: &Path) -> Result<Vec<X509>, String> {
    let entries = fs::read_dir(path).map_err(|error| in_file(path, error))?;
    Ok(entries.flatten().filter_map(|entry| files::read_certificates(&entry.path()).ok()).flatten().collect())
}

pub(super) struct Trust {
    anchors: Vec<X509>,
    intermediates: Vec<X509>,
}

impl Trust {
    fn new(mut trusted: Vec<X509>) -> Trust {
        // A directory often has a certificate under several names.
        trusted.sort();
        trusted.dedup();
        let is_anchor = |one: &X509| {
            // OpenSSL reads the settings of a TRUSTED CERTIFICATE only from an anchor.
            library::has_trust_settings(one)
                // This test comes before the search, because many self-signed certificates can have the same name.
                || has_signed(one, one)
                || !trusted.iter().any(|other| other != one && has_signed(other, one))
        };
        let (anchors, intermediates) = trusted.iter().cloned().partition(is_anchor);
        Trust { anchors, intermediates }
    }

    fn all(&self) -> impl Iterator<Item = &X509> {
        self.anchors.iter().chain(&self.intermediates)
    }

    pub fn add_to(self: &Arc<Trust>, context: &mut SslContextBuilder) -> Result<(), ErrorStack> {
        self.anchors.iter().try_for_each(|anchor| context.cert_store_mut().add_cert(anchor.clone()))?;
        // An anchor need not be a root.
        context.verify_param_mut().set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        library::build_chains_with(context, self.clone());
        Ok(())
    }

    /// Returns the certificates from which OpenSSL may build the chain between a peer and an anchor.
    pub fn candidates(&self, sent: &StackRef<X509>) -> Result<Stack<X509>, ErrorStack> {
        let mut candidates = Stack::new()?;
        let mut all = self.intermediates.iter().cloned().chain(sent.iter().map(X509Ref::to_owned));
        all.try_for_each(|certificate| candidates.push(certificate)).map(|()| candidates)
    }

    /// Returns true if two trusted certificates have the same subject. This is usual while an authority changes its key.
    pub fn has_equal_names(&self) -> bool {
        let mut names: Vec<_> = self.all().map(|certificate| certificate.subject_name().to_der().ok()).collect();
        names.sort();
        names.array_windows().any(|[first, second]| first == second)
    }

    /// Returns true if a chain should continue from `subject` to `issuer`. OpenSSL checks the whole chain afterwards.
    ///
    /// By itself, OpenSSL tries only the first issuer with the right name, unless the certificates name their keys.
    /// Only signatures of trusted certificates are tried here, which limits the CPU time that a peer can cause.
    pub fn is_likely_issuer(&self, issuer: &X509Ref, subject: &X509Ref) -> bool {
        match self.all().any(|trusted| **trusted == *issuer) {
            true => has_signed(issuer, subject),
            false => issuer.issued(subject) == X509VerifyResult::OK,
        }
    }

    /// Returns the trusted certificates between `certificate` and its root. The direct issuer is first.
    pub fn intermediates_of(&self, certificate: &X509) -> Vec<X509> {
        let mut chain: Vec<X509> = Vec::new();
        loop {
            let last = chain.last().unwrap_or(certificate);
            match self.all().find(|one| has_signed(one, last) && is_current(one)) {
                Some(issuer) if !has_signed(issuer, issuer) && !chain.contains(issuer) => chain.push(issuer.clone()),
                _ => return chain,
            }
        }
    }

    pub fn first_to_expire(&self) -> Option<CertificateSummary> {
        self.all().map(|one| certificate::summary(one)).min_by_key(|summary| summary.end_seconds)
    }
}
