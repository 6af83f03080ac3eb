//! Certificates that the command `openssl` makes, and redis-cli as a client with them.

use std::process::Command;

use crate::support::{DataDirectory, Program, Server, free_port};

pub const NEW_EC_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A directory with the authority `ca`, and with `node`, which has version 1 as in the test script of Redis.
pub struct Certificates(DataDirectory);

pub struct TlsServer {
    pub server: Server,
    pub port: u16,
}

impl Certificates {
    pub fn new() -> Certificates {
        let made = Certificates(DataDirectory::new());
        made.self_sign("ca");
        made.issue("node", "ca", "");
        made
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path(name).to_str().unwrap().to_owned()
    }

    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.path("")).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn self_sign(&self, name: &str) {
        self.shell(&format!("openssl req -x509 {NEW_EC_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt"));
    }

    /// Like [`Certificates::issue`], for a certificate that signs itself.
    pub fn issue_root(&self, name: &str, extensions: &str) {
        self.shell(&format!(
            "echo '{extensions}' > extensions
             openssl req -new {NEW_EC_KEY} -subj /CN={name} -keyout {name}.key -out request
             openssl x509 -req -in request -key {name}.key -extfile extensions -out {name}.crt"
        ));
    }

    /// Makes `name.crt`, and `name.key` if it is missing. `extensions` are lines in the format of OpenSSL.
    pub fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        self.issue_with(name, issuer, extensions, "-days 2");
    }

    pub fn issue_with(&self, name: &str, issuer: &str, extensions: &str, options: &str) {
        let file = if extensions.is_empty() { "" } else { "-extfile extensions" };
        self.shell(&format!(
            "[ -f {name}.key ] || openssl ecparam -genkey -name prime256v1 -out {name}.key
             echo '{extensions}' > extensions
             openssl req -new -key {name}.key -subj /CN={name} -out request
             openssl x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key {file} {options} -out {name}.crt"
        ));
    }

    /// Returns the arguments of a server with the certificate `name`.
    pub fn server_arguments(&self, name: &str, port: u16) -> Vec<String> {
        let (own, ca) = (self.path(name), self.path("ca.crt"));
        let line =
            format!("--tls-port {port} --tls-cert-file {own}.crt --tls-key-file {own}.key --tls-ca-cert-file {ca}");
        line.split(' ').map(str::to_owned).collect()
    }

    /// Starts a server with the certificate `node`. It also has a port without TLS.
    pub fn start(&self, program: Program, more: &str) -> TlsServer {
        self.start_on(program, &DataDirectory::new(), more)
    }

    pub fn start_on(&self, program: Program, directory: &DataDirectory, more: &str) -> TlsServer {
        let port = free_port();
        let own = self.server_arguments("node", port);
        let arguments: Vec<&str> = own.iter().map(String::as_str).chain(more.split_whitespace()).collect();
        TlsServer { server: Server::start_program_on(program, directory, &arguments), port }
    }

    /// Returns the options of redis-cli for the certificate `name`. An empty name means no certificate.
    pub fn client_options(&self, name: &str) -> String {
        let (own, ca) = (self.path(name), self.path("ca.crt"));
        let own = if name.is_empty() { String::new() } else { format!(" --cert {own}.crt --key {own}.key") };
        format!("--tls --cacert {ca}{own}")
    }

    /// Returns the output of redis-cli with the certificate `name`, also after an error.
    pub fn cli(&self, name: &str, port: u16, line: &str) -> String {
        self.shell(&format!("timeout 60 redis-cli {} -p {port} {line} 2>&1 || true", self.client_options(name)))
            .trim()
            .to_owned()
    }
}
