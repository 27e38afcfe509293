//! A server refuses the handshake with the same alert for an unsupported key and, under TLS 1.2,
//! for a missing client certificate.

use super::fingerprint;
use crate::config::handshake::refusal;
use quorumlock::{Fault, FaultKind};
use quorumlock_masters::{Server, TlsFiles};

/// The fault of a client without a certificate, at a server with this kind of key.
async fn refusal_with(key: &str, settings: &str) -> Fault {
    let folder = tempfile::tempdir().unwrap();
    let options = format!("req -x509 -nodes -subj /CN=x -keyout key -out cert -newkey {key}");
    let mut openssl = std::process::Command::new("openssl");
    let made = openssl.args(options.split(' ')).current_dir(&folder);
    assert!(made.output().unwrap().status.success());
    let [cert, key, ca] = ["cert", "key", "cert"].map(|name| folder.path().join(name));
    let files = TlsFiles { cert, key, ca };
    let pin = fingerprint(&files);
    let server = Server::builder().tls(files);
    let server = server.args(settings.split_whitespace()).start().unwrap();
    let url = server.tls_url().unwrap();
    refusal(&format!("{url}?tls_fingerprint={pin}")).await
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";

#[tokio::test]
async fn an_unsupported_server_key_is_named() {
    for (key, name) in [(P521, "P-521"), ("rsa-pss", "RSA-PSS")] {
        let fault = refusal_with(key, "").await;
        assert_eq!(fault.kind(), FaultKind::Untrusted, "{fault}");
        let cause = format!("key is of type {name},");
        assert!(fault.to_string().contains(&cause), "{fault}");
    }
}

#[tokio::test]
async fn only_a_refusal_after_the_certificate_is_blamed_on_the_login() {
    let tls12 = "--tls-protocols TLSv1.2";
    let fault = refusal_with(P256, &format!("{tls12} --tls-auth-clients yes")).await;
    assert_eq!(fault.kind(), FaultKind::Auth, "{fault}");
    assert!(fault.to_string().contains("client certificate"), "{fault}");

    let old_cipher = format!("{tls12} --tls-ciphers ECDHE-ECDSA-AES128-SHA");
    for (key, settings) in [(P521, tls12), (P256, &old_cipher)] {
        let fault = refusal_with(key, settings).await;
        assert_eq!(fault.kind(), FaultKind::WrongPlace, "{fault}");
        assert!(fault.to_string().contains("in common"), "{fault}");
    }
}
