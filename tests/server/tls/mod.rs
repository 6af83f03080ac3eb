//! TLS for clients. The other side is always OpenSSL.

mod certificates;
mod chains;
mod endings;
mod groups;
mod links;
mod tool;
mod web;

use std::io::{Read, Write};
use std::net::TcpStream;

use self::certificates::{Certificates, TlsServer};
use crate::support::{Program, Reply, SILENT_TIMEOUT, check, free_port, run_to_exit, wait_until};

/// Returns what `openssl s_client` prints about a connection with the certificate `node`.
fn handshake(made: &Certificates, port: u16, options: &str) -> String {
    made.shell(&format!(
        "echo QUIT | timeout 60 openssl s_client -connect 127.0.0.1:{port} -ign_eof -nocommands -cert node.crt -key node.key \
         {options} 2>&1 || true"
    ))
}

#[test]
fn only_trusted_certificates_are_accepted() {
    let made = Certificates::new();
    made.self_sign("stranger");
    made.issue("middle", "ca", "basicConstraints=critical,CA:TRUE,pathlen:0");
    made.issue("too-deep", "middle", "basicConstraints=critical,CA:TRUE");
    made.issue("no-authority", "ca", "basicConstraints=CA:FALSE");
    made.issue("limited", "ca", "basicConstraints=critical,CA:TRUE\nextendedKeyUsage=serverAuth");
    // This authority has the name of the trusted one, but another key.
    made.shell("openssl req -x509 -key stranger.key -subj /CN=ca -out twin.crt; cp stranger.key twin.key");
    let TlsServer { server: _server, port } = made.start(Program::Cairn, "");
    for (issuers, options, is_trusted) in [
        ("ca", "-days 2", true),
        ("middle", "-days 2", true),
        ("ca", "-days -1", false),
        ("stranger", "-days 2", false),
        ("twin", "-days 2", false),
        ("node", "-days 2", false),
        ("no-authority", "-days 2", false),
        ("limited", "-days 2", false),
        ("too-deep middle", "-days 2", false),
    ] {
        for extensions in [
            "",
            "extendedKeyUsage=clientAuth",
            "basicConstraints=CA:TRUE",
            "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth,clientAuth",
        ] {
            made.issue_with("client", issuers.split(' ').next().unwrap(), extensions, options);
            made.shell(&format!("for name in {issuers}; do cat $name.crt >> client.crt; done"));
            assert_eq!(made.cli("client", port, "PING") == "PONG", is_trusted, "{issuers} {options} {extensions}");
        }
    }
    made.issue("client", "ca", "extendedKeyUsage=serverAuth");
    for name in ["client", "limited", "stranger", "twin", ""] {
        assert_ne!(made.cli(name, port, "PING"), "PONG", "{name}");
    }
}

#[test]
fn issuers_that_are_only_in_the_ca_file_are_sent() {
    let made = Certificates::new();
    made.issue("upper", "ca", "basicConstraints=critical,CA:TRUE");
    made.issue("lower", "upper", "basicConstraints=critical,CA:TRUE");
    made.issue("node", "lower", "");
    made.shell("cat upper.crt ca.crt lower.crt > all.crt");
    let TlsServer { server: _server, port } =
        made.start(Program::Cairn, &format!("--tls-ca-cert-file {}", made.path("all.crt")));
    assert_eq!(made.cli("node", port, "PING"), "PONG");
}

#[test]
fn a_passphrase_can_have_any_bytes() {
    let made = Certificates::new();
    made.shell(r"printf 'caf\351' | openssl pkey -in node.key -aes256 -passout stdin -out locked.key");
    let TlsServer { server, port } = made.start(Program::Cairn, "");
    let (mut client, key) = (server.client(), made.path("locked.key"));
    let command: [&[u8]; 6] = [b"CONFIG", b"SET", b"tls-key-file", key.as_bytes(), b"tls-key-file-pass", b"caf\xe9"];
    assert_eq!(client.command(&command), Reply::ok());
    for wrong in ["cafe".to_owned(), "long".repeat(1000)] {
        assert!(client.run(&format!("CONFIG SET tls-key-file-pass {wrong}")).error().contains("passphrase is wrong"));
    }
    assert_eq!(made.cli("node", port, "PING"), "PONG");
}

