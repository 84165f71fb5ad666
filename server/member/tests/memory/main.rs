//! The account of a node's memory, compared with what the server's allocator hands out, and the limits that rest on it.

mod account;
mod allocator;
mod limits;
mod member;
