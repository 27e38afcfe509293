//! What is published beside the code, and has to be as true as it: the rights that servers give us,
//! and the Rust that we say is enough.

mod dependencies;
mod operator;
mod rights;
