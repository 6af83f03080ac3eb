//! The functions of OpenSSL for which the crate `openssl` has no safe form.
//!
//! Each thread has a queue of errors in OpenSSL. An old error in it would end the next connection that this thread serves.
//! So code that ignores a failure calls [`clear_errors`].

#![allow(unsafe_code)]

use std::ffi::{c_char, c_int, c_long, c_void};
use std::marker::PhantomData;
use std::ptr;
use std::sync::{Arc, LazyLock, Once, OnceLock};

use foreign_types::{ForeignType, ForeignTypeRef};
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslContext, SslContextBuilder};
use openssl::stack::StackRef;
use openssl::x509::{X509, X509Ref, X509StoreContext, X509StoreContextRef};
use openssl_sys as sys;

use super::certificate::has_signed;
use super::trust::Trust;

// SAFETY: this is the type of the security callback in ssl.h.
type CheckSecurity =
    unsafe extern "C" fn(*const sys::SSL, *const sys::SSL_CTX, c_int, c_int, c_int, *mut c_void, *mut c_void) -> c_int;

// SAFETY: these are the declarations in crypto.h, pem.h, ssl.h, x509.h, x509_vfy.h and x509v3.h.
unsafe extern "C" {
    fn CRYPTO_set_mem_functions(
        allocate: extern "C" fn(usize, *const c_char, c_int) -> *mut c_void,
        // SAFETY: OpenSSL passes only its own allocations to these two functions.
        reallocate: unsafe extern "C" fn(*mut c_void, usize, *const c_char, c_int) -> *mut c_void,
        free: unsafe extern "C" fn(*mut c_void, *const c_char, c_int),
    ) -> c_int;
    fn PEM_read_bio_X509_AUX(
        input: *mut sys::BIO,
        into: *mut *mut sys::X509,
        callback: sys::pem_password_cb,
        argument: *mut c_void,
    ) -> *mut sys::X509;
    fn SSL_CTX_get_security_callback(context: *const sys::SSL_CTX) -> CheckSecurity;
    fn SSL_CTX_set_security_callback(context: *mut sys::SSL_CTX, callback: CheckSecurity);
    fn SSL_CTX_set_cert_verify_callback(
        context: *mut sys::SSL_CTX,
        // SAFETY: see `verify_chain`.
        callback: unsafe extern "C" fn(*mut sys::X509_STORE_CTX, *mut c_void) -> c_int,
        argument: *mut c_void,
    );
    fn SSL_CTX_set_timeout(context: *mut sys::SSL_CTX, seconds: c_long) -> c_long;
    fn X509_check_ca(certificate: *mut sys::X509) -> c_int;
    fn X509_get0_reject_objects(certificate: *mut sys::X509) -> *mut c_void;
    fn X509_get0_trust_objects(certificate: *mut sys::X509) -> *mut c_void;
    fn X509_STORE_CTX_get0_untrusted(check: *const sys::X509_STORE_CTX) -> *mut sys::stack_st_X509;
    fn X509_STORE_CTX_set0_untrusted(check: *mut sys::X509_STORE_CTX, certificates: *mut sys::stack_st_X509);
    fn X509_STORE_set_check_issued(
        store: *mut sys::X509_STORE,
        // SAFETY: see `check_issued`.
        callback: unsafe extern "C" fn(*mut sys::X509_STORE_CTX, *mut sys::X509, *mut sys::X509) -> c_int,
    );
}

/// Starts OpenSSL with jemalloc as its allocator. Call this before any other use of OpenSSL.
///
/// A connection allocates a buffer for each record. This is fast with jemalloc, which has a cache for each thread. As
/// in Redis, this memory does not count for `maxmemory`.
pub(super) fn init() {
    extern "C" fn allocate(bytes: usize, _file: *const c_char, _line: c_int) -> *mut c_void {
        // SAFETY: malloc accepts any size.
        unsafe { tikv_jemalloc_sys::malloc(bytes) }
    }
    // SAFETY: `old` must be null, or a live result of `allocate` or `reallocate`.
    unsafe extern "C" fn reallocate(old: *mut c_void, bytes: usize, _file: *const c_char, _line: c_int) -> *mut c_void {
        // SAFETY: see above.
        unsafe { tikv_jemalloc_sys::realloc(old, bytes) }
    }
    // SAFETY: `old` must be null, or a live result of `allocate` or `reallocate`.
    unsafe extern "C" fn free(old: *mut c_void, _file: *const c_char, _line: c_int) {
        // SAFETY: see above.
        unsafe { tikv_jemalloc_sys::free(old) }
    }
    static START: Once = Once::new();
    START.call_once(|| {
        // SAFETY: no other thread uses OpenSSL yet. If OpenSSL has already allocated memory, the call changes nothing.
        unsafe { CRYPTO_set_mem_functions(allocate, reallocate, free) };
        openssl::init();
    });
}

pub(super) fn clear_errors() {
    // SAFETY: the function has no arguments, and changes only the state of this thread.
    unsafe { sys::ERR_clear_error() };
}

