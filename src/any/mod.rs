//! One interface over every backend: Redlock, one Redis, or PostgreSQL.
//!
//! The URLs select the backend: `redis://…,redis://…` or `postgres://…`. Each type here is an enum
//! over the two backends' types, with the methods that they have in common. Use `match` for the rest.
//!
//! ```no_run
//! use quorumlock::any::Locks;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let urls = std::env::var("LOCKS")?;
//!     let locks = Locks::connect(urls.parse::<quorumlock::config::MasterList>()?).await?;
//!     let total = locks.lock("report").while_held(async |held| held.token().len()).await?;
//!     assert_eq!(total, 32);
//!     Ok(())
//! }
//! ```

/// Evaluates the expression on the value in either variant.
macro_rules! either {
    ($value:expr, $inner:ident => $body:expr) => {
        match $value {
            Self::Redlock($inner) => $body,
            #[cfg(feature = "postgres")]
            Self::Postgres($inner) => $body,
        }
    };
}

/// Maps the value in either variant.
macro_rules! each {
    ($value:expr, $inner:ident => $body:expr) => {
        match $value {
            Self::Redlock($inner) => Self::Redlock($body),
            #[cfg(feature = "postgres")]
            Self::Postgres($inner) => Self::Postgres($body),
        }
    };
}

mod guard;
mod handle;
mod request;

pub use guard::{Guard, Held};
pub use handle::Locks;
pub use request::Lock;
