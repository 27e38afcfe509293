//! Reads the system's certificate authorities for each connection, so that a client follows changes.
//!
//! Invariants:
//! 1. A master's connects share one read, however many give up waiting for it. Only a read that seems
//!    to hang gets a successor beside it.
//! 2. No lock is process-wide, so a forked child inherits none.
//! 3. A prompt read serves only the connects that have waited for it. A slow one is reused for up to
//!    [`SLOW_READ_LIFETIME`], or no connect would ever fit into its timeout. [`SystemRoots::expire`]
//!    ends that once a connect has succeeded, has met an untrusted server, or has blamed skipped files.

use crate::config::{INVALID_PEER, explain_tls_error};
use crate::sys::{blocking, limit};
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustls::RootCertStore;
use rustls_native_certs::{CertificateResult, ErrorKind, load_certs_from_paths};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{env, fmt, fs, io};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// A connect may need several handshakes in a row, as for Sentinels or a server without RESP3. A read
/// is slow if this many would not fit into the connect timeout.
const HANDSHAKES_PER_CONNECT: u32 = 4;
/// How long a slow read waits for a connect that gets through. It exceeds the longest pause between reconnects.
const SLOW_READ_LIFETIME: Duration = Duration::from_secs(10);
/// After this time a read may never return, as on a lost mount. It doubles with each further read, so
/// that they do not pile up on a starved host.
const READ_PATIENCE: Duration = Duration::from_secs(10);
/// How many skipped files an error names.
const MAX_NAMED: usize = 3;

/// One master's latest read. The mutex stays locked while another is under way.
#[derive(Clone, Default)]
pub(super) struct SystemRoots(Arc<Mutex<Option<Snapshot>>>);

// `MasterAddress` is unwind safe. A panic cannot leave a snapshot half replaced.
impl UnwindSafe for SystemRoots {}
impl RefUnwindSafe for SystemRoots {}

impl SystemRoots {
    /// The present authorities. If the future is dropped, its read goes on for the next caller.
    pub(super) async fn load(&self, connect_timeout: Duration) -> io::Result<Authorities> {
        let (mut latest, has_awaited_read) = match Arc::clone(&self.0).try_lock_owned() {
            Ok(latest) => (latest, false),
            Err(_) => (Arc::clone(&self.0).lock_owned().await, true),
        };
        if let Some(snapshot) = &*latest
            && (has_awaited_read || snapshot.is_kept())
        {
            return Ok(snapshot.authorities.clone());
        }

        // If this read fails, those who wait for it must not get the previous one.
        *latest = None;
        let read = async move {
            let snapshot = keep_if_slow(first_finished_read(), connect_timeout).await?;
            Ok(latest.insert(snapshot).authorities.clone())
        };
        tokio::spawn(read).await?
    }

    /// A connect has ended with a verdict on the server, so the next one reads again.
    pub(super) fn expire(&self) {
        // If it is locked, another connect is reading or has yet to end.
        if let Ok(Some(snapshot)) = self.0.try_lock().as_deref_mut() {
            snapshot.lifetime = None;
        }
    }

    /// Clears redis-rs's copy of the authorities if they have changed. It parses them only once.
    ///
    /// Clearing it every time would be simpler. But redis-rs reloads under a global mutex, for which
    /// other connections wait, and which stays locked in a child that is forked meanwhile.
    pub(super) async fn refresh_redis(&self, connect_timeout: Duration) -> io::Result<()> {
        static SEEN: AtomicU64 = AtomicU64::new(0);

        let store = self.load(connect_timeout).await?.roots;
        let mut hasher = DefaultHasher::new();
        store.roots.hash(&mut hasher);
        let hash = hasher.finish();
        if SEEN.load(Ordering::Acquire) == hash {
            return Ok(());
        }

        // The hash is stored last, so that a parallel connect cannot use the old copy meanwhile.
        let clear = move || {
            clear_redis_cache();
            SEEN.store(hash, Ordering::Release);
        };
        blocking::run("authorities of redis-rs", clear).await
    }
}

/// The result of one read.
#[derive(Clone)]
pub(super) struct Authorities {
    pub(super) roots: Arc<RootCertStore>,
    skipped: BTreeSet<PathBuf>,
    /// Whether every file could be read as PEM, even if a certificate in it is invalid.
    is_complete: bool,
}

impl Authorities {
    /// Reads the system's store, which blocks.
    fn read() -> io::Result<Self> {
        let CertificateResult { certs, errors, .. } = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        let (_, mut invalid) = roots.add_parsable_certificates(certs);
        let is_complete = errors.is_empty();

        let mut skipped = BTreeSet::new();
        for error in errors {
            match error.kind {
                // The file is not at fault.
                ErrorKind::Io { inner, .. } if is_exhaustion(&inner) => return Err(inner),
                ErrorKind::Io { path, .. } => drop(skipped.insert(path)),
                _ => invalid += 1,
            }
        }

        // The loader does not say where it has found invalid content.
        if invalid > 0 {
            skipped.extend(store_files().filter(|file| is_invalid(file)));
        }

        Ok(Self {
            roots: Arc::new(roots),
            skipped,
            is_complete,
        })
    }