#[test]
fn a_trusted_certificate_that_is_no_authority_cannot_sign_others() {
    let made = Certificates::new();
    made.self_sign("other");
    made.issue("pinned", "other", "basicConstraints=CA:FALSE");
    made.shell("mkdir trusted; cp pinned.crt pinned.key node.crt trusted");
    let TlsServer { server: _server, port } =
        made.start(Program::Cairn, &format!("--tls-ca-cert-dir {}", made.path("trusted")));
    assert_eq!(made.cli("pinned", port, "PING"), "PONG");
    for (issuer, extensions) in [("pinned", ""), ("pinned", "basicConstraints=CA:FALSE"), ("node", "")] {
        made.issue("client", issuer, extensions);
        assert_ne!(made.cli("client", port, "PING"), "PONG", "{issuer} {extensions}");
    }
}

#[test]
fn a_certificate_can_be_optional_and_can_name_a_user() {
    let made = Certificates::new();
    made.self_sign("stranger");
    made.issue("alice", "ca", "subjectAltName=URI:spiffe://example/bob");
    let TlsServer { server, port } =
        made.start(Program::Cairn, "--tls-auth-clients optional --tls-auth-clients-user CN");
    let mut client = server.client();
    check(
        &mut client,
        "ACL SETUSER alice on +@all\nACL SETUSER node off +@all\nACL SETUSER spiffe://example/bob on +@all",
    );
    let user = |name| made.cli(name, port, "ACL WHOAMI");
    assert_eq!(["alice", "node", ""].map(user), ["alice", "default", "default"]);
    assert_ne!(user("stranger"), "default");
    assert_eq!(client.info("stats", "acl_access_denied_tls_cert"), "1");
    let log = client.run("ACL LOG");
    assert_eq!(["reason", "username"].map(|name| log.items()[0].field(name).text()), ["tls-cert", "node"]);
    check(&mut client, "CONFIG SET tls-auth-clients-user URI => +OK");
    assert_eq!(user("alice"), "spiffe://example/bob");
    check(&mut client, "CONFIG SET tls-auth-clients no => +OK");
    assert_eq!(["alice", "stranger"].map(user), ["default", "default"]);
}

#[test]
fn the_usual_forms_of_keys_are_read() {
    let made = Certificates::new();
    made.shell("openssl genrsa -out rsa.key 2048; openssl genpkey -algorithm ed25519 -out ed.key");
    let TlsServer { server, port } = made.start(Program::Cairn, "--tls-key-file-pass secret");
    let mut client = server.client();
    for (name, conversion) in [
        ("rsa", "pkey"),
        ("rsa", "rsa -traditional"),
        ("rsa", "rsa -traditional -aes128"),
        ("rsa", "rsa -traditional -des3"),
        ("rsa", "pkey -aes192"),
        ("rsa", "pkey -des3"),
        ("rsa", "pkcs8 -topk8 -v2 des3"),
        ("rsa", "pkcs8 -topk8 -scrypt"),
        ("ec", "pkey"),
        ("ec", "ec -aes256"),
        ("ec", "ec -no_public"),
        ("ec", "pkey -ec_conv_form compressed"),
        ("ec", "pkcs8 -topk8 -v2 aes256 -v2prf hmacWithSHA1"),
        ("ed", "pkey"),
    ] {
        made.issue(name, "ca", "");
        made.shell(&format!(
            "openssl {conversion} -in {name}.key -passout pass:secret -out form.key; cat {name}.crt form.key > both"
        ));
        let both = made.path("both");
        assert_eq!(
            client.run(&format!("CONFIG SET tls-cert-file {both} tls-key-file {both}")),
            Reply::ok(),
            "{conversion}"
        );
        for version in ["-tls1_2", "-tls1_3"] {
            let output = handshake(&made, port, version);
            assert!(
                output.contains("+OK") && output.replace(' ', "").contains(&format!("subject=CN={name}")),
                "{output}"
            );
        }
    }
}

#[test]
fn indented_and_joined_files_and_version_2_of_a_key_are_read() {
    let made = Certificates::new();
    made.shell("openssl genpkey -algorithm ed25519 -out ed.key");
    made.issue("ed", "ca", "");
    made.shell(
        r"{ printf '\060\121\002\001\001'; openssl pkey -in ed.key -outform der | tail -c +6
            printf '\201\041\000'; openssl pkey -in ed.key -pubout -outform der | tail -c 32; } > key.der
          { head -c -1 ed.crt; head -n 1 ed.key; base64 key.der; tail -n 1 ed.key; } | sed 's/^/  /; s/$/\r/' > both",
    );
    let both = made.path("both");
    let TlsServer { server: _server, port } =
        made.start(Program::Cairn, &format!("--tls-cert-file {both} --tls-key-file {both}"));
    assert_eq!(made.cli("node", port, "PING"), "PONG");
}

