//! Which chains of certificates a server accepts, compared with Redis.

use super::certificates::{Certificates, TlsServer};
use super::handshake;
use crate::support::{Program, check};

const CA: &str = "basicConstraints=critical,CA:TRUE";
const LEAF: &str = "basicConstraints=CA:FALSE";

/// Returns true if a server that trusts the certificates `trusted` accepts a client with `chain`.
fn accepts(made: &Certificates, node: &TlsServer, trusted: &str, chain: &str) -> bool {
    let own = chain.split(' ').next().unwrap();
    made.shell(&format!(
        "for name in {trusted}; do cat $name.crt; done > trusted.pem
         for name in {chain}; do cat $name.crt; done > shown.crt; cp {own}.key shown.key"
    ));
    check(&mut node.server.client(), &format!("CONFIG SET tls-ca-cert-file {} => +OK", made.path("trusted.pem")));
    made.cli("shown", node.port, "PING") == "PONG"
}

/// Each case has the trusted certificates, the chain of the client, and the result.
fn compare_with_redis(made: &Certificates, cases: &[(&str, &str, bool)]) {
    for program in [Program::Redis, Program::Cairn] {
        let node = made.start(program, "");
        for (trusted, chain, is_accepted) in cases {
            assert_eq!(accepts(made, &node, trusted, chain), *is_accepted, "{program:?} trusts {trusted}: {chain}");
        }
    }
}

#[test]
fn an_issuer_needs_the_right_to_sign() {
    let made = Certificates::new();
    made.issue_root("flat", &format!("{CA},pathlen:0"));
    made.issue("no-signer", "ca", &format!("{CA}\nkeyUsage=digitalSignature"));
    made.issue("below-flat", "flat", CA);
    made.issue("last", "ca", &format!("{CA},pathlen:0"));
    made.issue("below-last", "last", CA);
    made.issue("for-servers", "ca", &format!("{CA}\nextendedKeyUsage=serverAuth"));
    made.issue_with("expired", "ca", CA, "-days -1");
    made.issue("no-authority", "ca", "keyUsage=keyCertSign");
    for issuer in ["no-signer", "below-flat", "last", "below-last", "for-servers", "expired", "no-authority"] {
        made.issue(&format!("of-{issuer}"), issuer, LEAF);
    }
    let cases = [
        ("ca", "of-last last", true),
        ("ca last", "of-last", true),
        ("ca", "of-no-signer no-signer", false),
        ("ca no-signer", "of-no-signer", false),
        ("flat", "of-below-flat below-flat", false),
        ("flat below-flat", "of-below-flat", false),
        ("ca last", "of-below-last below-last", false),
        ("last", "of-below-last below-last", false),
        ("ca for-servers", "of-for-servers", false),
        ("for-servers", "of-for-servers", false),
        ("ca expired", "of-expired", false),
        ("no-authority", "of-no-authority", false),
    ];
    compare_with_redis(&made, &cases);
}

#[test]
fn name_constraints_apply_to_each_kind_of_name() {
    let made = Certificates::new();
    let permitted = "permitted;DNS:inside.test,permitted;URI:inside.test,permitted;email:inside.test";
    made.issue_root("narrow", &format!("{CA}\nnameConstraints=critical,{permitted}"));
    made.issue("middle", "narrow", CA);
    let inside = "DNS:a.inside.test,URI:spiffe://inside.test/a,email:a@inside.test";
    let outside =
        [("dns", "DNS:outside.test"), ("uri", "URI:spiffe://outside.test/a"), ("mail", "email:a@outside.test")];
    for (name, alternatives) in outside.into_iter().chain([("inside", inside)]) {
        made.issue(name, "middle", &format!("subjectAltName={alternatives}"));
    }
    made.issue("one-name", "ca", &format!("{CA}\nnameConstraints=critical,permitted;dirName:only\n[only]\nCN=named"));
    made.issue("named", "one-name", LEAF);
    made.issue("other", "one-name", LEAF);
    let cases = [
        ("narrow", "inside middle", true),
        ("narrow middle", "inside", true),
        ("narrow middle", "dns", false),
        ("narrow middle", "uri middle", false),
        ("narrow", "mail middle", false),
        ("ca", "named one-name", true),
        ("ca", "other one-name", false),
    ];
    compare_with_redis(&made, &cases);
}

