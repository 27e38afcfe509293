//! A program with the feature `tls` and no crypto provider. `./check no_crypto_provider` builds it
//! without Cargo, since every test build has a provider.

use std::net::TcpListener;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

fn main() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let redis = quorumlock::Redlock::builder().master(format!("rediss://{address}"));
    let url = format!("postgres://app@{address}/app?tls_fingerprint={:064}", 0);
    let postgres = pin!(quorumlock::postgres::Locks::connect(&url));
    let Poll::Ready(postgres) = postgres.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("it tried to connect");
    };
    for error in [redis.build().unwrap_err(), postgres.unwrap_err()] {
        assert!(error.is_bad_configuration(), "{error}");
        assert!(error.to_string().contains("install_default"), "{error}");
    }
}
