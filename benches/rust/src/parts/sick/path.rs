//! A TCP relay that imitates a lossy or long path, which takes no privileges.
//!
//! An application never sees a lost packet, only the wait for its retransmission. So each segment is
//! delayed by Linux's retransmission timeout, doubled for each further loss, and those behind it wait.
//! Fast retransmissions and lost acknowledgements are not imitated.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, sleep_until};

const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);
const RETRANSMIT_SYN_AFTER: Duration = Duration::from_secs(1);

/// What happens to packets, in either direction.
#[derive(Clone, Copy)]
pub(crate) struct Impairment {
    /// The share of packets that are lost.
    pub(crate) loss: f64,
    pub(crate) delay: Duration,
}

impl Impairment {
    pub(crate) const CLEAR: Self = Self {
        loss: 0.0,
        delay: Duration::ZERO,
    };

    fn transit(self, mut timeout: Duration) -> Duration {
        let mut transit = self.delay;
        while rand::random_bool(self.loss) {
            transit += timeout;
            timeout *= 2;
        }
        transit
    }
}

/// It is clear until it is impaired.
#[derive(Default)]
pub(crate) struct Path(OnceLock<Impairment>);

impl Path {
    /// Relays to `server` until the runtime ends, and returns the URL for clients.
    pub(crate) async fn open(self: &Arc<Self>, server: SocketAddr) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());

        let path = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                let (client, _) = listener.accept().await.unwrap();
                tokio::spawn(Arc::clone(&path).relay(client, server));
            }
        });
        url
    }

    pub(crate) fn impair(&self, impairment: Impairment) {
        self.0.get_or_init(|| impairment);
    }

    async fn relay(self: Arc<Self>, client: TcpStream, server: SocketAddr) -> io::Result<()> {
        if let Some(impairment) = self.0.get() {
            let one_way = || impairment.transit(RETRANSMIT_SYN_AFTER);
            tokio::time::sleep(one_way() + one_way()).await;
        }

        let server = TcpStream::connect(server).await?;
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;

        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        let (requests, replies) = tokio::join!(
            forward(from_client, to_server, &self.0),
            forward(from_server, to_client, &self.0),
        );
        requests.and(replies)
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    impairment: &OnceLock<Impairment>,
) -> io::Result<()> {
    let (sender, mut segments) = unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 16_384];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let impairment = impairment.get().unwrap_or(&Impairment::CLEAR);
            let arrival = Instant::now() + impairment.transit(RETRANSMIT_AFTER);
            drop(sender.send((arrival, buffer[..length].to_vec())));
        }
    };
    let write = async {
        while let Some((arrival, bytes)) = segments.recv().await {
            // A timer would add a millisecond even to a segment that is due.
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::join!(read, write).1
}
