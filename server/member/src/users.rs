//! Checks the user of a request, for the parts of the server that are outside the core.

use holdfast_core::request::Credentials;
use holdfast_core::{Node, Status};

/// Checks that the user has the role root, unless authentication is disabled.
pub fn check_root(node: &Node, credentials: &Credentials) -> Result<(), Status> {
    node.state().auth.check_admin(node.user_of(credentials))
}
