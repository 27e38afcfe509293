//! Accepts client connections, pairs each with an upstream connection, and closes them on demand.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::pipe::pipe;
use super::protocol::Connection;
use super::rules::{Close, Direction, Rules, Shared};
use crate::lock;

/// Accepts connections until the relay shuts down.
pub(super) async fn serve(
    listener: std::net::TcpListener,
    shared: Arc<Shared>,
    mut rules: watch::Receiver<Rules>,
) {
    let Ok(address) = listener.local_addr() else {
        return;
    };
    let Ok(mut listener) = TcpListener::from_std(listener) else {
        return;
    };
    loop {
        let now = *rules.borrow_and_update();
        if now.end {
            return stop_listening(listener);
        }
        if now.refuse {
            stop_listening(listener);
            *lock(&shared.listening) = false;
            while rules.borrow_and_update().refuse {
                if rules.changed().await.is_err() || rules.borrow().end {
                    return;
                }
            }
            listener = loop {
                match TcpListener::bind(address).await {
                    Ok(listener) => break listener,
                    Err(_) if !rules.borrow().end => {
                        tokio::time::sleep(Duration::from_millis(5)).await
                    }
                    Err(_) => return,
                }
            };
            *lock(&shared.listening) = true;
            continue;
        }
        tokio::select! {
            accepted = listener.accept() => if let Ok((client, _)) = accepted {
                let id = shared.opened();
                tokio::spawn(connection(id, client, Arc::clone(&shared), rules.clone()));
            },
            changed = rules.changed() => if changed.is_err() { return },
        }
    }
}

/// Dropping the listener is not enough: a child that another thread is starting has a copy until its `exec`.
fn stop_listening(listener: TcpListener) {
    // Some systems other than Linux cannot shut a listener down.
    shutdown(&listener, Shutdown::Both).unwrap_or_default();
}

async fn connection(
    id: u64,
    mut client: TcpStream,
    shared: Arc<Shared>,
    rules: watch::Receiver<Rules>,
) {
    let _live = Live {
        id,
        shared: Arc::clone(&shared),
    };
    let open = Open(Arc::clone(&shared));
    let mut cut = rules.clone();
    let cut = async move {
        match cut.wait_for(|rules| rules.cut_through >= id).await {
            Ok(rules) => rules.cut_how,
            Err(_) => Close::Finish,
        }
    };
    tokio::pin!(cut);
    let address = *lock(&shared.target);
    let target = tokio::select! {
        target = TcpStream::connect(address) => target,
        how = &mut cut => { close(&client, how); return },
    };
    let no_delay = |target: TcpStream| -> io::Result<TcpStream> {
        client.set_nodelay(true)?;
        target.set_nodelay(true)?;
        Ok(target)
    };
    let Ok(mut target) = target.and_then(no_delay) else {
        close(&client, Close::Reset);
        return;
    };

    let how = if let Some(protocol) = &shared.protocol {
        let connection = Connection {
            id,
            client: &mut client,
            server: &mut target,
            log: &shared.log,
        };
        tokio::select! {
            () = protocol.serve(connection) => Close::Finish,
            how = &mut cut => how,
        }
    } else {
        tokio::select! {
            ended = forward(id, &client, &target, &shared, &rules, open) => ended.unwrap_or(Close::Finish),
            how = &mut cut => how,
            never = strand(id, &client, rules.clone()) => match never {},
        }
    };
    close(&client, how);
    close(&target, how);
}

/// On request, closes only the client's side. Its queued requests can still be delivered.
async fn strand(id: u64, client: &TcpStream, mut rules: watch::Receiver<Rules>) -> ! {
    if rules
        .wait_for(|rules| rules.stranded_through >= id)
        .await
        .is_ok()
    {
        // It fails only for a socket that is closed already.
        let _closed_already = shutdown(client, Shutdown::Both);
    }
    std::future::pending().await
}

/// Forwards both directions to their end. Returns `Some` if the connection must be cut.
async fn forward(
    id: u64,
    client: &TcpStream,
    target: &TcpStream,
    shared: &Shared,
    rules: &watch::Receiver<Rules>,
    open: Open,
) -> Option<Close> {
    let requests = pipe(
        id,
        client,
        target,
        Direction::Requests,
        shared,
        rules.clone(),
        Some(open),
    );
    let answers = pipe(
        id,
        target,
        client,
        Direction::Answers,
        shared,
        rules.clone(),
        None,
    );
    tokio::try_join!(requests, answers).err()
}

/// Selects FIN or RST for when the stream is dropped.
fn close(stream: &TcpStream, how: Close) {
    if how == Close::Reset {
        // It fails only for a socket that is closed already.
        let _closed_already = set_socket_linger(stream, Some(Duration::ZERO));
    }
}

/// Keeps the connection's ID in the `live` set until its task ends.
struct Live {
    id: u64,
    shared: Arc<Shared>,
}

impl Drop for Live {
    fn drop(&mut self) {
        lock(&self.shared.connections).live.remove(&self.id);
    }
}

/// Counts the client as connected until it closes or is cut.
pub(super) struct Open(Arc<Shared>);

impl Drop for Open {
    fn drop(&mut self) {
        lock(&self.0.connections).open -= 1;
    }
}
