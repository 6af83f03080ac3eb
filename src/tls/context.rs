//! Turns the directives `tls-*` into acceptors and a connector.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use super::certificate::CertificateSummary;
use super::ciphers;
use super::files::{IdentityFiles, read_certificates};
use super::handshake::{TlsAcceptor, TlsConnector};
use super::session_cache::SessionCache;
use super::trust::{ClientTrust, Trust, TrustFiles};
use crate::config::Config;
use crate::config::byte_string::ByteString;
use crate::config::choices::TlsAuthClients;

/// The allowed versions and cipher suites.
struct Protocols {
    versions: Vec<&'static SupportedProtocolVersion>,
    provider: Arc<CryptoProvider>,
}

impl Protocols {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but the alternative takes minutes to build")]
    fn new(config: &Config) -> Result<Protocols, String> {
        let versions = ciphers::versions(&config.tls_protocols)?;
        let mut cipher_suites = ciphers::for_tls13(&config.tls_ciphersuites)?;
        if versions.contains(&&rustls::version::TLS12) {
            cipher_suites.extend(ciphers::for_tls12(&config.tls_ciphers)?);
        }
        Ok(Protocols { versions, provider: Arc::new(CryptoProvider { cipher_suites, ..ring::default_provider() }) })
    }

    fn load_trust(&self, files: &TrustFiles) -> Result<Arc<Trust>, String> {
        files.load(self.provider.signature_verification_algorithms).map(Arc::new)
    }

    fn connector(&self, trust: Arc<Trust>, identity: Option<&IdentityFiles>) -> Result<TlsConnector, String> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone()).with_protocol_versions(&self.versions);
        let builder =
            builder.expect("each version has a suite").dangerous().with_custom_certificate_verifier(trust.clone());
        let mut client = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.load(&self.provider, &trust)?),
            None => builder.with_no_client_auth(),
        };
        client.resumption = Resumption::disabled();
        Ok(TlsConnector(Some(Arc::new(client))))
    }
}

impl TlsConnector {
    /// Returns a connector for the tool, with the default versions and cipher suites.
    pub fn load(trust: &TrustFiles, identity: Option<&IdentityFiles>) -> Result<TlsConnector, String> {
        let protocols = Protocols::new(&Config::default())?;
        protocols.connector(protocols.load_trust(trust)?, identity)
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
        if config.tls_port == 0 && !connects {
            return Ok(None);
        }
        let own = identity(config, "tls", [&config.tls_cert_file, &config.tls_key_file], &config.tls_key_file_pass)?;
        let as_client = [&config.tls_client_cert_file, &config.tls_client_key_file];
        let has_client_files = as_client.iter().any(|name| !name.is_empty());
        let as_client = if has_client_files {
            identity(config, "tls-client", as_client, &config.tls_client_key_file_pass)?
        } else {
            own.clone()
        };
        let trust = TrustFiles {
            file: path(config, &config.tls_ca_cert_file),
            directory: path(config, &config.tls_ca_cert_dir),
        };
        if trust.is_empty() && (connects || config.tls_auth_clients != TlsAuthClients::No) {
            return Err(
                "tls-auth-clients, tls-replication and tls-cluster need tls-ca-cert-file or tls-ca-cert-dir".into()
            );
        }
        let protocols = Protocols::new(config)?;
        let summary = |files: &IdentityFiles| Some(read_certificates(&files.certificate).ok()?[0].summary());
        let (own_summary, client_summary) = (summary(&own), summary(&as_client).filter(|_| has_client_files));
        let trust = protocols.load_trust(&trust)?;
        let own = own.load(&protocols.provider, &trust)?;
        if connects {
            trust.warn_if_refused(&as_client.certificate);
        }
        let acceptor = |auth: TlsAuthClients, has_cache: bool| {
            let builder = ServerConfig::builder_with_provider(protocols.provider.clone());
            let builder = builder.with_protocol_versions(&protocols.versions).expect("each version has a suite");
            let verifier = ClientTrust { trust: trust.clone(), is_required: auth == TlsAuthClients::Yes };
            let builder = match auth {
                TlsAuthClients::No => builder.with_no_client_auth(),
                TlsAuthClients::Yes | TlsAuthClients::Optional => builder.with_client_cert_verifier(Arc::new(verifier)),
            };
            let mut server = builder.with_cert_resolver(own.clone());
            server.ignore_client_order = config.tls_prefer_server_ciphers;
            if has_cache {
                server.session_storage = Arc::new(SessionCache::new(config));
            } else {
                (server.session_storage, server.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
            }
            TlsAcceptor(Arc::new(server))
        };
        Ok(Some(TlsContext {
            for_clients: acceptor(config.tls_auth_clients, config.tls_session_caching),
            for_bus: acceptor(TlsAuthClients::Yes, false),
            certificates: [own_summary, client_summary, trust.first_to_expire()],
            anonymous_connector: protocols.connector(trust.clone(), None)?,
            connector: protocols.connector(trust, Some(&as_client))?,
        }))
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