#[test]
fn a_bad_file_is_named_and_changes_nothing() {
    let made = Certificates::new();
    made.issue_with("old", "ca", "", "-days -1");
    made.shell("openssl pkey -in node.key -aes256 -passout pass:secret -out locked.key; head -c 300 node.crt > cut.crt; mkfifo pipe");
    let TlsServer { server, port } = made.start(Program::Cairn, "");
    for (directive, file, reason) in [
        ("tls-cert-file", "missing", "No such file"),
        ("tls-cert-file", "old.crt", "has expired"),
        ("tls-cert-file", "cut.crt", "PEM format"),
        ("tls-cert-file", "pipe", "not a regular file"),
        ("tls-key-file", "old.key", "does not belong to"),
        ("tls-key-file", "node.crt", "no private key"),
        ("tls-key-file", "locked.key", "passphrase is not set"),
        ("tls-ca-cert-file", "node.key", "no certificate"),
        ("tls-ca-cert-file", "old.crt", "has expired"),
        ("tls-ca-cert-dir", "missing", "No such file"),
    ] {
        let (path, option) = (made.path(file), format!("--{directive}"));
        let reply = format!("{:?}", server.client().run(&format!("CONFIG SET {directive} {path}")));
        let own = made.server_arguments("node", free_port());
        let arguments: Vec<&str> = own.iter().map(String::as_str).chain([&option, &path, "--port", "0"]).collect();
        let exit = run_to_exit(&arguments, "");
        assert_eq!(exit.code, Some(1));
        for text in [reply, exit.output] {
            assert!(text.contains(&format!("{path}: ")) && text.contains(reason), "{text}");
        }
        assert_eq!(made.cli("node", port, "PING"), "PONG");
    }
    let exit = run_to_exit(&["--tls-port", &free_port().to_string(), "--port", "0"], "");
    assert!(exit.code == Some(1) && exit.output.contains("tls-cert-file is not set"), "{}", exit.output);
}

#[test]
fn new_files_apply_to_new_connections_and_old_ones_stay() {
    let made = Certificates::new();
    let own = made.path("own");
    made.shell("cat node.crt node.key > own");
    let TlsServer { server, port } = made.start(Program::Cairn, &format!("--tls-cert-file {own} --tls-key-file {own}"));
    let mut client = server.client();
    let renew = |name: &str| {
        made.issue(name, "ca", "");
        made.shell(&format!("cat {name}.crt {name}.key > next; mv next own"));
    };
    let shows = |name: &str| handshake(&made, port, "").replace(' ', "").contains(&format!("subject=CN={name}"));
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| made.cli("node", port, "BLPOP list 0"));
        wait_until("the client waits", || client.info("clients", "blocked_clients") == "1");
        renew("second");
        assert!(shows("node"));
        check(&mut client, &format!("CONFIG SET tls-cert-file {own} tls-auto-reload-interval 1 => +OK"));
        assert!(shows("second"));
        renew("third");
        wait_until("the file is read again", || shows("third"));
        check(&mut client, "RPUSH list item => :1");
        assert_eq!(waiting.join().unwrap(), "list\nitem");
    });
}

#[test]
fn versions_ciphers_and_the_session_cache_follow_their_directives() {
    let made = Certificates::new();
    let TlsServer { server, port } = made.start(Program::Cairn, "");
    let (aes, chacha) = ("ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305");
    let (cbc, both) = ("ECDHE-ECDSA-AES128-SHA256", format!("-tls1_2 -cipher {aes}:{chacha}"));
    for (directives, options, expected) in [
        (format!("tls-ciphers {chacha}:{aes}"), both.as_str(), format!("Cipher is {aes}")),
        ("tls-prefer-server-ciphers yes".into(), &both, format!("Cipher is {chacha}")),
        ("tls-ciphersuites TLS_AES_128_GCM_SHA256".into(), "", "Cipher is TLS_AES_128_GCM_SHA256".into()),
        (format!("tls-ciphers {cbc}"), "-tls1_2", format!("Cipher is {cbc}")),
        ("tls-protocols TLSv1.3".into(), "-tls1_2", "Cipher is (NONE)".into()),
        ("tls-protocols TLSv1.2".into(), "-tls1_3", "Cipher is (NONE)".into()),
    ] {
        check(&mut server.client(), &format!("CONFIG SET {directives} => +OK"));
        let output = handshake(&made, port, options);
        assert!(output.contains(&expected), "{directives}: {output}");
    }
    check(&mut server.client(), "CONFIG SET tls-protocols \"TLSv1.2 TLSv1.3\" => +OK");
    for (directives, is_resumed) in
        [("tls-session-caching no", false), ("tls-session-caching yes", true), ("tls-session-cache-timeout 0", false)]
    {
        check(&mut server.client(), &format!("CONFIG SET {directives} => +OK"));
        for kind in ["-tls1_2", "-tls1_2 -no_ticket", "-tls1_3"] {
            made.shell("rm -f session");
            assert!(handshake(&made, port, &format!("{kind} -sess_out session")).contains("+OK"));
            let output = handshake(&made, port, &format!("{kind} -sess_in session"));
            assert_eq!(output.contains("Reused,") && output.contains("+OK"), is_resumed, "{directives} {kind}");
        }
    }
}

