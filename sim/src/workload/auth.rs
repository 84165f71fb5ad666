//! Users and roles in the workload: the credentials of requests, and changes of users and roles during a run.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::request::{
    AuthRequest, AuthResponse, Credentials, Permission, PermissionKind, PutRequest, Request, RequestOp,
    Response, Secret, TxnRequest,
};

use crate::plan::AuthPlan;
use crate::rng::Rng;

/// Users besides root. The first may access everything from the beginning, the others get random permissions.
const USERS: [&str; 4] = ["ann", "bob", "cid", "dot"];
const ROLES: [&str; 3] = ["all", "some", "few"];

/// Number of tokens that clients remember, invalid ones among them.
const TOKENS_MAX: usize = 6;

/// Draws credentials, and requests about users and roles. Learns tokens from responses.
#[derive(Clone, Debug)]
pub struct AuthWorkload {
    plan: AuthPlan,
    rng: Rng,
    /// The ranges of permissions are made of these keys.
    keys: Vec<Bytes>,
    /// Requests that must be sent before auth is enabled.
    setup: VecDeque<AuthRequest>,
    tokens: Vec<Secret>,
    /// Highest auth revision in a response.
    revision: u64,
}

impl AuthWorkload {
    pub fn new(seed: u64, plan: AuthPlan, keys: Vec<Bytes>) -> AuthWorkload {
        let rng = Rng::named(seed, "guests");
        let mut workload =
            AuthWorkload { plan, rng, keys, setup: VecDeque::new(), tokens: Vec::new(), revision: 1 };
        workload.setup = workload.draw_setup();
        workload
    }

    fn draw_setup(&mut self) -> VecDeque<AuthRequest> {
        let grant_role = |name: &str, role: &str| AuthRequest::UserGrantRole {
            name: name.to_owned(),
            role: role.to_owned(),
        };
        let mut setup = vec![self.add_user("root"), grant_role("root", "root")];
        for role in ROLES {
            setup.push(AuthRequest::RoleAdd { role: role.to_owned() });
        }
        setup.push(AuthRequest::RoleGrantPermission {
            role: "all".to_owned(),
            permission: Some(Permission {
                kind: PermissionKind::ReadWrite,
                key: Bytes::from_static(&[0]),
                range_end: Bytes::from_static(&[0]),
            }),
        });
        for name in USERS {
            setup.push(self.add_user(name));
        }
        setup.push(grant_role(USERS[0], "all"));
        for _ in 0..self.rng.below(5) {
            setup.push(self.grant());
        }
        if self.rng.chance(0.5) {
            // A user that may write everything but read little.
            let kind = PermissionKind::Write;
            let all = Bytes::from_static(&[0]);
            let permission = Some(Permission { kind, key: all.clone(), range_end: all });
            setup.push(AuthRequest::RoleGrantPermission { role: "few".to_owned(), permission });
        }
        setup.push(grant_role(USERS[1], "some"));
        setup.push(grant_role(USERS[2], "few"));
        setup.push(AuthRequest::Enable);
        setup.into()
    }

    /// A request about users and roles with its credentials. `None`: another kind of request is next.
    pub fn next_request(&mut self) -> Option<(Request, Credentials)> {
        let is_due = if self.setup.is_empty() {
            self.rng.chance(self.plan.share)
        } else {
            // Requests without auth do not test permissions, so the setup must not take long.
            self.rng.chance(0.5)
        };
        if !is_due {
            return None;
        }
        // Faults lose requests of the setup, so it is repeated until a login succeeds.
        if self.tokens.is_empty() && self.setup.is_empty() && self.rng.chance(0.1) {
            self.setup = self.draw_setup();
        }
        if let Some(next) = self.setup.pop_front() {
            return Some((Request::Auth(next), root()));
        }
        if self.rng.chance(0.05) {
            return Some((self.txn_with_prev_kv(), Credentials::Certificate(USERS[2].to_owned())));
        }
        let request = self.request();
        let is_by_root = !matches!(request, AuthRequest::Authenticate { .. }) && self.rng.chance(0.8);
        let credentials = if is_by_root { root() } else { self.credentials() };
        Some((Request::Auth(request), credentials))
    }

    /// Draws a transaction whose only put returns the previous value. That needs a read permission too, however deep
    /// the put is nested, and even if its branch is not executed.
    fn txn_with_prev_kv(&mut self) -> Request {
        let value = Bytes::from(format!("shown{:x}", self.rng.next()));
        let put = PutRequest {
            key: self.rng.pick(&self.keys).clone(),
            value,
            prev_kv: true,
            ..PutRequest::default()
        };
        let mut txn = self.branch(RequestOp::Put(put));
        for _ in 0..self.rng.below(3) {
            txn = self.branch(RequestOp::Txn(Box::new(txn)));
        }
        Request::Txn(txn)
    }

    /// A transaction with one operation, in a branch that is executed or not.
    fn branch(&mut self, op: RequestOp) -> TxnRequest {
        if self.rng.chance(0.7) {
            TxnRequest { success: vec![op], ..TxnRequest::default() }
        } else {
            TxnRequest { failure: vec![op], ..TxnRequest::default() }
        }
    }

