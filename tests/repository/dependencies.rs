//! What each feature compiles into an application.

use crate::files::root;
use std::process::Command;

/// One line for each crate: its name, its version and its features.
fn tree(features: &str) -> Vec<String> {
    let options = "tree --offline -p quorumlock --edges normal --prefix none --format";
    let output = Command::new(env!("CARGO"))
        .args(options.split(' '))
        .args(["{p} {f}", "--features", features])
        .current_dir(root())
        .output()
        .expect("Cargo starts");
    assert!(output.status.success(), "{output:?}");

    let tree = String::from_utf8_lossy(&output.stdout);
    let dependencies = tree.lines().skip(1);
    dependencies.map(str::to_owned).collect()
}

#[test]
fn tls_and_postgres_do_not_imply_each_other() {
    for (features, expects_driver, expects_redis_tls) in [
        ("client", false, false),
        ("tls", false, true),
        ("postgres", true, false),
        ("tls,postgres", true, true),
    ] {
        let tree = tree(features);
        let has = |name: &str, feature: &str| {
            tree.iter()
                .any(|line| line.starts_with(name) && line.contains(feature))
        };
        for name in ["tokio-postgres ", "postgres-protocol ", "x509-cert "] {
            assert_eq!(has(name, ""), expects_driver, "{name}with {features}");
        }
        assert_eq!(has("redis ", "rustls"), expects_redis_tls, "{features}");

        // The application chooses the provider. A second one would leave rustls without a default.
        assert!(!has("ring ", "") && !has("aws-lc", ""), "{features}");
    }
}