/// Returns the first reason in `errors`, without the codes and the names of source files.
pub(super) fn reason(errors: &ErrorStack) -> &'static str {
    errors.errors().iter().find_map(|error| error.reason()).unwrap_or("unknown error")
}

// ---- PEM ----------------------------------------------------------------------------------------------------------

/// A reader of OpenSSL for a text in memory.
struct Input<'a>(*mut sys::BIO, PhantomData<&'a [u8]>);

impl<'a> Input<'a> {
    fn new(text: &'a [u8]) -> Input<'a> {
        let length = c_int::try_from(text.len()).expect("the size of a file has a limit");
        // SAFETY: the pointer and the length describe `text`, which lives as long as the reader.
        let reader = unsafe { sys::BIO_new_mem_buf(text.as_ptr().cast(), length) };
        assert!(!reader.is_null(), "out of memory");
        Input(reader, PhantomData)
    }
}

impl Drop for Input<'_> {
    fn drop(&mut self) {
        // SAFETY: this value owns the reader.
        unsafe { sys::BIO_free_all(self.0) };
    }
}

struct Passphrase<'a> {
    bytes: &'a [u8],
    is_needed: bool,
}

/// Copies the passphrase to `into`. Without this function, OpenSSL would ask for it on the terminal.
// SAFETY: `argument` must point to a `Passphrase`, and `into` to `room` bytes.
unsafe extern "C" fn give_passphrase(into: *mut c_char, room: c_int, _writes: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: see above. The copy is not longer than `room`.
    unsafe {
        let passphrase = &mut *argument.cast::<Passphrase<'_>>();
        passphrase.is_needed = true;
        let Some(length) = c_int::try_from(passphrase.bytes.len()).ok().filter(|length| *length <= room) else {
            return -1;
        };
        ptr::copy_nonoverlapping(passphrase.bytes.as_ptr(), into.cast(), passphrase.bytes.len());
        length
    }
}

