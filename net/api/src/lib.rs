//! What servers and clients of etcd's v3 API share: its messages, TLS, and Go's text formats.
//!
//! `proto` and `wire` have the messages. `convert` turns a client's request into that of the core, and the core's
//! response into a message; `request_message` and `core_response` convert in the other direction.

pub mod accounts;
pub mod clock;
pub mod convert;
pub mod core_response;
#[cfg(not(madsim))]
pub mod dial;
#[cfg(not(madsim))]
pub mod encoded;
pub mod equality;
pub mod file_owner;
pub mod go;
#[cfg(not(madsim))]
pub mod http_client;
#[cfg(not(madsim))]
pub mod private_file;
pub mod proto;
#[cfg(not(madsim))]
pub mod replacement;
pub mod request_message;
pub mod server_info;
pub mod text_file;
#[cfg(not(madsim))]
pub mod tls;
pub mod wire;

/// The simulated transport has no encryption, but a simulated member reads the same flags.
#[cfg(madsim)]
pub mod tls {
    mod settings;

    pub use settings::{SettingsConflict, TlsSettings, TlsVersion};
}
