//! Reads the fields of a certificate.

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::nid::Nid;
use openssl::x509::X509Ref;

use super::library;
use crate::base::clock;
use crate::config::choices::CertificateUser;

/// What INFO shows of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateSummary {
    /// In hexadecimal digits.
    pub serial: String,
    /// The Unix time at which it expires.
    pub end_seconds: u64,
}

pub(super) fn summary(certificate: &X509Ref) -> CertificateSummary {
    let serial = certificate.serial_number().to_bn().and_then(|number| number.to_hex_str());
    CertificateSummary {
        serial: serial.map_or(String::new(), |digits| format!("{:0>2}", &**digits)),
        end_seconds: unix_seconds(certificate.not_after()),
    }
}

/// Returns 0 for a time that is invalid or before 1970.
fn unix_seconds(time: &Asn1TimeRef) -> u64 {
    let since_epoch = Asn1Time::from_unix(0).and_then(|epoch| epoch.diff(time));
    since_epoch.map_or(0, |span| (i64::from(span.days) * 86_400 + i64::from(span.secs)).max(0) as u64)
}

pub(super) fn is_current(certificate: &X509Ref) -> bool {
    (unix_seconds(certificate.not_before())..=unix_seconds(certificate.not_after()))
        .contains(&(clock::unix_ms() / 1000))
}

/// Returns true if `subject` has the name of `issuer` as its issuer, and a signature of its key. This does not say that
/// `issuer` may sign.
pub(super) fn has_signed(issuer: &X509Ref, subject: &X509Ref) -> bool {
    let has_signed = issuer.subject_name().try_cmp(subject.issuer_name()).is_ok_and(|order| order.is_eq())
        && issuer.public_key().and_then(|key| subject.verify(&key)).unwrap_or(false);
    library::clear_errors();
    has_signed
}

/// Returns the user names in a field of the certificate.
pub(super) fn names(certificate: &X509Ref, field: CertificateUser) -> Vec<String> {
    let names = match field {
        CertificateUser::Off => Vec::new(),
        CertificateUser::CommonName => {
            let first = certificate.subject_name().entries_by_nid(Nid::COMMONNAME).next();
            first.and_then(|name| name.data().to_string().ok()).into_iter().collect()
        }
        CertificateUser::Uri => {
            let names = certificate.subject_alt_names().into_iter().flatten();
            names.filter_map(|name| name.uri().map(str::to_owned)).collect()
        }
    };
    library::clear_errors();
    names
}
