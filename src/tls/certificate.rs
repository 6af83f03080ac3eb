//! The fields of a certificate. Unlike the parser of rustls, this also reads version 1, which OpenSSL writes by default.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner, Version};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName};

use crate::config::choices::CertificateUser;

/// What INFO shows of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateSummary {
    /// In hexadecimal digits.
    pub serial: String,
    /// The Unix time at which it expires.
    pub end_seconds: u64,
}

#[derive(Debug)]
pub(super) struct Certificate {
    pub der: CertificateDer<'static>,
    pub public_key: SubjectPublicKeyInfoDer<'static>,
    parsed: CertificateInner<Raw>,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
        let parsed = CertificateInner::<Raw>::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        let public_key = parsed.tbs_certificate().subject_public_key_info().to_der();
        let public_key = public_key.map_err(|_| CertificateError::BadEncoding)?.into();
        Ok(Certificate { der: der.to_vec().into(), public_key, parsed })
    }

    fn fields(&self) -> &TbsCertificateInner<Raw> {
        self.parsed.tbs_certificate()
    }

    pub fn check_time(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.fields().validity();
        match now.as_secs() {
            now if now < validity.not_before.to_unix_duration().as_secs() => Err(CertificateError::NotValidYet),
            now if now > validity.not_after.to_unix_duration().as_secs() => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }

    pub fn summary(&self) -> CertificateSummary {
        let bytes = self.fields().serial_number().as_bytes();
        let significant = bytes.strip_prefix(&[0]).filter(|rest| !rest.is_empty()).unwrap_or(bytes);
        CertificateSummary {
            serial: significant.iter().map(|byte| format!("{byte:02X}")).collect(),
            end_seconds: self.fields().validity().not_after.to_unix_duration().as_secs(),
        }
    }

    pub fn validity_text(&self) -> String {
        let validity = self.fields().validity();
        format!("from {} to {}", validity.not_before, validity.not_after)
    }

    /// Returns true if the key of this certificate has made `signature` with one of the algorithms.
    pub fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        RawPublicKeyEntity::try_from(&self.public_key).is_ok_and(|key| {
            algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
        })
    }

    pub fn has_issued(&self, other: &Certificate, algorithms: &[&dyn SignatureVerificationAlgorithm]) -> bool {
        let signed = other.fields().to_der().ok().zip(other.parsed.signature().as_bytes());
        self.fields().subject() == other.fields().issuer()
            && signed.is_some_and(|(message, signature)| self.has_signed(&message, signature, algorithms))
    }

    /// Returns true if this certificate may sign others, with `depth` more authorities between it and the peer.
    pub fn is_authority(&self, depth: usize) -> bool {
        let (constraints, usage) =
            (self.fields().get_extension::<BasicConstraints>(), self.fields().get_extension::<KeyUsage>());
        let allows_depth = |limit: u8| depth <= usize::from(limit);
        matches!(constraints, Ok(Some((_, found))) if found.ca && found.path_len_constraint.is_none_or(allows_depth))
            && usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.key_cert_sign()))
    }

    /// Returns true for a self-issued certificate of version 1. This version cannot say that it is an authority.
    pub fn is_old_root(&self) -> bool {
        self.fields().version() == Version::V1 && self.is_self_issued()
    }

    pub fn is_self_issued(&self) -> bool {
        self.fields().subject() == self.fields().issuer()
    }

    /// Returns true if the extended key usage is missing, or includes this purpose.
    pub fn allows(&self, purpose: &webpki::KeyUsage) -> bool {
        let is_purpose = |id: &ObjectIdentifier| id.arcs().map(|arc| arc as usize).eq(purpose.oid_values());
        let usage = self.fields().get_extension::<ExtendedKeyUsage>();
        usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.0.iter().any(is_purpose)))
    }

    /// Returns true if the certificate has name constraints, or a critical extension that this module does not check.
    pub fn has_other_limits(&self) -> bool {
        self.fields().extensions().into_iter().flatten().any(|extension| {
            let is_checked = [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID].contains(&extension.extn_id);
            extension.critical && !is_checked || extension.extn_id == NameConstraints::OID
        })
    }

    pub fn names(&self, field: CertificateUser) -> Vec<String> {
        match field {
            CertificateUser::Off => Vec::new(),
            CertificateUser::CommonName => self
                .fields()
                .subject()
                .common_name()
                .ok()
                .flatten()
                .map(|name| name.value().into_owned())
                .into_iter()
                .collect(),
            CertificateUser::Uri => {
                let names = self
                    .fields()
                    .get_extension::<SubjectAltName>()
                    .ok()
                    .flatten()
                    .into_iter()
                    .flat_map(|(_, names)| names.0);
                let uri = |name| {
                    if let GeneralName::UniformResourceIdentifier(uri) = name { Some(uri.to_string()) } else { None }
                };
                names.filter_map(uri).collect()
            }
        }
    }
}
