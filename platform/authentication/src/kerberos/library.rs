//! Safe wrappers for the functions of MIT's GSSAPI library (RFC 2744) that SASL needs.
//!
//! `libgssapi` would link the library at build time, so every build and every machine would need it.
//! Invariants: each handle and buffer of the library has one owner, which releases it. The library is never
//! unloaded.

#![allow(unsafe_code, reason = "calls a C library that is loaded at run time")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use ottla_platform::host::BlockingTaskFailed;

const FILE_NAME: &str = "libgssapi_krb5.so.2";
/// The OID 1.2.840.113554.1.2.2.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The OID of names in the form `NAME/HOST@REALM`.
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const CREDENTIALS_EXPIRED: u32 = 11 << 16;
const MUTUAL_FLAG: u32 = 2;
const INTEGRITY_FLAG: u32 = 32;
const ANONYMOUS_FLAG: u32 = 64;
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;
const TICKET_EXPIRED: i32 = -1_765_328_352;
const UNKNOWN_SERVICE: i32 = -1_765_328_377;
const KDC_UNREACHABLE: i32 = -1_765_328_228;
/// A client or ticket that is not valid yet, and a replay.
const RETRIABLE: [i32; 3] = [-1_765_328_363, -1_765_328_351, -1_765_328_350];
/// The keytab lacks the ticket's key version, or that version with the ticket's encryption type.
const MISSING_KEY: [i32; 2] = [-1_765_328_340, -1_765_328_339];
/// The ticket names a principal of the keytab, but no key has its version and type, or decrypts it.
const WRONG_KEY: [i32; 2] = [-1_765_328_340, -1_765_328_353];
/// Linux's `EPERM`, `ENOENT`, `EIO`, `EACCES`, `ENOTDIR`, `EISDIR`, `ENOSPC`, `EROFS`, `ELOOP` and `EDQUOT`.
const FILE_ERRORS: [i32; 10] = [1, 2, 5, 13, 20, 21, 28, 30, 40, 122];
/// `KRB5_CONFIG_BADFORMAT`, which stands here for every failure to read `krb5.conf`.
const BAD_CONFIG: i32 = -1_765_328_248;

/// Why a Kerberos operation failed. It contains no key, but may name principals and files.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct KerberosError {
    message: String,
    major: u32,
    minor: i32,
}

impl KerberosError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), major: 0, minor: 0 }
    }

    /// For these, Kafka closes the connection without a response, so that the client tries again.
    pub(crate) fn is_retriable(&self) -> bool {
        RETRIABLE.contains(&self.minor)
    }

    pub(super) fn is_missing_key(&self) -> bool {
        MISSING_KEY.contains(&self.minor)
    }

    pub(super) fn is_wrong_key(&self) -> bool {
        WRONG_KEY.contains(&self.minor)
    }

    pub(super) fn is_file_error(&self) -> bool {
        FILE_ERRORS.contains(&self.minor)
    }

    pub(crate) const fn is_bad_config(&self) -> bool {
        self.minor == BAD_CONFIG
    }

    pub(crate) const fn is_unknown_service(&self) -> bool {
        self.minor == UNKNOWN_SERVICE
    }

    pub(crate) const fn is_kdc_unreachable(&self) -> bool {
        self.minor == KDC_UNREACHABLE
    }

    pub(super) const fn is_expiry(&self) -> bool {
        self.major == CREDENTIALS_EXPIRED || self.minor == TICKET_EXPIRED
    }
}

impl From<BlockingTaskFailed> for KerberosError {
    fn from(_: BlockingTaskFailed) -> Self {
        Self::new("the call of the Kerberos library did not finish")
    }
}

type Result<T> = std::result::Result<T, KerberosError>;
type Raw = *mut c_void;

/// The layout of the library's buffers, OIDs and sets: a length of type `L`, and a pointer.
#[repr(C)]
struct Array<L, T>(L, *const T);

type Buffer = Array<usize, u8>;
type Oid = Array<u32, u8>;

const fn buffer(bytes: &[u8]) -> Buffer {
    Array(bytes.len(), bytes.as_ptr())
}

const fn oid(bytes: &'static [u8]) -> Oid {
    Array(bytes.len() as u32, bytes.as_ptr())
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $output:ty)?;)*) => {
        #[derive(Debug)]
        pub(super) struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $output)?,)*
            _loaded: libloading::Library,
        }

        impl Library {
            fn open() -> std::result::Result<Self, libloading::Error> {
                // SAFETY: the signatures are those of the library's stable ABI, which the file name fixes.
                unsafe {
                    let loaded = libloading::Library::new(FILE_NAME)?;
                    Ok(Self { $($name: *loaded.get(stringify!($name))?,)* _loaded: loaded })
                }
            }
        }
    };
}

