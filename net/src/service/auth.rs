//! Users, roles and tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::Status as Refusal;
use holdfast_core::request::{self as core, AuthRequest, AuthResponse, Secret};
use tonic::{Request, Response, Status};

use super::{call_core, mismatched, refusal};
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `etcdserverpb.Auth`.
#[derive(Clone, Debug)]
pub struct AuthService {
    core_handle: CoreHandle,
}

/// The response of a call, with its header.
type AuthResult = (Option<pb::ResponseHeader>, AuthResponse);

impl AuthService {
    pub fn new(core_handle: CoreHandle) -> AuthService {
        AuthService { core_handle }
    }

    async fn call<T>(
        &self,
        request: Request<T>,
        to_core: impl FnOnce(T) -> AuthRequest,
    ) -> Result<AuthResult, Status> {
        let (metadata, extensions, message) = request.into_parts();
        match call_core(&self.core_handle, &metadata, &extensions, core::Request::Auth(to_core(message)))
            .await?
        {
            core::Response::Auth { header, answer: response } => {
                Ok((Some(convert::header(self.core_handle.identity(), header)), response))
            }
            other => mismatched("Auth", &other),
        }
    }

    /// Calls a method that changes users, roles or settings. The response has only a header.
    async fn change<T>(
        &self,
        request: Request<T>,
        to_core: impl FnOnce(T) -> AuthRequest,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        match self.call(request, to_core).await? {
            (header, AuthResponse::Done) => Ok(header),
            (_, other) => mismatched_response(&other),
        }
    }
}

/// Called for a response of the wrong type, which is a bug: each request has its own type of response.
fn mismatched_response(response: &AuthResponse) -> ! {
    unreachable!("received the response of another request: {response:?}")
}

/// Converts a request to add a user. As in etcd, a password hash from the client is ignored: the server computes the
/// hash.
fn user_add(message: pb::AuthUserAddRequest) -> AuthRequest {
    AuthRequest::UserAdd {
        name: message.name,
        password: Secret::new(message.password),
        no_password: message.options.is_some_and(|options| options.no_password),
    }
}

/// Converts a request to change a password. A hash counts only if there is no password.
/// Errors: the hash is not in base64, or no password could match it. etcd stores the latter, and locks the user out.
/// Source: etcd 3.7.4 server/etcdserver/v3_server.go (UserChangePassword), server/auth/store.go (selectPassword).
fn user_change_password(message: &pb::AuthUserChangePasswordRequest) -> Result<AuthRequest, Status> {
    let name = message.name.clone();
    if !message.password.is_empty() || message.hashed_password.is_empty() {
        return Ok(AuthRequest::UserChangePassword { name, password: Secret::new(message.password.clone()) });
    }
    let text = message.hashed_password.replace(['\r', '\n'], "");
    let hash = STANDARD.decode(text).map_err(|_| refusal(Refusal::NoPasswordUser))?;
    // A file or a pipe may have added a newline, which Go's bcrypt ignores.
    let hash = hash.trim_ascii_end();
    if !is_bcrypt_hash(hash) {
        return Err(Status::invalid_argument("holdfast: hashedPassword is not a bcrypt hash in base64"));
    }
    Ok(AuthRequest::user_change_password_hash(name, hash))
}

/// Whether `hash` consists of a version, a cost from 4 to 31, and 53 characters for the salt and the checksum.
fn is_bcrypt_hash(hash: &[u8]) -> bool {
    let [b'$', b'2', b'a' | b'b' | b'x' | b'y', b'$', tens, ones, b'$', rest @ ..] = hash else {
        return false;
    };
    let is_cost = ones.is_ascii_digit() && (*b"04"..=*b"31").contains(&[*tens, *ones]);
    is_cost
        && rest.len() == 53
        && rest.iter().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(byte))
}

fn role_revoke_permission(message: pb::AuthRoleRevokePermissionRequest) -> AuthRequest {
    let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = message;
    AuthRequest::RoleRevokePermission { role, key, range_end }
}

/// Implements the service. `changes` lists the methods whose responses have only a header. The other methods follow
/// `also`.
macro_rules! auth_service {
    (
        changes { $($method:ident($request:ident) -> $response:ident = $to_core:expr;)* }
        also { $($rest:tt)* }
    ) => {
        #[tonic::async_trait]
        impl pb::auth_server::Auth for AuthService {
            $(
                async fn $method(
                    &self,
                    request: Request<pb::$request>,
                ) -> Result<Response<pb::$response>, Status> {
                    let header = self.change(request, $to_core).await?;
                    Ok(Response::new(pb::$response { header }))
                }
            )*
            $($rest)*
        }
    };
}