/// Returns the certificates in a PEM text, also those of the type TRUSTED CERTIFICATE. Skips all other sections.
pub(super) fn parse_certificates(text: &[u8]) -> Result<Vec<X509>, ErrorStack> {
    let (input, mut passphrase) = (Input::new(text), Passphrase { bytes: &[], is_needed: false });
    clear_errors();
    // SAFETY: the reader and the passphrase are alive. The caller of the function owns its result.
    let read_next = || unsafe {
        let next = PEM_read_bio_X509_AUX(input.0, ptr::null_mut(), Some(give_passphrase), (&raw mut passphrase).cast());
        (!next.is_null()).then(|| X509::from_ptr(next))
    };
    let (certificates, errors) = (std::iter::from_fn(read_next).collect(), ErrorStack::get());
    let is_end = |error: &openssl::error::Error| {
        error.library_code() == sys::ERR_LIB_PEM && error.reason_code() == sys::PEM_R_NO_START_LINE
    };
    if errors.errors().last().is_some_and(is_end) { Ok(certificates) } else { Err(errors) }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyError {
    /// The text has no key, or the key is damaged.
    Unreadable,
    /// The key is encrypted, and OpenSSL cannot decrypt it with this passphrase.
    Encrypted,
}

/// Returns the first private key in a PEM text.
pub(super) fn parse_key(text: &[u8], passphrase: &[u8]) -> Result<PKey<Private>, KeyError> {
    let (input, mut passphrase) = (Input::new(text), Passphrase { bytes: passphrase, is_needed: false });
    // SAFETY: the reader and the passphrase are alive. The caller of the function owns its result.
    let key = unsafe {
        let argument = (&raw mut passphrase).cast();
        let key = sys::PEM_read_bio_PrivateKey(input.0, ptr::null_mut(), Some(give_passphrase), argument);
        (!key.is_null()).then(|| PKey::from_ptr(key))
    };
    clear_errors();
    key.ok_or(if passphrase.is_needed { KeyError::Encrypted } else { KeyError::Unreadable })
}

/// Returns true for a TRUSTED CERTIFICATE that names the purposes for which it is trusted or rejected.
pub(super) fn has_trust_settings(certificate: &X509Ref) -> bool {
    let certificate = certificate.as_ptr();
    // SAFETY: the certificate is alive, and both functions only read it.
    unsafe { !X509_get0_trust_objects(certificate).is_null() || !X509_get0_reject_objects(certificate).is_null() }
}

// ---- contexts -----------------------------------------------------------------------------------------------------

pub(super) fn set_session_timeout(context: &mut SslContextBuilder, seconds: u32) {
    // SAFETY: the context is alive, and no connection uses it yet.
    unsafe { SSL_CTX_set_timeout(context.as_ptr(), seconds.into()) };
}

/// Lets OpenSSL choose Diffie-Hellman parameters that are as strong as the key of the certificate.
pub(super) fn use_built_in_dh_parameters(context: &mut SslContextBuilder) {
    // SAFETY: the context is alive, and no connection uses it yet.
    unsafe { sys::SSL_CTX_set_dh_auto(context.as_ptr(), 1) };
}

/// Lets this side send a chain whose signatures or issuers are too weak for the security level. The peer decides if it
/// trusts such a chain. The level still applies to the key of this side, and to the chain of the peer.
pub(super) fn allow_any_own_issuer(context: &mut SslContextBuilder) {
    /// SSL_SECOP_CA_KEY and SSL_SECOP_CA_MD in ssl.h.
    const OWN_ISSUER_CHECKS: [c_int; 2] = [(6 << 16) | 17, (6 << 16) | 18];
    static DEFAULT_CHECK: OnceLock<CheckSecurity> = OnceLock::new();
    // SAFETY: only OpenSSL calls this function, with the arguments of a security callback.
    unsafe extern "C" fn check(
        ssl: *const sys::SSL,
        context: *const sys::SSL_CTX,
        operation: c_int,
        bits: c_int,
        algorithm: c_int,
        object: *mut c_void,
        argument: *mut c_void,
    ) -> c_int {
        if OWN_ISSUER_CHECKS.contains(&operation) {
            return 1;
        }
        // SAFETY: the arguments are passed on unchanged.
        DEFAULT_CHECK
            .get()
            .map_or(0, |default| unsafe { default(ssl, context, operation, bits, algorithm, object, argument) })
    }
    // SAFETY: the context is alive, and no connection uses it yet. Each new context has the same default callback.
    unsafe {
        DEFAULT_CHECK.get_or_init(|| SSL_CTX_get_security_callback(context.as_ptr()));
        SSL_CTX_set_security_callback(context.as_ptr(), check);
    }
}

static TRUST_INDEX: LazyLock<Index<SslContext, Arc<Trust>>> =
    LazyLock::new(|| SslContext::new_ex_index().expect("out of memory"));

/// Lets OpenSSL build the chain of a peer with the help of `trust`.
pub(super) fn build_chains_with(context: &mut SslContextBuilder, trust: Arc<Trust>) {
    // SAFETY: the context and its store are alive, and no connection uses them yet.
    unsafe {
        SSL_CTX_set_cert_verify_callback(context.as_ptr(), verify_chain, ptr::null_mut());
        if trust.has_equal_names() {
            X509_STORE_set_check_issued(sys::SSL_CTX_get_cert_store(context.as_ptr()), check_issued);
        }
    }
    context.set_ex_data(*TRUST_INDEX, trust);
}

fn trust_of(check: &X509StoreContextRef) -> Option<&Trust> {
    check.ex_data(X509StoreContext::ssl_idx().ok()?)?.ssl_context().ex_data(*TRUST_INDEX).map(Arc::as_ref)
}

/// Runs the check of OpenSSL with [`Trust::candidates`] in place of the certificates that the peer has sent.
// SAFETY: only OpenSSL calls this function, with a check that is ready to run.
unsafe extern "C" fn verify_chain(check: *mut sys::X509_STORE_CTX, _argument: *mut c_void) -> c_int {
    // SAFETY: in a handshake, `sent` has at least the certificate of the peer. The check owns neither list, and gets
    // its old list back before the new one is freed.
    unsafe {
        let sent = X509_STORE_CTX_get0_untrusted(check);
        let trust = trust_of(X509StoreContextRef::from_ptr(check));
        let Some(Ok(candidates)) = trust.map(|trust| trust.candidates(StackRef::from_ptr(sent))) else { return 0 };
        X509_STORE_CTX_set0_untrusted(check, candidates.as_ptr());
        let result = sys::X509_verify_cert(check);
        X509_STORE_CTX_set0_untrusted(check, sent);
        if result > 0 && !X509StoreContextRef::from_ptr(check).chain().is_some_and(may_anchor_sign) {
            sys::X509_STORE_CTX_set_error(check, sys::X509_V_ERR_INVALID_CA);
            return 0;
        }
        c_int::from(result > 0)
    }
}

/// Returns false if the anchor of a chain has signed another certificate, but is no root and lacks `CA:TRUE`. OpenSSL
/// applies its weaker rule for old roots to each anchor.
fn may_anchor_sign(chain: &StackRef<X509>) -> bool {
    chain.iter().skip(1).last().is_none_or(|anchor| {
        // SAFETY: the certificate is alive.
        let is_authority = unsafe { X509_check_ca(anchor.as_ptr()) } == 1;
        is_authority || has_signed(anchor, anchor)
    })
}

// SAFETY: only OpenSSL calls this function, with a running check and two certificates.
unsafe extern "C" fn check_issued(
    check: *mut sys::X509_STORE_CTX,
    subject: *mut sys::X509,
    issuer: *mut sys::X509,
) -> c_int {
    // SAFETY: all three are alive during the call.
    let (check, subject, issuer) =
        unsafe { (X509StoreContextRef::from_ptr(check), X509Ref::from_ptr(subject), X509Ref::from_ptr(issuer)) };
    c_int::from(trust_of(check).is_some_and(|trust| trust.is_likely_issuer(issuer, subject)))
}
