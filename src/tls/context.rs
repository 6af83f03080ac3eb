//! Turns the directives `tls-*` into acceptors and a connector.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use openssl::error::ErrorStack;
use openssl::ssl::{SslContext, SslContextBuilder, SslOptions, SslSessionCacheMode, SslVerifyMode};
use parking_lot::RwLock;

use super::certificate::{self, CertificateSummary};
use super::files::{Identity, IdentityFiles};
use super::handshake::{TlsAcceptor, TlsConnector};
use super::library;
use super::protocols::{self, Side};
use super::trust::{Trust, TrustFiles};
use crate::config::Config;
use crate::config::byte_string::ByteString;
use crate::config::choices::TlsAuthClients;

/// The size of the session cache if the directive sets no limit or a higher one.
const SESSIONS_MAX: u32 = 100_000;

/// Runs `load` with OpenSSL ready, and leaves no error in the queue of this thread.
fn with_library<T>(load: impl FnOnce() -> T) -> T {
    library::init();
    let loaded = load();
    library::clear_errors();
    loaded
}

fn failed(errors: ErrorStack) -> String {
    format!("OpenSSL: {}", library::reason(&errors))
}

/// Returns a context that resumes no sessions. `auth` says if the peer needs a certificate.
fn new_context(
    config: &Config,
    side: Side,
    trust: &Arc<Trust>,
    identity: Option<&Identity>,
    auth: TlsAuthClients,
) -> Result<SslContextBuilder, String> {
    let mut context = protocols::new_context(config, side)?;
    identity.map_or(Ok(()), |identity| identity.add_to(&mut context))?;
    trust.add_to(&mut context).map_err(failed)?;
    context.set_verify(match auth {
        TlsAuthClients::No => SslVerifyMode::NONE,
        TlsAuthClients::Optional => SslVerifyMode::PEER,
        TlsAuthClients::Yes => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
    });
    context.set_session_cache_mode(SslSessionCacheMode::OFF);
    context.set_options(SslOptions::NO_TICKET);
    context.set_num_tickets(0).map_err(failed)?;
    Ok(context)
}

fn client_context(config: &Config, trust: &Arc<Trust>, identity: Option<&Identity>) -> Result<SslContext, String> {
    new_context(config, Side::Client, trust, identity, TlsAuthClients::Yes).map(SslContextBuilder::build)
}

/// Lets clients resume sessions: with a ticket, or from the cache if they use TLS 1.2 without tickets.
fn allow_resumption(context: &mut SslContextBuilder, config: &Config) -> Result<(), ErrorStack> {
    let size = Some(config.tls_session_cache_size).filter(|size| (1..SESSIONS_MAX).contains(size));
    context.set_session_cache_mode(SslSessionCacheMode::SERVER);
    context.set_session_cache_size(size.unwrap_or(SESSIONS_MAX) as i32);
    library::set_session_timeout(context, config.tls_session_cache_timeout);
    context.set_session_id_context(b"cairn")?;
    context.clear_options(SslOptions::NO_TICKET);
    // One ticket is enough, because it works many times, and each resumed session gets a new one.
    context.set_num_tickets(1)
}

impl TlsConnector {
    /// Returns a connector for the tool, with the default versions and cipher suites.
    pub fn load(trust: &TrustFiles, identity: Option<&IdentityFiles>) -> Result<TlsConnector, String> {
        with_library(|| {
            let trust = trust.load()?;
            let identity = identity.map(|files| files.load(&trust)).transpose()?;
            Ok(TlsConnector(Some(client_context(&Config::default(), &trust, identity.as_ref())?)))
        })
    }
}

/// Everything that new connections of a server need.
pub struct TlsContext {
    for_clients: TlsAcceptor,
    /// As in Redis, a node always needs a certificate on the bus.
    for_bus: TlsAcceptor,
    connector: TlsConnector,
    anonymous_connector: TlsConnector,
    certificates: [Option<CertificateSummary>; 3],
}

impl TlsContext {
    /// Reads the files of the configuration. Returns `None` if no connection uses TLS.
    pub fn load(config: &Config) -> Result<Option<TlsContext>, String> {
        let connects = config.tls_replication || config.tls_cluster;
        if [config.tls_port, config.standalone_tls_port] == [0, 0] && !connects {
            return Ok(None);
        }
        let own = identity(config, "tls", [&config.tls_cert_file, &config.tls_key_file], &config.tls_key_file_pass)?;
        let as_client = [&config.tls_client_cert_file, &config.tls_client_key_file];
        let has_client_files = as_client.iter().any(|name| !name.is_empty());
        let as_client = has_client_files
            .then(|| identity(config, "tls-client", as_client, &config.tls_client_key_file_pass))
            .transpose()?;
        let trust = TrustFiles {
            file: path(config, &config.tls_ca_cert_file),
            directory: path(config, &config.tls_ca_cert_dir),
        };
        if trust.is_empty() && (connects || config.tls_auth_clients != TlsAuthClients::No) {
            return Err(
                "tls-auth-clients, tls-replication and tls-cluster need tls-ca-cert-file or tls-ca-cert-dir".into()
            );
        }
        with_library(|| TlsContext::from_files(config, &trust, &own, as_client.as_ref())).map(Some)
    }

