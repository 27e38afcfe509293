//! TLS modes, certificates and channel binding.

use crate::support::ms;
use quorumlock::Released;
use quorumlock::postgres::{Builder, Locks};
use quorumlock_masters::Postgres;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use tokio::time::timeout;

/// A self-signed certificate for `localhost` and its key, as PEM.
fn certificate(adjust: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    #[expect(
        deprecated,
        reason = "ring builds for every target with only a C compiler"
    )]
    drop(rustls::crypto::ring::default_provider().install_default());
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    adjust(&mut params);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// Takes a lock and returns `ssl=t` or `ssl=f`, or the error.
async fn outcome(server: &Postgres, builder: Builder) -> String {
    let attempt = async {
        let guard = builder.connect().await?.lock("a").try_acquire().await?;
        let ssl =
            "SELECT ssl FROM pg_stat_ssl JOIN pg_locks USING (pid) WHERE locktype = 'advisory'";
        let ssl = server.sql(ssl).unwrap();
        guard.release().await.map(|_| format!("ssl={ssl}"))
    };
    attempt.await.unwrap_or_else(|error| error.to_string())
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn locks_over_tls_with_an_authority_of_our_own() {
    let (cert, key) = certificate(|_| ());
    let server = Postgres::start();
    let url = server.url().replace("127.0.0.1", "localhost") + "?sslmode=require";
    let connect = async |url: &str| {
        let trusted = Locks::builder(url).tls_authorities(cert.clone());
        trusted.connect().await.unwrap()
    };
    let unoffered = connect(&url).await.lock("a").try_acquire().await;
    assert!(unoffered.unwrap_err().is_unreachable());

    server.offer_tls(&cert, &key);
    let locks = connect(&url).await;
    let guard = locks.lock("a").acquire().await.unwrap();
    let pid = locks.holders("a").await.unwrap()[0].pid();
    let encrypted = format!("SELECT ssl FROM pg_stat_ssl WHERE pid = {pid}");
    assert_eq!(server.sql(&encrypted).unwrap(), "t");
    // The request that cancels a dropped wait must use TLS too.
    let waits = timeout(ms(50), locks.lock("a").acquire());
    assert!(waits.await.is_err());
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    let next = locks.lock("a").wait(ms(5_000)).acquire().await;
    assert_eq!(next.unwrap().release().await.unwrap(), Released::WasOurs);

    // Configuring a CA rules out a plaintext connection.
    let plain = Locks::builder(server.url()).tls_authorities(cert.clone());
    assert!(plain.connect().await.unwrap_err().is_bad_configuration());

    // Certificates from an unknown issuer or for another host are rejected.
    let elsewhere = Locks::builder(url.replace("localhost", "127.0.0.1"));
    for settings in [
        Locks::builder(&url),
        elsewhere.tls_authorities(cert.clone()),
    ] {
        // The error is permanent.
        let error = settings.connect().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        assert!(error.to_string().contains("not trusted"), "{error}");
    }
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "mostly a table")]
#[ignore = "needs postgres"]
async fn libpq_tls_parameters_work_or_name_their_remedy() {
    // Like `openssl req -x509`, which marks a certificate as an authority.
    let authority =
        || certificate(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    let ((cert, key), (other, _)) = (authority(), authority());
    let client = certificate(|params| params.distinguished_name.push(DnType::CommonName, "mutual"));
    let server = Postgres::start();
    let dir = server.sql("SHOW data_directory").unwrap();
    let rules = "hostssl all scram all scram-sha-256\nhostssl all mutual all cert\nhost all postgres all trust\n";
    std::fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    for (name, content) in [("other", &other), ("cert", &client.0), ("key", &client.1)] {
        std::fs::write(format!("{dir}/{name}"), content).unwrap();
    }
    let setup = "SET password_encryption = 'scram-sha-256'; CREATE USER scram PASSWORD 's3cret'; \
                 CREATE USER mutual; ALTER SYSTEM SET ssl_ca_file = 'cert'";
    server.sql(setup).unwrap();
    server.offer_tls(&cert, &key);
    let mut openssl = std::process::Command::new("openssl");
    openssl.args([
        "x509",
        "-noout",
        "-fingerprint",
        "-sha256",
        "-in",
        &format!("{dir}/server.crt"),
    ]);
    let printed = String::from_utf8(openssl.output().unwrap().stdout).unwrap();
    let digits = printed.trim().split_once('=').unwrap().1.replace(':', "");
    let pin = format!("tls_fingerprint={}", digits.to_lowercase());
    // In the table, PIN is the server's fingerprint, WRONG is another, ROOT trusts the server's
    // certificate, and `./` is its data directory.
    let builder = |login: &str, query: &str| {
        let query = query
            .replace("PIN", &pin)
            .replace("WRONG", &format!("tls_fingerprint={}", "0".repeat(64)))
            .replace("ROOT", "sslrootcert=./server.crt")
            .replace("./", &format!("{dir}/"));
        Locks::builder(format!(
            "postgres://{login}:{}/postgres?{query}",
            server.port()
        ))
    };
    #[rustfmt::skip]
    let table = [
        ("postgres@localhost", "sslmode=disable", "ssl=f"),
        ("postgres@localhost", "ROOT", "ssl=t"),
        ("postgres@localhost", "ROOT&sslmode=verify-full", "ssl=t"),
        ("postgres@localhost", "ROOT&hostaddr=127.0.0.1", "ssl=t"),
        ("postgres@127.0.0.1", "ROOT&sslmode=verify-ca", "ssl=t"),
        ("postgres@127.0.0.1", "ROOT&sslmode=verify-full", "subjectAltName"),
        ("postgres@localhost", "sslrootcert=./other&sslmode=verify-ca", "name its issuer"),
        ("postgres@localhost", "sslrootcert=system&sslmode=verify-ca", "needs sslrootcert"),
        ("postgres@localhost", "sslrootcert=./missing", "cannot read sslrootcert"),
        ("postgres@localhost", "sslrootcert=./key", "not a PEM certificate"),
        ("postgres@localhost", "ROOT&channel_binding=require", "needs scram-sha-256"),
        ("scram:s3cret@localhost", "ROOT&sslmode=require&channel_binding=require", "ssl=t"),
        ("scram:s3cret2@localhost", "ROOT&channel_binding=require", "28P01"),
        ("scram:s3cret@localhost", "", "ssl=t"),
        ("scram:s3cret@localhost", "sslmode=disable", "add sslmode"),
        ("mutual@localhost", "ROOT&sslcert=./cert&sslkey=./key", "ssl=t"),
        ("mutual@localhost", "ROOT&sslcert=./cert&sslkey=./server.key", "unusable"),
        ("postgres@127.0.0.1", "sslrootcert=./other", &pin),
        ("postgres@127.0.0.1", "PIN", "ssl=t"),
        ("postgres@127.0.0.1", "sslmode=require&WRONG&PIN", "ssl=t"),
        ("postgres@localhost", "WRONG", &pin),
        ("postgres@localhost", "ROOT&WRONG", "does not match"),
        ("postgres@localhost", "ROOT&sslmode=verify-full&PIN", "ssl=t"),
        ("postgres@127.0.0.1", "ROOT&sslmode=verify-full&PIN", "subjectAltName"),
        ("scram:s3cret@localhost", "PIN&channel_binding=require", "ssl=t"),
        ("mutual@localhost", "PIN&sslcert=./cert&sslkey=./key", "ssl=t"),
        ("mutual@localhost", "ROOT", "give sslcert and sslkey"),
    ];
    for (login, query, expected) in table {
        let found = outcome(&server, builder(login, query)).await;
        assert!(
            found.contains(expected) && !found.contains("s3cret"),
            "{login} {query}: {found}"
        );
    }
    let mutual = builder("mutual@localhost", "ROOT").tls_identity(client.0, client.1);
    assert_eq!(outcome(&server, mutual).await, "ssl=t");
    let other = std::fs::read(format!("{dir}/other")).unwrap();
    let pinned = builder("postgres@localhost", "PIN").tls_authorities(other);
    let found = outcome(&server, pinned).await;
    assert!(found.contains("issuer"), "{found}");

    server
        .sql("ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'")
        .unwrap();
    server.restart();
    for (minimum, expected) in [("2", "ssl=t"), ("3", "ProtocolVersion")] {
        let query = format!("ROOT&ssl_min_protocol_version=TLSv1.{minimum}");
        let found = outcome(&server, builder("postgres@localhost", &query)).await;
        assert!(found.contains(expected), "{found}");
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_trusted_self_signed_certificate_still_expires() {
    let (cert, key) = certificate(|params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    });
    let server = Postgres::start();
    server.offer_tls(&cert, &key);
    let builder = Locks::builder(server.url() + "?sslmode=verify-ca").tls_authorities(cert);
    let found = outcome(&server, builder).await;
    assert!(found.contains("expired"), "{found}");
}
