//! Stops a build for Windows with one error. The command depends on this crate, so its build ends here.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the quorumlock command and the test servers need Unix signals and process \
             groups: on Windows, use WSL. The library and the Python package do not need it."
        );
    }
}