    fn from_files(
        config: &Config,
        trust: &TrustFiles,
        own: &IdentityFiles,
        as_client: Option<&IdentityFiles>,
    ) -> Result<TlsContext, String> {
        let trust = trust.load()?;
        let (own, as_client) = (own.load(&trust)?, as_client.map(|files| files.load(&trust)).transpose()?);
        let summary = |identity: &Identity| certificate::summary(&identity.certificate);
        let certificates = [Some(summary(&own)), as_client.as_ref().map(summary), trust.first_to_expire()];

        let mut for_clients = new_context(config, Side::Server, &trust, Some(&own), config.tls_auth_clients)?;
        let mut for_bus = new_context(config, Side::Server, &trust, Some(&own), TlsAuthClients::Yes)?;
        if config.tls_session_caching && config.tls_session_cache_timeout > 0 {
            allow_resumption(&mut for_clients, config).map_err(failed)?;
        }
        let dh_file = path(config, &config.tls_dh_params_file);
        let of_clients = protocols::set_dh_parameters(&mut for_clients, dh_file.as_deref());
        let of_bus = protocols::set_dh_parameters(&mut for_bus, dh_file.as_deref());
        if let Err(reason) = of_clients.and(of_bus) {
            tracing::warn!("The Diffie-Hellman parameters of OpenSSL are used in place of {reason}");
        }
        let (for_clients, for_bus) = (TlsAcceptor(for_clients.build()), TlsAcceptor(for_bus.build()));

        let as_client = as_client.as_ref().unwrap_or(&own);
        let connector = client_context(config, &trust, Some(as_client))?;
        if (config.tls_replication || config.tls_cluster)
            && let Err(error) = for_bus.try_client(&connector)
            && error.kind() == io::ErrorKind::InvalidData
        {
            tracing::warn!("A Cairn server with the same CA file refuses {}: {error}", as_client.path.display());
        }
        let anonymous_connector = TlsConnector(Some(client_context(config, &trust, None)?));
        Ok(TlsContext {
            for_clients,
            for_bus,
            connector: TlsConnector(Some(connector)),
            anonymous_connector,
            certificates,
        })
    }
}

fn path(config: &Config, name: &ByteString) -> Option<PathBuf> {
    (!name.is_empty()).then(|| config.dir.join(name))
}

/// `prefix` is the start of the names of the three directives.
fn identity(
    config: &Config,
    prefix: &str,
    [certificate, key]: [&ByteString; 2],
    passphrase: &ByteString,
) -> Result<IdentityFiles, String> {
    Ok(IdentityFiles {
        certificate: path(config, certificate).ok_or_else(|| format!("{prefix}-cert-file is not set"))?,
        key: path(config, key).ok_or_else(|| format!("{prefix}-key-file is not set"))?,
        passphrase: passphrase.clone(),
    })
}

/// The current context of a server. Only a holder of the lock for configuration changes replaces it.
#[derive(Default)]
pub struct LiveTls(RwLock<Option<TlsContext>>);

impl LiveTls {
    pub fn replace(&self, context: Option<TlsContext>) {
        *self.0.write() = context;
    }

    pub fn client_acceptor(&self) -> io::Result<TlsAcceptor> {
        self.read(|context| context.for_clients.clone())
    }

    pub fn bus_acceptor(&self) -> io::Result<TlsAcceptor> {
        self.read(|context| context.for_bus.clone())
    }

    /// `has_tls` is the value of `tls-replication` or `tls-cluster`.
    pub fn connector(&self, has_tls: bool) -> io::Result<TlsConnector> {
        if has_tls { self.read(|context| context.connector.clone()) } else { Ok(TlsConnector::default()) }
    }

    /// Returns a connector that shows no certificate.
    pub fn anonymous_connector(&self) -> io::Result<TlsConnector> {
        self.read(|context| context.anonymous_connector.clone())
    }

    /// Returns the certificate of the server, its certificate as a client, and the trusted one that expires first.
    pub fn certificates(&self) -> [Option<CertificateSummary>; 3] {
        self.read(|context| context.certificates.clone()).unwrap_or_default()
    }

    fn read<T>(&self, part: impl FnOnce(&TlsContext) -> T) -> io::Result<T> {
        self.0.read().as_ref().map(part).ok_or_else(|| io::Error::other("TLS has just been turned off"))
    }
}
