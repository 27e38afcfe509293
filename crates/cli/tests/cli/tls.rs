//! Masters behind TLS: `cargo test -p quorumlock-cli --features tls tls::`.
#![cfg(feature = "tls")]

use crate::support::{on_urls, output, run, words};
use quorumlock_masters::{Server, TlsFiles};

#[test]
fn masters_behind_tls_are_trusted_by_an_authority_of_our_own() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let path = |name: &str| folder.path().join(name);
    std::fs::write(path("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(path("key.pem"), made.signing_key.serialize_pem()).unwrap();
    let files = TlsFiles {
        cert: path("cert.pem"),
        key: path("key.pem"),
        ca: path("cert.pem"),
    };
    let server = Server::builder().tls(files).start().unwrap();
    let url = server.tls_url().unwrap().replace("127.0.0.1", "localhost");
    let urls = [url];

    let mut command = on_urls(&urls);
    command.env("QUORUMLOCK_TLS_CA", path("cert.pem"));
    output(command, run("k", &["true"])).expect(0);

    let said = output(on_urls(&urls), words("acquire k --ttl 9s --no-wait"));
    assert!(said.expect(69).err.contains("ertificate"), "{said:?}");

    let mut command = on_urls(&urls);
    command
        .env("SSL_CERT_FILE", path("missing.pem"))
        .env_remove("SSL_CERT_DIR");
    let said = output(command, words("doctor --json --connect-timeout 20s"));
    assert!(said.expect(69).out.contains("missing.pem"), "{said:?}");
    assert!(said.out.contains("Repair that file"), "{said:?}");

    let mut command = on_urls(&urls);
    command.args(["--tls-ca", "/no/such/file"]);
    output(command, words("status k")).expect(2);
}

/// Extracts the URL parameter `tls_fingerprint=…`, with its 64 digits, from an error message.
fn presented(error: &str) -> String {
    assert!(error.contains("presented tls_fingerprint="), "{error}");
    let at = error.find("presented tls_fingerprint=").unwrap_or_default() + "presented ".len();
    error[at..at + "tls_fingerprint=".len() + 64].to_owned()
}

#[test]
fn the_fingerprint_in_an_error_pins_the_server_for_every_command() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["elsewhere".to_owned()]).unwrap();
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let files = TlsFiles {
        ca: cert.clone(),
        cert,
        key,
    };
    let server = Server::builder().tls(files).start().unwrap();
    let url = server.tls_url().unwrap();
    let on = |url: &str, line: &str| {
        let mut command = on_urls(&[url.to_owned()]);
        command.env("QUORUMLOCK_CONNECT_TIMEOUT", "20s");
        output(command, words(line))
    };
    let pin = presented(&on(&url, "acquire k --ttl 50s").expect(69).err);
    let pinned = format!("{url}?{pin}");
    on(&pinned, "acquire k --ttl 50s").expect(0);
    let listed = on(&pinned, "status --matching k*");
    assert!(listed.expect(0).out.contains("1 of 1"), "{listed:?}");
    let examined = on(&pinned, "doctor");
    assert!(
        examined.expect(0).out.contains("all required permissions"),
        "{examined:?}"
    );

    for (url, fix) in [
        (url.clone(), "pin it with"),
        (url.replace("rediss:", "redis:"), "needs rediss://"),
        (server.url().replace("redis:", "rediss:"), "write redis://"),
    ] {
        let said = on(&url, "doctor --json");
        let text = &said.expect(69).out;
        assert!(
            text.contains(fix) && !text.contains("Start the server"),
            "{text}"
        );
    }
}

#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs postgres"]
fn postgres_behind_tls_is_trusted_by_an_authority_of_our_own() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let authority = folder.path().join("cert.pem");
    std::fs::write(&authority, made.cert.pem()).unwrap();
    let server = quorumlock_masters::Postgres::start();
    server.offer_tls(&made.cert.pem(), &made.signing_key.serialize_pem());
    let urls = [server.url().replace("127.0.0.1", "localhost") + "?sslmode=require"];

    let mut command = on_urls(&urls);
    command.env("QUORUMLOCK_TLS_CA", &authority);
    output(command, run("k", &["true"])).expect(0);

    let said = output(on_urls(&urls), run("k --no-wait", &["true"]));
    let pinned = format!("{}&{}", urls[0], presented(&said.expect(69).err));
    let pinned = pinned.replace("postgres://", "postgresql+psycopg://");
    output(on_urls(&[pinned]), run("k", &["true"])).expect(0);
}
