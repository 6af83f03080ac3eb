//! Makes a certificate for servers and clients on this machine.

use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, MsbOption};
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509Name};

use super::library;

const VALID_DAYS: u32 = 36_500;

/// A self-signed certificate for `localhost` and its key, both in the PEM format.
pub struct SelfSigned {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

impl SelfSigned {
    pub fn generate() -> Result<SelfSigned, ErrorStack> {
        library::init();
        let key = PKey::from_ec_key(EcKey::generate(&*EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?)?)?;
        let mut name = X509Name::builder()?;
        name.append_entry_by_nid(Nid::COMMONNAME, "localhost")?;
        let name = name.build();
        // A browser refuses two certificates with the same issuer and serial number.
        let mut serial = BigNum::new()?;
        serial.rand(127, MsbOption::ONE, false)?;
        let mut certificate = X509::builder()?;
        // The number 2 means version 3.
        certificate.set_version(2)?;
        certificate.set_serial_number(&*serial.to_asn1_integer()?)?;
        certificate.set_subject_name(&name)?;
        certificate.set_issuer_name(&name)?;
        certificate.set_not_before(&*Asn1Time::from_unix(0)?)?;
        certificate.set_not_after(&*Asn1Time::days_from_now(VALID_DAYS)?)?;
        certificate.set_pubkey(&key)?;
        let context = certificate.x509v3_context(None, None);
        let hosts = SubjectAlternativeName::new().dns("localhost").ip("127.0.0.1").build(&context)?;
        certificate.append_extension(hosts)?;
        certificate.sign(&key, MessageDigest::sha256())?;
        Ok(SelfSigned { certificate: certificate.build().to_pem()?, key: key.private_key_to_pem_pkcs8()? })
    }
}
