//! The oracle: a model of the database built from etcd's documented behaviour, without any code of the core's store,
//! transactions, leases or watches. It is slow and keeps all history; the checks compare responses with it.

pub mod auth;
pub mod expect;
pub mod hash;
pub mod members;
pub mod model;
pub mod range;
pub mod refuse;
pub mod store;
pub mod txn;
pub mod wire;
