//! Recognizes the connection strings of other clients, to show the URL that they stand for.
//!
//! They are not accepted, because their commas, semicolons and spaces separate masters here.
//! Invariant: only hosts, ports, the name of a group and a database number are ever quoted.

mod sentinel;

pub(super) use sentinel::symfony;

use super::ConfigError;
use super::url::{is_location, is_word, split_port};

/// Refuses text that begins with such a connection string.
pub(super) fn check(text: &str) -> Result<(), ConfigError> {
    let advice = sentinel::url(text).or_else(|| sentinel::stack_exchange(text));
    refuse(advice.or_else(|| stack_exchange(text).or_else(|| postgres(text))))
}

/// As [`check`] for one whole entry, which may begin like a URL of ours.
pub(super) fn check_entry(text: &str) -> Result<(), ConfigError> {
    refuse(symfony(text))?;
    check(text)
}

fn refuse(advice: Option<String>) -> Result<(), ConfigError> {
    advice.map_or(Ok(()), |advice| Err(ConfigError::new(advice)))
}

/// `host:6380,password=…,ssl=True`, as the Azure portal shows it.
fn stack_exchange(text: &str) -> Option<String> {
    let (address, options) = text.split_once(',')?;
    let options: Vec<(&str, &str)> = options
        .split(',')
        .map_while(|option| {
            option
                .trim()
                .split_once('=')
                .filter(|(name, _)| is_word(name))
        })
        .collect();
    let get = |wanted: &str| {
        let mut all = options.iter().rev();
        Some(all.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1)
    };
    let (host, port) = split_port(address);
    let is_address = is_location(address)
        && !address.contains(['/', '?', '#'])
        && (port.is_some() || host.contains('.'));
    if options.is_empty() || !is_address {
        return None;
    }
    let tls = get("ssl").is_some_and(|value| value.to_ascii_lowercase().starts_with("true"));
    let (scheme, default_port) = if tls {
        ("rediss", "6380")
    } else {
        ("redis", "6379")
    };
    let login = match (get("user"), get("password")) {
        (Some(_), _) => "USER:PASSWORD@",
        (None, Some(_)) => ":PASSWORD@",
        (None, None) => "",
    };
    let database = get("defaultDatabase").and_then(|number| number.parse::<u16>().ok());
    let database = database
        .map(|number| format!("/{number}"))
        .unwrap_or_default();
    let port = port.unwrap_or(default_port);
    let escapes = if login.is_empty() {
        ""
    } else {
        ", with %2F for each / in the password"
    };
    Some(format!(
        "this is a StackExchange.Redis connection string; write \
         {scheme}://{login}{host}:{port}{database}{escapes}"
    ))
}

/// JDBC URLs, and the `key=value` strings of libpq and Npgsql.
fn postgres(text: &str) -> Option<String> {
    let key = text.split(['=', '/', ',', ';']).next()?.trim_end();
    let is = |name: &str| key.eq_ignore_ascii_case(name);
    if is("jdbc:postgresql:") {
        return Some("this is a JDBC URL; remove the jdbc: before postgresql://".to_owned());
    }
    let keys = ["host", "hostaddr", "server", "dbname", "database"];
    (keys.into_iter().any(is) && text[key.len()..].trim_start().starts_with('=')).then(|| {
        "this is a KEY=VALUE connection string; for PostgreSQL, write \
         postgres://USER:PASSWORD@HOST:PORT/DATABASE?sslmode=MODE"
            .to_owned()
    })
}