    /// Draws the credentials of the next request.
    pub fn credentials(&mut self) -> Credentials {
        if let Some(newest) = self.tokens.last().filter(|_| self.rng.chance(0.1)) {
            return Credentials::Token(newest.clone());
        }
        match self.rng.weighted(&[14, 8, 3, 5, 1, 1, 1]) {
            0 => root(),
            1 => Credentials::Certificate(USERS[0].to_owned()),
            2 => Credentials::Certificate(self.name()),
            3 => {
                if self.tokens.is_empty() {
                    root()
                } else {
                    Credentials::Token(self.rng.pick(&self.tokens).clone())
                }
            }
            4 => Credentials::None,
            5 => self.invalid_token(),
            _ => {
                let auth_revision = self.revision.saturating_sub(self.rng.below(2)).max(1);
                Credentials::Signed { user: self.name(), auth_revision }
            }
        }
    }

    /// A token that was never issued. The log index in it may be one that is still to come.
    fn invalid_token(&mut self) -> Credentials {
        let index = self.rng.below(600);
        Credentials::Token(Secret::new(format!("abcdefghijklmnop.{index}")))
    }

    fn name(&mut self) -> String {
        (*self.rng.pick(&USERS)).to_owned()
    }

    fn role(&mut self) -> String {
        (*self.rng.pick(&ROLES)).to_owned()
    }

    /// One of two passwords, so that a wrong one is sometimes right later.
    fn password(&mut self, name: &str) -> Secret {
        Secret::new(format!("{name}-{}", self.rng.below(2)))
    }

    fn add_user(&mut self, name: &str) -> AuthRequest {
        let no_password = name != "root" && self.rng.chance(0.15);
        AuthRequest::UserAdd { name: name.to_owned(), password: self.password(name), no_password }
    }

    fn permission(&mut self) -> Permission {
        let kind = *self.rng.pick(&[
            PermissionKind::Read,
            PermissionKind::Write,
            PermissionKind::ReadWrite,
            PermissionKind::ReadWrite,
            PermissionKind::Unknown(5),
        ]);
        let key = self.rng.pick(&self.keys).clone();
        let range_end = match self.rng.weighted(&[3, 3, 3, 1]) {
            0 => Bytes::new(),
            1 => Bytes::from([&key[..], &[*self.rng.pick(&[0, 0xff, 0xff])]].concat()),
            2 => self.rng.pick(&self.keys).clone(),
            _ => Bytes::from_static(&[0]),
        };
        Permission { kind, key, range_end }
    }

    fn grant(&mut self) -> AuthRequest {
        let permission = (!self.rng.chance(0.03)).then(|| self.permission());
        let role = if self.rng.chance(0.1) { self.role() } else { (*self.rng.pick(&ROLES[1..])).to_owned() };
        AuthRequest::RoleGrantPermission { role, permission }
    }

    fn request(&mut self) -> AuthRequest {
        let name = self.name();
        let role = self.role();
        match self.rng.weighted(&[24, 12, 6, 4, 4, 2, 3, 4, 2, 1, 1, 3, 3, 2, 2, 1]) {
            0 => AuthRequest::Authenticate { password: self.password(&name), name },
            1 => self.grant(),
            2 => {
                let Permission { key, range_end, .. } = self.permission();
                AuthRequest::RoleRevokePermission { role, key, range_end }
            }
            3 => AuthRequest::UserGrantRole { name, role },
            4 => AuthRequest::UserRevokeRole { name, role },
            5 => AuthRequest::UserDelete { name },
            6 => self.add_user(&name),
            7 => {
                let is_empty = self.rng.chance(0.1);
                let password = if is_empty { Secret::default() } else { self.password(&name) };
                AuthRequest::UserChangePassword { name, password }
            }
            8 => AuthRequest::RoleAdd { role },
            9 => AuthRequest::RoleDelete { role },
            10 => {
                self.setup.push_back(AuthRequest::Enable);
                AuthRequest::Disable
            }
            11 => AuthRequest::Status,
            12 => AuthRequest::UserGet { name },
            13 => AuthRequest::RoleGet { role },
            14 => self.rng.pick(&[AuthRequest::UserList, AuthRequest::RoleList]).clone(),
            _ => {
                let name = "root".to_owned();
                let role = "root".to_owned();
                self.rng
                    .pick(&[
                        AuthRequest::UserDelete { name: name.clone() },
                        AuthRequest::UserRevokeRole { name, role: role.clone() },
                        AuthRequest::RoleDelete { role },
                        AuthRequest::Enable,
                        AuthRequest::RoleAdd { role: String::new() },
                        AuthRequest::UserAdd {
                            name: String::new(),
                            password: Secret::default(),
                            no_password: true,
                        },
                    ])
                    .clone()
            }
        }
    }

    /// Learns tokens and the auth revision from a response.
    pub fn learn_from_response(&mut self, response: &Response) {
        match response {
            Response::Auth { answer: AuthResponse::Token { token, .. }, .. } => {
                self.tokens.push(token.clone());
                if self.tokens.len() > TOKENS_MAX {
                    self.tokens.remove(0);
                }
            }
            Response::Auth { answer: AuthResponse::Status { auth_revision, .. }, .. } => {
                self.revision = self.revision.max(*auth_revision);
            }
            _ => {}
        }
    }
}

/// The certificate of root: it allows everything, whether auth is enabled or not.
pub fn root() -> Credentials {
    Credentials::Certificate("root".to_owned())
}
