//! Names the settings in the library's messages as arguments of `Redlock`.

const ARGUMENTS: [(&str, &str); 4] = [
    ("`Restarts::Strict`", r#"restarts="strict""#),
    ("`Restarts::Off`", r#"restarts="off""#),
    ("`Tls::authorities`", "tls_ca"),
    ("`Tls::identity`", "tls_cert and tls_key"),
];

pub(crate) fn with_arguments(message: &impl ToString) -> String {
    ARGUMENTS
        .iter()
        .fold(message.to_string(), |text, (rust, python)| {
            text.replace(rust, python)
        })
}