// An optional argument that is always null here has the type `Raw`.
functions! {
    gss_import_name(&mut u32, &Buffer, &Oid, &mut Raw) -> u32;
    gss_display_name(&mut u32, Raw, &mut Buffer, Raw) -> u32;
    gss_display_status(&mut u32, u32, c_int, &Oid, &mut u32, &mut Buffer) -> u32;
    gss_acquire_cred_from(
        &mut u32, Raw, u32, &Array<usize, Oid>, c_int, Option<&Array<u32, [*const c_char; 2]>>,
        &mut Raw, Raw, Raw
    ) -> u32;
    gss_accept_sec_context(
        &mut u32, &mut Raw, Raw, &Buffer, Raw, &mut Raw, Raw, &mut Buffer, &mut u32, Raw, Raw
    ) -> u32;
    gss_init_sec_context(
        &mut u32, Raw, &mut Raw, Raw, &Oid, u32, u32, Raw, &Buffer, Raw, &mut Buffer, Raw, Raw
    ) -> u32;
    gss_inquire_context(&mut u32, Raw, Raw, &mut Raw, Raw, Raw, Raw, Raw, Raw) -> u32;
    gss_compare_name(&mut u32, Raw, Raw, &mut c_int) -> u32;
    gss_wrap(&mut u32, Raw, c_int, u32, &Buffer, Raw, &mut Buffer) -> u32;
    gss_unwrap(&mut u32, Raw, &Buffer, &mut Buffer, Raw, Raw) -> u32;
    gss_release_buffer(&mut u32, &mut Buffer) -> u32;
    gss_release_name(&mut u32, &mut Raw) -> u32;
    gss_release_cred(&mut u32, &mut Raw) -> u32;
    gss_delete_sec_context(&mut u32, &mut Raw, Raw) -> u32;
    krb5_init_context(&mut Raw) -> i32;
    krb5_free_context(Raw);
    krb5_get_default_realm(Raw, &mut *mut c_char) -> i32;
    krb5_free_default_realm(Raw, *mut c_char);
    krb5_get_host_realm(Raw, *const c_char, &mut *mut *mut c_char) -> i32;
    krb5_free_host_realm(Raw, *mut *mut c_char) -> i32;
    krb5_cc_resolve(Raw, *const c_char, &mut Raw) -> i32;
    krb5_cc_destroy(Raw, Raw) -> i32;
}

macro_rules! handle {
    ($name:ident, $release:ident $(, $extra:expr)?) => {
        #[derive(Debug)]
        pub(super) struct $name(&'static Library, Raw);

        // SAFETY: any thread may use a handle, as long as only one does at a time. The type is not `Sync`.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.1.is_null() {
                    // SAFETY: this value owns the handle.
                    unsafe { (self.0.$release)(&mut 0, &mut self.1 $(, $extra)?) };
                }
            }
        }
    };
}

handle!(Name, gss_release_name);
handle!(Credential, gss_release_cred);
handle!(SecurityContext, gss_delete_sec_context, null_mut());

#[derive(Clone, Copy)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

fn c_string(text: &str) -> Result<CString> {
    CString::new(text)
        .map_err(|_| KerberosError::new("a Kerberos setting contains a NUL character"))
}