#[test]
fn an_unusable_file_of_dh_parameters_causes_only_a_warning() {
    let made = Certificates::new();
    made.shell("openssl genpkey -genparam -algorithm DH -pkeyopt group:ffdhe3072 -out dh");
    let TlsServer { server, port } = made.start(Program::Cairn, "");
    for (file, is_usable) in [("dh", true), ("missing", false), ("node.crt", false)] {
        let path = made.path(file);
        check(&mut server.client(), &format!("CONFIG SET tls-dh-params-file {path} => +OK"));
        assert_eq!(made.cli("node", port, "PING"), "PONG");
        assert_eq!(server.log().contains(&format!("in place of {path}: ")), !is_usable, "{}", server.log());
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn a_stalled_handshake_delays_nobody_and_ends() {
    let made = Certificates::new();
    let TlsServer { server: _server, port } = made.start(Program::Cairn, "");
    let mut stalled = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stalled.write_all(&[22, 3, 1, 2, 0, 1]).unwrap();
    assert_eq!(made.cli("node", port, "PING"), "PONG");
    stalled.set_read_timeout(Some(SILENT_TIMEOUT)).unwrap();
    assert_eq!(stalled.read(&mut [0]).unwrap(), 0);
}

#[test]
fn large_values_pipelines_and_messages_pass_unchanged() {
    let made = Certificates::new();
    let TlsServer { server, port } = made.start(Program::Cairn, "");
    let cli = format!("timeout 60 redis-cli {} -p {port}", made.client_options("node"));
    // The reader of the reply begins late, so that the socket of the server becomes full. The rest is not copied.
    made.shell(&format!(
        "head -c 20000000 /dev/urandom > value; {cli} -x SET large < value
         printf 'GET large\\r\\nQUIT\\r\\n' | timeout 60 openssl s_client -connect 127.0.0.1:{port} -quiet -cert node.crt -key node.key |
             (for _ in $(seq 300); do {cli} CLIENT LIST < /dev/null | grep 'omem-shared=[1-9]' > shared && break; sleep 0.1; done
              tail -c +12 > reply)
         test -s shared
         head -c 20000000 reply | cmp - value
         yes 'INCR counter' | head -n 20000 | {cli} --pipe"
    ));
    let mut client = server.client();
    assert_eq!(client.run("GET counter").text(), "20000");
    std::thread::scope(|scope| {
        let subscriber = scope.spawn(|| made.cli("node", port, "SUBSCRIBE news"));
        client.wait_for("PUBLISH news first", &Reply::Integer(1));
        let messages: Vec<String> = (0..100).map(|at| at.to_string().repeat(at * 500 + 1)).collect();
        messages.iter().for_each(|message| drop(client.command(&["PUBLISH", "news", message])));
        wait_until("the messages are sent", || client.run("CLIENT LIST TYPE pubsub").text().contains(" omem=0 "));
        client.run("CLIENT KILL TYPE pubsub");
        let output = subscriber.join().unwrap();
        assert!(output.lines().filter(|line| line.as_bytes()[0].is_ascii_digit()).skip(1).eq(&messages));
    });
}

#[test]
fn a_busy_script_can_be_killed() {
    let made = Certificates::new();
    let TlsServer { server, port } = made.start(Program::Cairn, "--io-threads 1 --busy-reply-threshold 10");
    let mut client = server.client();
    client.send_line(r#"EVAL "while true do end" 0"#);
    wait_until("the script is killed", || made.cli("node", port, "SCRIPT KILL") == "OK");
    assert!(client.reply().error().contains("killed"));
}
