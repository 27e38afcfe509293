//! Fencing tokens and idempotency keys on a real PostgreSQL server, under contention and crashes.

mod accounts;
mod documents;
mod fences;
mod keys;
mod namespaces;
mod one_call;
