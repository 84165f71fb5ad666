//! TLS with rustls, for client ports, peer ports, and connections to other members.
//!
//! `Settings` contains the values of the flags. An `Acceptor` uses them for incoming connections, a `Connector` for
//! outgoing ones. Both reload all files, including the trusted authorities, when a file has changed. While the new
//! files are invalid, they use the previous contents. The simulated transport has no encryption and uses only
//! `Settings`.

#[cfg(not(madsim))]
mod accept;
#[cfg(not(madsim))]
mod alert;
#[cfg(not(madsim))]
pub mod authorities;
#[cfg(not(madsim))]
pub mod certificate;
#[cfg(not(madsim))]
mod config;
#[cfg(not(madsim))]
mod connect;
#[cfg(not(madsim))]
pub mod files;
#[cfg(not(madsim))]
mod host;
#[cfg(not(madsim))]
mod path;
#[cfg(not(madsim))]
mod provider;
#[cfg(not(madsim))]
pub mod public_key;
#[cfg(not(madsim))]
mod refusal;
#[cfg(not(madsim))]
mod reload;
#[cfg(not(madsim))]
mod remote_address;
#[cfg(not(madsim))]
mod revoked;
mod settings;
#[cfg(not(madsim))]
pub mod signing_key;
#[cfg(not(madsim))]
mod stream;
#[cfg(not(madsim))]
pub mod verify;

#[cfg(not(madsim))]
pub use accept::{Acceptor, PortRole};
#[cfg(not(madsim))]
pub use certificate::Names;
#[cfg(not(madsim))]
pub use connect::Connector;
#[cfg(not(madsim))]
pub use provider::default_provider;
#[cfg(not(madsim))]
pub use refusal::with_explained_errors;
pub use settings::{Settings, Version};
#[cfg(not(madsim))]
pub use stream::{Remote, Socket, Stream};
#[cfg(not(madsim))]
pub use tokio_rustls::{client, rustls, server};

#[cfg(not(madsim))]
#[doc(hidden)]
pub use self::PortRole as Door;
