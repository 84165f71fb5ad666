//! Finds the user of a request, for the parts of the server that are outside the core.

use holdfast_core::node::Node;
use holdfast_core::request::Credentials;
use holdfast_core::status::Status;

/// The name of the user that the credentials belong to; empty if there is none.
pub fn name<'a>(node: &'a Node, credentials: &'a Credentials) -> &'a str {
    match credentials {
        Credentials::None => "",
        Credentials::Certificate(user) | Credentials::Signed { user, .. } => user,
        Credentials::Token(token) => node.user_of_token(token).unwrap_or_default(),
    }
}

/// Checks that the user has the role root, unless authentication is disabled.
pub fn check_root(node: &Node, credentials: &Credentials) -> Result<(), Status> {
    node.state().auth.check_admin(name(node, credentials))
}
