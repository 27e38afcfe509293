use quorumlock::{Redlock, config::Tls};
use std::{error::Error, fs::read, path::Path};

pub(crate) async fn connect(urls: Vec<String>, pem: &Path) -> Result<Redlock, Box<dyn Error>> {
    let tls = Tls::default()
        .authorities(read(pem.join("ca.pem"))?)
        .identity(read(pem.join("cert.pem"))?, read(pem.join("key.pem"))?);
    Ok(Redlock::builder().masters(urls).tls(tls).connect().await?)
}