impl Library {
    pub(super) fn load() -> Result<&'static Self> {
        static LOADED: OnceLock<Library> = OnceLock::new();
        if let Some(library) = LOADED.get() {
            return Ok(library);
        }
        if cfg!(any(target_feature = "crt-static", not(target_os = "linux"))) {
            return Err(KerberosError::new(format!(
                "Kerberos needs {FILE_NAME}, which only a dynamically linked Linux binary can load: install \
                 Ottla's Debian package, use its image, or build it with `cargo install` on Linux"
            )));
        }
        let library = Self::open().map_err(|error| {
            let cause = std::error::Error::source(&error).unwrap_or(&error);
            KerberosError::new(format!(
                "Kerberos needs MIT's library ({cause}): install libgssapi-krb5-2 on Debian and Ubuntu, or \
                 krb5-libs on Red Hat"
            ))
        })?;
        Ok(LOADED.get_or_init(|| library))
    }

    /// Runs a function that sets a minor status and may fill a buffer. Returns both statuses and the bytes.
    fn run(&self, function: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> (u32, u32, Vec<u8>) {
        let (mut minor, mut output, mut bytes) = (0, Array(0, null()), Vec::new());
        let major = function(&mut minor, &mut output);
        if !output.1.is_null() {
            // SAFETY: the library has allocated a buffer of this length, which is released only here.
            unsafe {
                bytes.extend_from_slice(std::slice::from_raw_parts(output.1, output.0));
                (self.gss_release_buffer)(&mut 0, &mut output);
            }
        }
        (major, minor, bytes)
    }

    /// As [`Self::run`], where any major status but `expected` is an error.
    fn call(
        &self,
        expected: u32,
        function: impl FnOnce(&mut u32, &mut Buffer) -> u32,
    ) -> Result<Vec<u8>> {
        let (major, minor, bytes) = self.run(function);
        if major == expected {
            return Ok(bytes);
        }
        let text = |status, kind| {
            // SAFETY: all arguments are values or references.
            let (.., text) = self.run(|minor, output| unsafe {
                (self.gss_display_status)(minor, status, kind, &oid(KERBEROS), &mut 0, output)
            });
            // The text can quote a name from the peer's ticket.
            String::from_utf8_lossy(&text)
                .chars()
                .filter(|c| !c.is_control())
                .take(500)
                .collect::<String>()
        };
        // The library maps a mechanism's status of 0 to another number.
        let specific = Some(text(minor, MINOR_CODE))
            .filter(|text| minor != 0 && !["", "Success"].contains(&&**text));
        let message = specific.unwrap_or_else(|| text(major, MAJOR_CODE));
        Err(KerberosError { message, major, minor: minor.cast_signed() })
    }

    pub(super) fn name(&'static self, principal: &str) -> Result<Name> {
        let (mut name, text) = (Name(self, null_mut()), c_string(principal)?);
        // SAFETY: the input outlives the call.
        self.call(COMPLETE, |minor, _| unsafe {
            (self.gss_import_name)(
                minor,
                &buffer(text.as_bytes()),
                &oid(PRINCIPAL_NAME),
                &mut name.1,
            )
        })?;
        Ok(name)
    }

    /// `store` has the library's options, such as `keytab`. Without a principal, any in the store is used.
    pub(super) fn credential(
        &'static self,
        usage: Usage,
        principal: Option<&str>,
        store: &[(&CStr, &str)],
    ) -> Result<Credential> {
        let name = principal.map_or_else(|| Ok(Name(self, null_mut())), |text| self.name(text))?;
        let values = store.iter().map(|(_, value)| c_string(value)).collect::<Result<Vec<_>>>()?;
        let pairs = Vec::from_iter(
            store.iter().zip(&values).map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]),
        );
        let store = (!pairs.is_empty()).then_some(Array(pairs.len() as u32, pairs.as_ptr()));
        let (mechanism, mut credential) = (oid(KERBEROS), Credential(self, null_mut()));
        // SAFETY: the name is null or valid, and the arrays and their strings outlive the call.
        self.call(COMPLETE, |minor, _| unsafe {
            (self.gss_acquire_cred_from)(
                minor,
                name.1,
                u32::MAX,
                &Array(1, &raw const mechanism),
                usage as c_int,
                store.as_ref(),
                &mut credential.1,
                null_mut(),
                null_mut(),
            )
        })
        .map_err(|error| self.blame_config(error))?;
        Ok(credential)
    }

    /// Every call reads `krb5.conf` first, and its errors do not name that file.
    fn blame_config(&self, error: KerberosError) -> KerberosError {
        if self.with_krb5(|_| Some(())).is_some() {
            return error;
        }
        let path = std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned());
        let message = format!("cannot use the Kerberos configuration {path}: {error}");
        KerberosError { message, major: error.major, minor: BAD_CONFIG }
    }

    fn with_krb5<T>(&self, work: impl FnOnce(Raw) -> Option<T>) -> Option<T> {
        let mut context = null_mut();
        // SAFETY: the context is used and freed only if it was created.
        unsafe {
            ((self.krb5_init_context)(&mut context) == 0).then_some(())?;
            let result = work(context);
            (self.krb5_free_context)(context);
            result
        }
    }

    pub(super) fn default_realm(&self) -> Option<String> {
        // SAFETY: on success the library returns a C string, which is copied before it is freed.
        self.with_krb5(|context| unsafe {
            let mut realm = null_mut();
            ((self.krb5_get_default_realm)(context, &mut realm) == 0).then_some(())?;
            let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
            (self.krb5_free_default_realm)(context, realm);
            Some(text)
        })
    }

    /// The realm that `krb5.conf` gives a host. It is empty if the client's KDC has to find it.
    pub(super) fn host_realm(&self, host: &str) -> Option<String> {
        let host = c_string(host).ok()?;
        // SAFETY: on success the library returns a list of C strings that ends with null.
        self.with_krb5(|context| unsafe {
            let mut realms = null_mut();
            ((self.krb5_get_host_realm)(context, host.as_ptr(), &mut realms) == 0).then_some(())?;
            let text = (!(*realms).is_null())
                .then(|| CStr::from_ptr(*realms).to_string_lossy().into_owned());
            (self.krb5_free_host_realm)(context, realms);
            text
        })
    }

    pub(super) fn destroy_cache(&self, name: &str) {
        let Ok(name) = c_string(name) else { return };
        // SAFETY: destroying a cache also closes the handle.
        self.with_krb5(|context| unsafe {
            let mut cache = null_mut();
            ((self.krb5_cc_resolve)(context, name.as_ptr(), &mut cache) == 0)
                .then(|| (self.krb5_cc_destroy)(context, cache))
        });
    }
}