auth_service! {
    changes {
        auth_enable(AuthEnableRequest) -> AuthEnableResponse = |_| AuthRequest::Enable;
        auth_disable(AuthDisableRequest) -> AuthDisableResponse = |_| AuthRequest::Disable;
        user_add(AuthUserAddRequest) -> AuthUserAddResponse = user_add;
        user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse
            = |message| AuthRequest::UserDelete { name: message.name };
        user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse
            = |message| AuthRequest::UserGrantRole { name: message.user, role: message.role };
        user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse
            = |message| AuthRequest::UserRevokeRole { name: message.name, role: message.role };
        role_add(AuthRoleAddRequest) -> AuthRoleAddResponse
            = |message| AuthRequest::RoleAdd { role: message.name };
        role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse
            = |message| AuthRequest::RoleDelete { role: message.role };
        role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse
            = |message| AuthRequest::RoleGrantPermission {
                role: message.name,
                permission: message.perm.map(convert::permission),
            };
        role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse
            = role_revoke_permission;
    }
    also {
        async fn user_change_password(
            &self,
            request: Request<pb::AuthUserChangePasswordRequest>,
        ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
            let change = user_change_password(request.get_ref())?;
            let header = self.change(request, |_| change).await?;
            Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
        }

        async fn auth_status(
            &self,
            request: Request<pb::AuthStatusRequest>,
        ) -> Result<Response<pb::AuthStatusResponse>, Status> {
            match self.call(request, |_| AuthRequest::Status).await? {
                (header, AuthResponse::Status { is_enabled: enabled, auth_revision }) => {
                    Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
                }
                (_, other) => mismatched_response(&other),
            }
        }

        async fn authenticate(
            &self,
            request: Request<pb::AuthenticateRequest>,
        ) -> Result<Response<pb::AuthenticateResponse>, Status> {
            let name = request.get_ref().name.clone();
            let to_core = |message: pb::AuthenticateRequest| AuthRequest::Authenticate {
                name: message.name,
                password: Secret::new(message.password),
            };
            match self.call(request, to_core).await? {
                (header, AuthResponse::Token { token, auth_revision }) => {
                    let token = match self.core_handle.signed_tokens() {
                        Some(tokens) => {
                            let signed = tokens.sign(&name, auth_revision);
                            signed.map_err(|error| Status::unknown(error.to_string()))?
                        }
                        None => {
                            String::from_utf8(token.0.into()).expect("tokens consist of letters and digits")
                        }
                    };
                    Ok(Response::new(pb::AuthenticateResponse { header, token }))
                }
                (_, other) => mismatched_response(&other),
            }
        }

        async fn user_get(
            &self,
            request: Request<pb::AuthUserGetRequest>,
        ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
            match self.call(request, |message| AuthRequest::UserGet { name: message.name }).await? {
                (header, AuthResponse::User { roles }) => {
                    Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
                }
                (_, other) => mismatched_response(&other),
            }
        }

        async fn user_list(
            &self,
            request: Request<pb::AuthUserListRequest>,
        ) -> Result<Response<pb::AuthUserListResponse>, Status> {
            match self.call(request, |_| AuthRequest::UserList).await? {
                (header, AuthResponse::Users(users)) => {
                    Ok(Response::new(pb::AuthUserListResponse { header, users }))
                }
                (_, other) => mismatched_response(&other),
            }
        }

        async fn role_get(
            &self,
            request: Request<pb::AuthRoleGetRequest>,
        ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
            match self.call(request, |message| AuthRequest::RoleGet { role: message.role }).await? {
                (header, AuthResponse::Role { permissions }) => {
                    let perm = permissions.into_iter().map(convert::permission_message).collect();
                    Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
                }
                (_, other) => mismatched_response(&other),
            }
        }

        async fn role_list(
            &self,
            request: Request<pb::AuthRoleListRequest>,
        ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
            match self.call(request, |_| AuthRequest::RoleList).await? {
                (header, AuthResponse::Roles(roles)) => {
                    Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
                }
                (_, other) => mismatched_response(&other),
            }
        }
    }
}
