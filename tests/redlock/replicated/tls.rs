//! Discovery and locks over TLS, on the ports that the deployment itself announces.

use super::announced::lone_node;
use super::rotation::connect_from;
use super::uptime::{assert_extends, assert_refused_with, reset_clients};
use super::{KEY, PREFIX, acquire, builder, command};
use crate::fixture::GROUP_LIMIT;
use crate::support::{block_on, secs};
use quorumlock::config::Tls;
use quorumlock::{MasterAddress, Released};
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
    let client = || builder(url, secs(60));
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

#[test]
fn a_cluster_that_announces_its_plaintext_port_is_told_to_set_tls_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (servers, tls) = settings(folder.path());
    let node = lone_node(servers);
    let url = node
        .tls_url()
        .unwrap()
        .replace("rediss:", "rediss+cluster:");
    let url = url.replace("localhost", ":secret@127.0.0.1");
    let master = MasterAddress::from(format!("{url}?replicas=2")).with_tls(&tls);
    let master = master.with_prefix(PREFIX.as_bytes());
    let fault = block_on(master.open_connection(None, GROUP_LIMIT)).err();
    // Since Redis 7.2, a node announces its TLS port to a client that uses TLS.
    let info = command(&node, "INFO server");
    if !info.contains("redis_version:6.") && !info.contains("redis_version:7.0.") {
        return assert!(fault.is_none(), "{fault:?}");
    }
    let text = fault.unwrap().to_string();
    let origin = format!("at {}, which node", node.address());
    assert!(text.contains(&origin), "{text}");
    assert!(text.contains("tls-cluster yes"), "{text}");
}

/// The parameter that pins the certificate in `folder`.
fn pin(folder: &Path) -> String {
    let files = TlsFiles {
        cert: folder.join("cert.pem"),
        key: folder.join("key.pem"),
        ca: folder.join("cert.pem"),
    };
    format!("&tls_fingerprint={}", crate::tls::fingerprint(&files))
}

/// Only a restart gives a Sentinel a new certificate.
#[test]
#[ignore = "slow"]
fn a_holder_takes_new_pins_from_the_masters_file() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let (servers, _) = settings(folder.path());
        let group = SentinelGroup::around(Group::with(2, &servers), &servers);
        let (file, old_pin) = (folder.path().join("masters"), pin(folder.path()));
        let trust = |pin: &str| std::fs::write(&file, group.url() + pin).unwrap();
        trust(&old_pin);
        let redlock = connect_from(&file).await;
        let guard = acquire(&redlock, "a").await;

        // This replaces the files. The open replication links are not affected.
        drop(settings(folder.path()));
        for sentinel in group.sentinels() {
            sentinel.kill();
            sentinel.restart();
        }
        // Any change of a TLS setting makes a server read them again.
        command(&group[0], "CONFIG SET tls-session-cache-timeout 299");
        reset_clients(&group[0]);
        assert_refused_with(&redlock, &["does not match"]).await;
        trust(&pin(folder.path()));
        assert_extends(&guard).await;

        // The fault is the primary's, so the Sentinels were trusted.
        group[0].kill();
        assert_refused_with(&redlock, &["announces"]).await;
        trust(&old_pin);
        group[0].restart();
        assert_refused_with(&redlock, &["does not match"]).await;
    });
}
