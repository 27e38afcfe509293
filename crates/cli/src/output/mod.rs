//! Formats and prints results and errors.

pub(crate) mod dates;
pub(crate) mod durations;
pub(crate) mod failure;
pub(crate) mod hints;
pub(crate) mod holder;
pub(crate) mod layout;
pub(crate) mod names;
pub(crate) mod removed;
pub(crate) mod render;
pub(crate) mod sanitize;
