//! Names the settings in the library's messages as flags.

const FLAGS: [(&str, &str); 6] = [
    ("`Restarts::Strict`", "--restarts strict"),
    ("`Restarts::Off`", "--restarts off"),
    ("`Builder::next_max_ttl`", "--next-max-ttl"),
    ("`Builder::attempt_timeout`", "--timeout"),
    ("`Tls::authorities`", "--tls-ca"),
    ("`Tls::identity`", "--tls-cert and --tls-key"),
];

pub(crate) fn with_flags(message: &str) -> String {
    FLAGS.iter().fold(message.to_owned(), |text, (rust, flag)| {
        text.replace(rust, flag)
    })
}
