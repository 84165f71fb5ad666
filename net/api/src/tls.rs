//! TLS with rustls, for client ports, peer ports, and connections to other members.
//!
//! `TlsSettings` contains the values of the flags. An `Acceptor` uses them for incoming connections, a `TlsDialer` for
//! outgoing ones. Both reload all files, including the trusted authorities, when a file has changed. While the new
//! files are invalid, they use the previous contents.

mod accept;
mod alert;
pub mod authorities;
pub mod certificate;
mod config;
mod connect;
mod error;
pub mod files;
mod host;
mod path;
mod provider;
pub mod public_key;
mod refusal;
mod reload;
mod remote_address;
mod revoked;
mod settings;
pub mod signing_key;
mod stream;
pub mod verify;

pub use accept::{Acceptor, PortRole};
pub use certificate::CertificateNames;
pub use connect::TlsDialer;
pub use error::{TlsFileFault, TlsSetupError};
pub use provider::default_provider;
pub use refusal::with_explained_errors;
pub use revoked::Revoked;
pub use settings::{SettingsConflict, TlsSettings, TlsVersion};
pub use stream::{Remote, Socket, Stream};
pub use tokio_rustls::{client, rustls, server};