/// The result of checking a client's ticket.
pub(super) struct Accepted {
    pub(super) context: SecurityContext,
    pub(super) principal: String,
    /// Empty unless the client has requested mutual authentication.
    pub(super) reply: Vec<u8>,
}

impl SecurityContext {
    /// Kerberos needs only this one token from the client.
    pub(super) fn accept(credential: &Credential, token: &[u8]) -> Result<Accepted> {
        let library = credential.0;
        let (mut context, mut name, mut flags) =
            (Self(library, null_mut()), Name(library, null_mut()), 0);
        // SAFETY: the credential is valid, and the token outlives the call.
        let reply = library.call(COMPLETE, |minor, output| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.1,
                credential.1,
                &buffer(token),
                null_mut(),
                &mut name.1,
                null_mut(),
                output,
                &mut flags,
                null_mut(),
                null_mut(),
            )
        })?;
        // SAFETY: a complete context comes with the client's name.
        let principal = library.call(COMPLETE, |minor, output| unsafe {
            (library.gss_display_name)(minor, name.1, output, null_mut())
        })?;
        let principal = String::from_utf8(principal)
            .map_err(|_| KerberosError::new("the client's principal is not UTF-8"))?;
        if flags & ANONYMOUS_FLAG != 0 || principal.starts_with("WELLKNOWN/ANONYMOUS@") {
            return Err(KerberosError::new("the ticket is anonymous"));
        }
        Ok(Accepted { context, principal, reply })
    }

    /// Whether the key that opened an accepted ticket belongs to this principal.
    pub(super) fn is_for_service(&self, principal: &str) -> Result<bool> {
        let library = self.0;
        let (wanted, mut target, mut is_equal) =
            (library.name(principal)?, Name(library, null_mut()), 0);
        let none = null_mut();
        // SAFETY: the context is valid, and all outputs but one are optional.
        library.call(COMPLETE, |minor, _| unsafe {
            (library.gss_inquire_context)(
                minor,
                self.1,
                none,
                &mut target.1,
                none,
                none,
                none,
                none,
                none,
            )
        })?;
        // SAFETY: both names are null or valid.
        library.call(COMPLETE, |minor, _| unsafe {
            (library.gss_compare_name)(minor, target.1, wanted.1, &mut is_equal)
        })?;
        Ok(is_equal != 0)
    }

    /// Gets a ticket for the service, and returns the first token. It requests mutual authentication.
    pub(super) fn initiate(credential: &Credential, service: &Name) -> Result<(Self, Vec<u8>)> {
        let mut context = Self(credential.0, null_mut());
        let token = context.step(CONTINUE_NEEDED, credential, service, &[])?;
        Ok((context, token))
    }

    /// Checks that the server's reply proves its identity.
    pub(super) fn complete(
        &mut self,
        credential: &Credential,
        service: &Name,
        reply: &[u8],
    ) -> Result<()> {
        self.step(COMPLETE, credential, service, reply).map(drop)
    }

    fn step(
        &mut self,
        expected: u32,
        credential: &Credential,
        service: &Name,
        token: &[u8],
    ) -> Result<Vec<u8>> {
        let library = self.0;
        // SAFETY: the handles are valid, and the token outlives the call.
        library.call(expected, |minor, output| unsafe {
            (library.gss_init_sec_context)(
                minor,
                credential.1,
                &mut self.1,
                service.1,
                &oid(KERBEROS),
                MUTUAL_FLAG | INTEGRITY_FLAG,
                0,
                null_mut(),
                &buffer(token),
                null_mut(),
                output,
                null_mut(),
                null_mut(),
            )
        })
    }

    /// Adds a checksum to a message.
    pub(super) fn wrap_message(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        // SAFETY: the context is null or valid, and the message outlives the call.
        self.0.call(COMPLETE, |minor, output| unsafe {
            (self.0.gss_wrap)(minor, self.1, 0, 0, &buffer(message), null_mut(), output)
        })
    }

    /// Checks a wrapped message, and returns its content.
    pub(super) fn unwrap_message(&mut self, token: &[u8]) -> Result<Vec<u8>> {
        // The library rearranges a rotated token in place.
        let mut token = token.to_vec();
        let input = Array(token.len(), token.as_mut_ptr().cast_const());
        // SAFETY: the context is null or valid, and the copy is writable and outlives the call.
        self.0.call(COMPLETE, |minor, output| unsafe {
            (self.0.gss_unwrap)(minor, self.1, &input, output, null_mut(), null_mut())
        })
    }
}
