//! Certificate revocation lists, found and applied as libpq does.
//!
//! Once there is a list, every certificate below the root needs a current one from its issuer.
//! Of several current ones, the newest decides.

use super::verified::{is_ca_used_as_leaf, read};
use crate::config::features::crypto_provider;
use crate::config::verifier::ChainCheck;
use crate::postgres::fault::FUTURE_LIST;
use crate::postgres::libpq::config::TlsSettings;
use crate::sys::clock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;

type List = CertificateRevocationListDer<'static>;

#[derive(Debug)]
pub(super) struct RevocationLists {
    /// `None` if all lists are dated in the future: without lists, rustls would accept anything.
    verifier: Option<Arc<WebPkiServerVerifier>>,
    has_future_list: bool,
    /// Trusted certificates that are not roots. As trust anchors they could not be revoked.
    intermediates: Vec<CertificateDer<'static>>,
}

impl RevocationLists {
    /// The default list applies only to `own_roots`, not to the system's.
    pub(crate) fn load(
        settings: &TlsSettings,
        trusted: &[CertificateDer<'static>],
        own_roots: bool,
    ) -> Result<Option<Self>, String> {
        let lists = read_lists(settings, own_roots)?;
        if lists.is_empty() {
            return Ok(None);
        }
        let count = lists.len();
        let lists = by_precedence(lists)?;
        let has_future_list = lists.len() < count;
        let (intermediates, anchors): (Vec<_>, Vec<_>) =
            trusted.iter().cloned().partition(is_intermediate);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(anchors);
        let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), crypto_provider()?);
        let builder = builder.enforce_revocation_expiration();
        let verifier = (!lists.is_empty()).then(|| builder.with_crls(lists).build());
        Ok(Some(Self {
            verifier: verifier.transpose().map_err(unusable)?,
            has_future_list,
            intermediates,
        }))
    }
}

impl ChainCheck for RevocationLists {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext, UnknownRevocationStatus};
        let not_yet_valid = || Error::General(FUTURE_LIST.into());
        let verifier = self.verifier.as_ref().ok_or_else(not_yet_valid)?;
        let chain = [chain, &self.intermediates].concat();
        match verifier.verify_server_cert(leaf, &chain, name, &[], now) {
            // The name is checked last, and is the caller's concern.
            Ok(_)
            | Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                Ok(())
            }
            Err(Error::InvalidCertificate(UnknownRevocationStatus)) if self.has_future_list => {
                Err(not_yet_valid())
            }
            // A server that presents the root itself cannot be checked.
            Err(error) if is_ca_used_as_leaf(&error) => Err(UnknownRevocationStatus.into()),
            Err(error) => Err(error),
        }
    }
}

/// Puts first the list that OpenSSL would choose, because rustls consults only an issuer's first.
/// Drops those dated in the future, which rustls would accept.
fn by_precedence(lists: Vec<List>) -> Result<Vec<List>, String> {
    let now = clock::wall();
    let mut ranked = Vec::new();
    for list in lists {
        let fields = <CertificateList>::from_der(&list)
            .map_err(unusable)?
            .tbs_cert_list;
        let issued = fields.this_update.to_system_time();
        let is_current = (fields.next_update).is_none_or(|end| now < end.to_system_time());
        // Of two lists issued within a second, the stricter one decides.
        let revoked = fields
            .revoked_certificates
            .map_or(0, |entries| entries.len());
        if issued <= now {
            ranked.push(((is_current, issued, revoked), list));
        }
    }
    ranked.sort_by_key(|(rank, _)| Reverse(*rank));
    Ok(ranked.into_iter().map(|(_, list)| list).collect())
}

fn unusable(error: impl std::fmt::Display) -> String {
    format!(
        "the revocation list (sslcrl or root.crl) must be of version 2, and needs a root certificate: {error}"
    )
}

fn is_intermediate(der: &CertificateDer<'_>) -> bool {
    x509_cert::Certificate::from_der(der)
        .is_ok_and(|cert| cert.tbs_certificate().issuer() != cert.tbs_certificate().subject())
}

/// Unlike libpq, refuses a list that it cannot read.
fn read_lists(settings: &TlsSettings, own_roots: bool) -> Result<Vec<List>, String> {
    let mut lists = Vec::new();
    if let Some(path) = &settings.crl {
        lists.extend(parse("sslcrl", &read("sslcrl", path)?)?);
    }
    if let Some(directory) = &settings.crl_dir {
        let unreadable = |error| format!("cannot read sslcrldir (PGSSLCRLDIR): {error}");
        let before = lists.len();
        for entry in directory.read_dir().map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if is_hashed_list(&path) {
                lists.extend(parse("a file in sslcrldir", &read("sslcrldir", &path)?)?);
            }
        }
        if lists.len() == before {
            return Err("sslcrldir has no revocation list: run `openssl rehash` on it".into());
        }
    }
    if let Some(path) = settings
        .default_crl
        .as_ref()
        .filter(|path| own_roots && path.exists())
    {
        let pem = crate::config::read_file(path)
            .map_err(|error| format!("cannot read ~/.postgresql/root.crl: {error}"))?;
        if !pem.trim().is_empty() {
            lists.extend(parse("~/.postgresql/root.crl", pem.as_bytes())?);
        }
    }
    Ok(lists)
}

/// Whether the name is one that `openssl rehash` gives to a list, such as `1a2b3c4d.r0`.
fn is_hashed_list(path: &Path) -> bool {
    let number = path
        .extension()
        .and_then(|text| text.to_str()?.strip_prefix('r'));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn parse(what: &str, pem: &[u8]) -> Result<Vec<List>, String> {
    let lists: Result<Vec<_>, _> = List::pem_slice_iter(pem).collect();
    let lists = lists.ok().filter(|lists| !lists.is_empty());
    lists.ok_or_else(|| format!("{what} is not a PEM revocation list (BEGIN X509 CRL)"))
}
