//! A TCP proxy that puts a server at a given round trip.
//!
//! The harness's relay cannot do that for 1 ms, because Tokio's timers round up to whole milliseconds.

use quorumlock_masters::{Stopwatch, pause};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Returns the address of a proxy for `server`, which runs until the process ends.
pub(crate) fn at_distance(server: SocketAddr, round_trip: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            thread::spawn(move || serve(client.unwrap(), server, round_trip));
        }
    });
    address
}

fn serve(mut client: TcpStream, server: SocketAddr, round_trip: Duration) {
    pause(round_trip); // TCP's handshake.
    let mut server = TcpStream::connect(server).unwrap();
    client.set_nodelay(true).unwrap();
    server.set_nodelay(true).unwrap();

    // Replies bear the whole delay, so that only one sleep can overshoot.
    let (from, to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
    thread::spawn(move || forward_late(from, to, round_trip));
    drop(std::io::copy(&mut client, &mut server));
    drop(server.shutdown(Shutdown::Both));
}

/// Keeps reading while earlier bytes wait, so that the delays of pipelined replies do not add up.
fn forward_late(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (queue, queued) = mpsc::channel::<(Stopwatch, Vec<u8>)>();
    thread::spawn(move || {
        for (age, bytes) in queued {
            pause(delay.saturating_sub(age.elapsed()));
            drop(to.write_all(&bytes));
        }
        drop(to.shutdown(Shutdown::Both));
    });

    let mut buffer = [0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let bytes = buffer[..count].to_vec();
        queue.send((Stopwatch::start(), bytes)).unwrap();
    }
}
