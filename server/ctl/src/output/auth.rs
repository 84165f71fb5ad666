//! Users, roles and permissions.

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::authpb;
use holdfast_api::proto::authpb::permission::Type;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_end;
use prost::Message as _;

use super::cluster::header_only;
use super::{Lines, Printable, Style, Unsupported, headed, header_fields};
use crate::go::json::{self, Object};

/// A response that only has a header, after a change of a user or role.
pub struct HeaderOnly {
    pub text: String,
    pub header: Option<pb::ResponseHeader>,
}

impl Printable for HeaderOnly {
    fn simple(&self, out: &mut Lines) {
        out.line_of_names(&self.text);
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(header_only(self.header.as_ref()))
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        // All these responses consist of the same field.
        Ok(pb::AuthUserAddResponse { header: self.header }.encode_to_vec())
    }
}

/// The result of `role revoke-permission`, with the arguments that the response does not repeat.
pub struct PermissionRevoked<'a> {
    pub role: &'a str,
    pub key: &'a [u8],
    pub range_end: &'a [u8],
    pub header: Option<pb::ResponseHeader>,
}

impl Printable for PermissionRevoked<'_> {
    fn simple(&self, out: &mut Lines) {
        match self.range_end {
            b"" => {
                out.raw("Permission of key ");
                out.names(self.key);
            }
            b"\0" => {
                out.raw("Permission of range [");
                out.names(self.key);
                out.raw(", <open ended>");
            }
            end => {
                out.raw("Permission of range [");
                out.names(self.key);
                out.raw(", ");
                out.names(end);
                out.raw(")");
            }
        }
        out.line_of_names(format!(" is revoked from role {}", self.role));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(header_only(self.header.as_ref()))
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(pb::AuthRoleRevokePermissionResponse { header: self.header }.encode_to_vec())
    }
}

/// The response of `role get`, with the name that it does not repeat.
pub struct RoleGot<'a> {
    pub role: &'a str,
    pub response: pb::AuthRoleGetResponse,
}

impl RoleGot<'_> {
    fn ranges(&self, out: &mut Lines, allows: Type) {
        for permission in &self.response.perm {
            if permission.perm_type() == allows || permission.perm_type() == Type::Readwrite {
                range_line(out, permission);
            }
        }
    }
}

fn range_line(out: &mut Lines, permission: &authpb::Permission) {
    let key = &permission.key[..];
    let end = &permission.range_end[..];
    out.raw("\t");
    if end.is_empty() {
        out.line_of_names(key);
        return;
    }
    out.raw("[");
    out.names(key);
    if end == b"\0" {
        out.raw(", <open ended>");
    } else {
        out.raw(", ");
        out.names(end);
        out.raw(")");
    }
    if !key.is_empty() && prefix_end(key) == end {
        out.raw(" (prefix ");
        out.names(key);
        out.raw(")");
    }
    out.line("");
}

impl Printable for RoleGot<'_> {
    fn simple(&self, out: &mut Lines) {
        out.line_of_names(format!("Role {}", self.role));
        // The role root has all permissions without a grant.
        let is_root = self.role == "root" && self.response.perm.is_empty();
        for (title, allows) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            out.line(title);
            if is_root {
                out.line("\t[, <open ended>");
            } else {
                self.ranges(out, allows);
            }
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.response.header.as_ref());
        for permission in &self.response.perm {
            // With two spaces, as in etcdctl.
            out.field("PermType", format!(" {}", permission.perm_type().as_str_name()));
            out.quoted("Key", &permission.key);
            out.quoted("RangeEnd", &permission.range_end);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let permissions = self.response.perm.iter().map(|permission| {
            Object::new()
                .number("permType", permission.perm_type)
                .bytes("key", &permission.key)
                .bytes("range_end", &permission.range_end)
        });
        Ok(headed(self.response.header.as_ref()).list("perm", permissions).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.response.encode_to_vec())
    }
}

impl Printable for pb::AuthRoleListResponse {
    fn simple(&self, out: &mut Lines) {
        for role in &self.roles {
            out.line_of_names(role);
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        let roles: String = self.roles.iter().map(|role| format!(" {}", quoted(role.as_bytes()))).collect();
        out.line(format!("\"Roles\" :{roles}"));
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let roles = self.roles.iter().map(|role| json::string(role));
        Ok(headed(self.header.as_ref()).list("roles", roles).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

pub struct UserGot<'a> {
    pub user: &'a str,
    pub response: pb::AuthUserGetResponse,
}

impl Printable for UserGot<'_> {
    fn simple(&self, out: &mut Lines) {
        out.line_of_names(format!("User: {}", self.user));
        let roles: String = self.response.roles.iter().map(|role| format!(" {role}")).collect();
        out.line_of_names(format!("Roles:{roles}"));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let roles = self.response.roles.iter().map(|role| json::string(role));
        Ok(headed(self.response.header.as_ref()).list("roles", roles).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.response.encode_to_vec())
    }
}

impl Printable for pb::AuthUserListResponse {
    fn simple(&self, out: &mut Lines) {
        for user in &self.users {
            out.line_of_names(user);
        }
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let users = self.users.iter().map(|user| json::string(user));
        Ok(headed(self.header.as_ref()).list("users", users).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Printable for pb::AuthStatusResponse {
    fn simple(&self, out: &mut Lines) {
        out.line(format!("Authentication Status: {}", self.enabled));
        out.line(format!("AuthRevision: {}", self.auth_revision));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let object = headed(self.header.as_ref()).flag("enabled", self.enabled);
        Ok(object.number("authRevision", self.auth_revision).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}
