//! Discovery and locks over TLS, on the ports that the deployment itself announces.

use super::{KEY, acquire, builder};
use crate::support::{block_on, secs};
use quorumlock::Released;
use quorumlock::config::Tls;
use quorumlock_masters::{Cluster, Group, SentinelGroup, Server, ServerBuilder, TlsFiles};
use std::path::Path;

/// Servers with a password and a self-signed certificate, and a client setting that trusts it.
fn settings(folder: &Path) -> (ServerBuilder, Tls) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let files = TlsFiles {
        cert: folder.join("cert.pem"),
        key: folder.join("key.pem"),
        ca: folder.join("cert.pem"),
    };
    std::fs::write(&files.cert, made.cert.pem()).unwrap();
    std::fs::write(&files.key, made.signing_key.serialize_pem()).unwrap();
    let servers = Server::builder().tls(files).password("secret");
    (servers, Tls::default().authorities(made.cert.pem()))
}

async fn assert_locks_only_with(tls: Tls, url: &str, primary: &Server) {
    assert!(url.starts_with("rediss+"), "{url}");
    let client = || builder(url, secs(60)).connect_timeout(secs(20));
    let redlock = client().tls(tls).connect().await.unwrap();
    redlock.admit_masters(&[0]).await.unwrap();
    let guard = acquire(&redlock, "a").await;
    assert!(primary.exists(KEY));
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);

    let without_ca = client().build().unwrap();
    let error = without_ca.lock("a").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[test]
fn sentinel() {
    let folder = tempfile::tempdir().unwrap();
    let (servers, tls) = settings(folder.path());
    let group = Group::with(2, &servers);
    let group = SentinelGroup::around(group, &servers.password("another"));
    block_on(assert_locks_only_with(tls, &group.url(), &group[0]));
}

#[test]
fn cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (servers, tls) = settings(folder.path());
    let cluster = Cluster::with(1, &servers);
    let primary = &cluster[cluster.primary(KEY)];
    block_on(assert_locks_only_with(tls, &cluster.url(), primary));
}
