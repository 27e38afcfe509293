//! Certificates expire, and are renewed.

use std::fs;
use std::path::{Path, PathBuf};

use quorumlock_masters::{Fleet, Server, TlsFiles};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

use super::workload::{assert_undisturbed, refusals_during};
use super::{operator, remedy, section, server, teams};
use crate::recovery::{Shell, tell};

const PAST: i32 = 2001;
const FUTURE: i32 = 3000;

/// Three masters that require client certificates, and the authority of both sides.
struct Site {
    fleet: Fleet,
    authority: Authority,
}

struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "CA");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();

        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.crt"), issuer.pem()).unwrap();
        Self { issuer, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a new key, and a certificate that expires in this year.
    fn issue(&self, owner: &str, year: i32) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();

        fs::write(self.path(&format!("{owner}.crt")), certificate.pem()).unwrap();
        fs::write(self.path(&format!("{owner}.key")), key.serialize_pem()).unwrap();
    }
}

impl Site {
    fn start(masters_expire: i32, clients_expire: i32) -> Self {
        let authority = Authority::new();
        authority.issue("master", masters_expire);
        authority.issue("client", clients_expire);

        let files = TlsFiles {
            cert: authority.path("master.crt"),
            key: authority.path("master.key"),
            ca: authority.path("ca.crt"),
        };
        let with_tls = |_| {
            server()
                .tls(files.clone())
                .args(["--tls-auth-clients", "yes"])
        };
        let fleet = Fleet::with(3, with_tls).unwrap();
        Self { fleet, authority }
    }

    fn urls(&self) -> Vec<String> {
        let url = |server: &Server| server.tls_url().unwrap().replace("localhost", "127.0.0.1");
        self.fleet.iter().map(url).collect()
    }

    fn with_files(&self, shell: Shell) -> Shell {
        let path = |name| &*text_of(&self.authority.path(name)).leak();
        shell
            .with("TLS_CA", path("ca.crt"))
            .with("TLS_CERT", path("client.crt"))
            .with("TLS_KEY", path("client.key"))
    }

    fn operator(&self) -> Shell {
        self.with_files(operator(&self.urls()))
    }

    fn teams(&self) -> [Shell; 2] {
        teams(&self.urls()).map(|team| self.with_files(team))
    }

    /// Makes the masters read their files again, with the manual's command.
    fn reload(&self) {
        let steps = section("configuration.md", "Renewing certificates");
        let command = steps.split('`').find(|span| span.starts_with("CONFIG"));
        let path = text_of(&self.authority.path("master.crt"));
        tell(&self.fleet, &command.unwrap().replace("PATH", &path));
    }
}

fn text_of(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

#[test]
fn the_masters_expired_certificates_are_renewed() {
    let site = Site::start(PAST, FUTURE);
    let advice = remedy(&site.operator(), "reachable");
    assert!(advice.starts_with("Renew the server's"), "{advice}");

    // New files alone change nothing.
    site.authority.issue("master", FUTURE);
    site.operator().run("doctor").expect(69);
    refusals_during(&site.teams(), || site.reload());

    // A renewal in good time disturbs nobody.
    assert_undisturbed(&site.teams(), || {
        site.authority.issue("master", FUTURE);
        site.reload();
    });
}

#[test]
fn the_clients_expired_certificate_is_renewed() {
    let site = Site::start(FUTURE, PAST);
    let advice = remedy(&site.operator(), "reachable");
    assert!(advice.starts_with("Renew the client"), "{advice}");

    site.authority.issue("client", FUTURE);
    for team in site.teams() {
        assert_eq!(team.token("first"), (1, false));
    }
}
