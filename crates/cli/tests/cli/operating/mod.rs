//! What an operator asks: `doctor`, `bench`, `status` of many locks, and the page that tells of them.

mod bench;
mod doctor;
mod page;
mod status;