    /// The error to report instead, if a handshake has rejected the server while files were skipped.
    ///
    /// An untrusted server ends every wait, but only a complete store proves one. A file that is
    /// missing or half written may have the server's authority, and only be late.
    pub(super) fn blame_skipped_files(&self, error: &io::Error) -> Option<io::Error> {
        let skipped = describe(&self.skipped)?;
        let rustls::Error::InvalidCertificate(cause) = error.get_ref()?.downcast_ref()? else {
            return None;
        };

        let cause = cause.to_string();
        let cause = explain_tls_error(&error.to_string()).unwrap_or(&cause);
        Some(match self.is_complete {
            true => io::Error::other(format!("{INVALID_PEER}: {cause}; {skipped}")),
            // This text must avoid rustls's words, by which `Fault` would see an untrusted server or a
            // failed login. Either would end every wait.
            false => io::Error::other(SkippedFiles(format!("{skipped}; {cause}"))),
        })
    }
}

/// The error of a handshake that may have failed only because the store is incomplete.
#[derive(Debug)]
pub(crate) struct SkippedFiles(String);

impl fmt::Display for SkippedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SkippedFiles {}

/// A finished read.
struct Snapshot {
    authorities: Authorities,
    /// While this timer runs, later connections may use the result. A sleeping task stands in for a
    /// deadline, because this layer may not read the clock.
    lifetime: Option<JoinHandle<()>>,
}

impl Snapshot {
    fn is_kept(&self) -> bool {
        self.lifetime
            .as_ref()
            .is_some_and(|timer| !timer.is_finished())
    }
}

async fn first_finished_read() -> io::Result<Authorities> {
    let mut reads = FuturesUnordered::new();
    let mut patience = READ_PATIENCE;
    loop {
        reads.push(blocking::run("system authorities", Authorities::read));
        if let Ok(Some(read)) = timeout(patience, reads.next()).await {
            return read?;
        }
        patience = patience.saturating_mul(2);
    }
}

async fn keep_if_slow(
    reading: impl Future<Output = io::Result<Authorities>>,
    connect_timeout: Duration,
) -> io::Result<Snapshot> {
    let mut reading = pin!(reading);
    let prompt = timeout(connect_timeout / HANDSHAKES_PER_CONNECT, &mut reading).await;

    Ok(match prompt {
        Ok(read) => Snapshot {
            authorities: read?,
            lifetime: None,
        },
        Err(_) => Snapshot {
            authorities: reading.await?,
            lifetime: Some(tokio::spawn(sleep(SLOW_READ_LIFETIME))),
        },
    })
}

fn describe(skipped: &BTreeSet<PathBuf>) -> Option<String> {
    if skipped.is_empty() {
        return None;
    }

    let named = skipped.iter().take(MAX_NAMED);
    let mut list = Vec::from_iter(named.map(|path| format!("{path:?}"))).join(", ");
    if skipped.len() > MAX_NAMED {
        list += &format!(" and {} more", skipped.len() - MAX_NAMED);
    }
    Some(format!(
        "the system's authorities in {list} are unreadable or invalid"
    ))
}

/// Whether the process or the host is out of descriptors or memory.
fn is_exhaustion(error: &io::Error) -> bool {
    limit::reached(error).is_some() || error.kind() == io::ErrorKind::OutOfMemory
}

fn is_invalid(file: &Path) -> bool {
    let loaded = load_certs_from_paths(Some(file), None);
    let (_, invalid) = RootCertStore::empty().add_parsable_certificates(loaded.certs);
    invalid > 0 || !loaded.errors.is_empty()
}

/// The regular files that rustls-native-certs reads.
fn store_files() -> impl Iterator<Item = PathBuf> {
    let (bundle, folders) = store_locations();
    let entries = folders.into_iter().flat_map(fs::read_dir).flatten();
    let files = entries.flatten().map(|entry| entry.path()).chain(bundle);
    files.filter(|file| file.is_file())
}

fn store_locations() -> (Option<PathBuf>, Vec<PathBuf>) {
    let bundle = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let folders = env::var_os("SSL_CERT_DIR").unwrap_or_default();

    // The stores of macOS and Windows are not files.
    #[cfg(all(unix, not(target_os = "macos")))]
    if bundle.is_none() && folders.is_empty() {
        let defaults = openssl_probe::probe();
        return (defaults.cert_file, defaults.cert_dir);
    }
    (bundle, env::split_paths(&folders).collect())
}

/// Where redis-rs has the cache, the glob import shadows the empty function.
#[expect(clippy::allow_attributes, reason = "only one of the two lints fires")]
#[allow(dead_code, unused_imports)]
fn clear_redis_cache() {
    fn invalidate_cert_bundle() {}
    {
        use redis::*;
        invalidate_cert_bundle();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_read_serves_later_connections_and_not_for_long() {
        let read_in = |millis| {
            let reading = async move {
                sleep(Duration::from_millis(millis)).await;
                Ok(Authorities {
                    roots: Arc::new(RootCertStore::empty()),
                    skipped: BTreeSet::new(),
                    is_complete: true,
                })
            };
            keep_if_slow(reading, Duration::from_secs(1))
        };
        assert!(!read_in(20).await.unwrap().is_kept());

        let slow = read_in(600).await.unwrap();
        sleep(Duration::from_secs(6)).await;
        assert!(slow.is_kept());
        sleep(Duration::from_secs(60)).await;
        assert!(!slow.is_kept());
    }
}
