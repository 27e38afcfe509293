//! Barriers at a real PostgreSQL database: fences and keys under contention and crashes, and what
//! the page about them says to people who write no Rust.

mod books;
mod documents;
mod fences;
mod keys;