#[test]
fn rare_forms_of_chains_are_checked_as_in_redis() {
    let made = Certificates::new();
    made.shell(
        "openssl ecparam -genkey -name secp521r1 -out p521.key
         openssl x509 -in ca.crt -addtrust clientAuth -out marked.crt
         openssl x509 -in ca.crt -addreject clientAuth -out rejected.crt",
    );
    made.issue("p521", "ca", "");
    made.issue("policy", "ca", "certificatePolicies=critical,1.2.3.4");
    made.issue("unknown", "ca", "1.2.3.4=critical,ASN1:NULL");
    made.issue("upper", "ca", CA);
    made.issue("lower", "upper", CA);
    made.issue("old", "lower", "");
    let cases = [
        ("ca", "p521", true),
        ("ca", "policy", true),
        ("ca", "unknown", false),
        ("ca", "old upper node lower", true),
        ("marked", "node", true),
        ("rejected", "node", false),
    ];
    compare_with_redis(&made, &cases);
}

#[test]
fn a_trusted_certificate_needs_no_root_and_no_name_of_its_own() {
    let made = Certificates::new();
    made.issue("upper", "ca", &format!("{CA},pathlen:0"));
    made.issue("too-deep", "upper", CA);
    made.shell("for name in twin false; do openssl ecparam -genkey -name prime256v1 -out $name.key; done");
    made.shell("for name in twin false; do openssl req -x509 -key $name.key -subj /CN=ca -out $name.crt; done");
    for issuer in ["upper", "too-deep", "twin", "false"] {
        made.issue(&format!("of-{issuer}"), issuer, "");
    }
    let node = made.start(Program::Cairn, "");
    for (trusted, chain, is_accepted) in [
        ("upper", "of-upper", true),
        ("upper", "of-upper upper ca", true),
        ("of-upper", "of-upper upper", true),
        ("upper", "node", false),
        ("upper too-deep", "of-too-deep", false),
        ("ca twin", "node", true),
        ("ca twin", "of-twin", true),
        ("ca twin", "of-upper upper", true),
        ("ca twin", "of-false false", false),
    ] {
        assert_eq!(accepts(&made, &node, trusted, chain), is_accepted, "{trusted}: {chain}");
    }
}

#[test]
fn a_client_can_send_any_server_name() {
    let made = Certificates::new();
    let TlsServer { server: _server, port } = made.start(Program::Cairn, "");
    for name in ["db.test:6379", "[::1]", "10.0.0.1", "cache.7", "a b"] {
        assert!(handshake(&made, port, &format!("-servername '{name}'")).contains("+OK"), "{name}");
    }
}

#[test]
fn a_weak_signature_is_shown_but_not_accepted() {
    let made = Certificates::new();
    made.issue_with("weak", "ca", "", "-days 2 -sha1");
    let own = made.path("weak");
    let directives = format!("--tls-cert-file {own}.crt --tls-key-file {own}.key --tls-replication yes");
    let TlsServer { server, port } = made.start(Program::Cairn, &directives);
    assert!(server.log().contains(&format!("refuses {own}.crt: TLS: invalid peer certificate")), "{}", server.log());
    assert!(handshake(&made, port, "").contains("+OK"));
    let weak_client = "-cipher DEFAULT@SECLEVEL=0 -cert weak.crt -key weak.key";
    assert!(!handshake(&made, port, weak_client).contains("+OK"));
    check(&mut server.client(), "CONFIG SET tls-ciphers DEFAULT@SECLEVEL=0 => +OK");
    assert!(handshake(&made, port, weak_client).contains("+OK"));
}
