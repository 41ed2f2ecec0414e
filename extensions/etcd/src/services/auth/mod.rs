//! etcd's Auth service: logins, users, roles and permissions.

mod signing_key;
mod token;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bcrypt::HashParts;
use bytes::BytesMut;
use quorate::ReadLevel;
use quorate::machine::Payload;
use quorate_coordination::Done;
use tonic::{Request, Response, Status, async_trait};

use crate::accounts::{Access, AccountChange, AccountRefusal, Accounts, Caller, Hidden};
use crate::grpc::status::{AUTH_FAILED, from_account_refusal, too_large, unexpected_result};
use crate::member::MemberHandle;
use crate::state::{Command, State};
use crate::wire::auth_server::Auth;
use crate::wire::permission::Type;
use crate::wire::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, Permission,
    ResponseHeader,
};

use token::{Claims, Token};

/// Proposes an account change, and returns a response that has only a header.
macro_rules! propose_change {
    ($response:ident, $member:expr, $change:expr) => {
        Ok(Response::new($response {
            header: $member.change_accounts($change).await?,
        }))
    };
}

/// Decodes a client's `hashedPassword`. Rejects anything but a bcrypt hash in base64, because the
/// user could never log in with it.
fn decode_hash(hashed_password: &str) -> Result<Hidden<String>, Status> {
    let hash = STANDARD
        .decode(hashed_password)
        .ok()
        .and_then(|hash| String::from_utf8(hash).ok());
    hash.filter(|hash| hash.parse::<HashParts>().is_ok())
        .map(Hidden)
        .ok_or_else(|| {
            Status::invalid_argument(
                "etcdserver: hashedPassword is invalid; give a bcrypt hash in base64",
            )
        })
}

#[async_trait]
impl Auth for MemberHandle {
    async fn auth_enable(
        &self,
        _: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let key = signing_key::generate(self.node().cluster().as_str())?;
        propose_change!(AuthEnableResponse, self, AccountChange::Enable { key })
    }

    async fn auth_disable(
        &self,
        _: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        propose_change!(AuthDisableResponse, self, AccountChange::Disable)
    }

    async fn auth_status(
        &self,
        _: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let (accounts, header) = self.read_accounts().await?;
        let enabled = accounts.is_enabled();
        let auth_revision = accounts.revision();
        Ok(Response::new(AuthStatusResponse {
            header,
            enabled,
            auth_revision,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let AuthenticateRequest { name, password } = request.into_inner();
        let token = self.log_in(name, password).await?;
        Ok(Response::new(AuthenticateResponse {
            header: self.header_now(),
            token,
        }))
    }

    async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let AuthUserAddRequest {
            name,
            password,
            options,
            hashed_password,
        } = request.into_inner();
        let has_no_password = options.is_some_and(|options| options.no_password);
        let password = if has_no_password {
            None
        } else {
            Some(self.hash(password, &hashed_password).await?)
        };
        propose_change!(
            AuthUserAddResponse,
            self,
            AccountChange::AddUser { name, password }
        )
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let (accounts, header) = self.read_accounts().await?;
        let name = request.into_inner().name;
        let permitted = accounts
            .check_user_get(self.caller(), &name)
            .and_then(|()| accounts.roles_of(&name));
        Ok(Response::new(AuthUserGetResponse {
            header,
            roles: permitted.map_err(from_account_refusal)?,
        }))
    }

    async fn user_list(
        &self,
        _: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let (accounts, header) = self.read_accounts().await?;
        accounts
            .check_root(self.caller())
            .map_err(from_account_refusal)?;
        Ok(Response::new(AuthUserListResponse {
            header,
            users: accounts.users(),
        }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let name = request.into_inner().name;
        propose_change!(
            AuthUserDeleteResponse,
            self,
            AccountChange::DeleteUser { name }
        )
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let AuthUserChangePasswordRequest {
            name,
            password,
            hashed_password,
        } = request.into_inner();
        let password = self.hash(password, &hashed_password).await?;
        propose_change!(
            AuthUserChangePasswordResponse,
            self,
            AccountChange::SetPassword { name, password }
        )
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let AuthUserGrantRoleRequest { user, role } = request.into_inner();
        propose_change!(
            AuthUserGrantRoleResponse,
            self,
            AccountChange::GrantRole { user, role }
        )
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let AuthUserRevokeRoleRequest { name: user, role } = request.into_inner();
        propose_change!(
            AuthUserRevokeRoleResponse,
            self,
            AccountChange::RevokeRole { user, role }
        )
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let name = request.into_inner().name;
        propose_change!(AuthRoleAddResponse, self, AccountChange::AddRole { name })
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let (accounts, header) = self.read_accounts().await?;
        let role = request.into_inner().role;
        let permitted = accounts.check_role_get(self.caller(), &role);
        let permissions = permitted
            .and_then(|()| accounts.permissions(&role))
            .map_err(from_account_refusal)?;
        let permission = |(key, range_end, access)| {
            let perm_type = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            Permission {
                perm_type: perm_type.into(),
                key,
                range_end,
            }
        };
        Ok(Response::new(AuthRoleGetResponse {
            header,
            perm: permissions.into_iter().map(permission).collect(),
        }))
    }

    async fn role_list(
        &self,
        _: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let (accounts, header) = self.read_accounts().await?;
        accounts
            .check_root(self.caller())
            .map_err(from_account_refusal)?;
        Ok(Response::new(AuthRoleListResponse {
            header,
            roles: accounts.roles(),
        }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let name = request.into_inner().role;
        propose_change!(
            AuthRoleDeleteResponse,
            self,
            AccountChange::DeleteRole { name }
        )
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let AuthRoleGrantPermissionRequest { name: role, perm } = request.into_inner();
        let missing = || Status::invalid_argument("etcdserver: permission not given");
        let Permission {
            perm_type,
            key,
            range_end,
        } = perm.ok_or_else(missing)?;
        let access = match Type::try_from(perm_type).map_err(|_| missing())? {
            Type::Read => Access::Read,
            Type::Write => Access::Write,
            Type::Readwrite => Access::ReadWrite,
        };
        let permit = AccountChange::Permit {
            role,
            key,
            range_end,
            access,
        };
        propose_change!(AuthRoleGrantPermissionResponse, self, permit)
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let AuthRoleRevokePermissionRequest {
            role,
            key,
            range_end,
        } = request.into_inner();
        propose_change!(
            AuthRoleRevokePermissionResponse,
            self,
            AccountChange::Forbid {
                role,
                key,
                range_end
            }
        )
    }
}

impl MemberHandle {
    async fn change_accounts(
        &self,
        change: AccountChange,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.require_authenticated()?;
        let mut encoded = BytesMut::new();
        Payload::encode(&change, &mut encoded).map_err(|_| too_large())?;
        self.check_bytes(encoded.len()).await?;
        match self
            .execute(Command::Account(self.caller().clone(), change))
            .await?
        {
            Done::Revision(revision) => Ok(self.header(revision)),
            other => Err(unexpected_result(&other)),
        }
    }

    /// Reads the accounts linearizably, and returns them with a response header.
    async fn read_accounts(&self) -> Result<(Arc<Accounts>, Option<ResponseHeader>), Status> {
        let read = |state: &State| (state.accounts.clone(), state.store.contents().revision());
        let (accounts, revision) = self.read(ReadLevel::Linearizable, read).await?;
        Ok((accounts, self.header(revision)))
    }

    /// Returns the hash to store for a new password, if the caller may set passwords. The
    /// permission is checked again when the change is applied. As in etcd, a plain password takes
    /// precedence over a hashed password.
    async fn hash(
        &self,
        password: String,
        hashed_password: &str,
    ) -> Result<Hidden<String>, Status> {
        let (accounts, _) = self.read_accounts().await?;
        accounts
            .check_root(self.caller())
            .map_err(from_account_refusal)?;
        if !password.is_empty() {
            self.passwords().hash(password).await
        } else if !hashed_password.is_empty() {
            decode_hash(hashed_password)
        } else {
            Err(Status::invalid_argument(
                "etcdserver: password is empty; give a password, or add the user with --no-password",
            ))
        }
    }

    /// Verifies the password and returns a token for the user.
    async fn log_in(&self, name: String, password: String) -> Result<String, Status> {
        // Once the tick is applied, this member's accounts and log time are current.
        self.execute(Command::Store(quorate_coordination::Command::Tick))
            .await?;
        let accounts = self.accounts();
        if !accounts.is_enabled() {
            return Err(Status::failed_precondition(
                "etcdserver: authentication is not enabled",
            ));
        }
        let (hash, since) = accounts
            .password(&name)
            .map(|(hash, since)| (hash.clone(), since))
            .unzip();
        let is_valid = self.passwords().verify(password, hash).await?;
        let Some(since) = since.filter(|_| is_valid) else {
            tracing::info!("a login as {name:?} failed");
            return Err(Status::invalid_argument(AUTH_FAILED));
        };
        let accounts = self.accounts_for_signing().await?;
        let ends_ms = self
            .feeds()
            .log_time()
            .0
            .saturating_add(self.token_validity_ms());
        let claims = Claims {
            user: name,
            since,
            revision: accounts.revision(),
            ends_ms,
        };
        // If authentication was disabled and enabled again meanwhile, the key differs. The token is
        // then rejected, and the client logs in again.
        claims
            .sign(self.node().cluster().as_str(), &accounts)
            .ok_or_else(|| from_account_refusal(AccountRefusal::InvalidToken))
    }

    /// Returns the caller that a request's token identifies or, without a token, the user named in
    /// the client certificate.
    pub(crate) async fn identify(&self, token: Option<&[u8]>, certificate: Option<&str>) -> Caller {
        let Some(token) = token else {
            return certificate.map_or(Caller::Nobody, |user| Caller::Certificate {
                user: user.to_owned(),
            });
        };
        let token = Token::parse(token.strip_prefix(b"Bearer ").unwrap_or(token));
        if token
            .as_ref()
            .is_some_and(|token| token.revision() > self.accounts().revision())
        {
            // Another member issued the token, and this member lags. If it cannot catch up, the
            // token is verified against the local state.
            let _ = self.read(ReadLevel::Linearizable, |_| ()).await;
        }
        let Ok(Some(accounts)) = self.accounts_for_tokens().await else {
            return Caller::Stranger;
        };
        match token {
            Some(token) => self.use_token(token, &accounts),
            None if accounts.is_enabled() => Caller::Stranger,
            None => Caller::Nobody,
        }
    }

    /// Returns the caller that `token` identifies. Keeps the token from expiring, unless it is
    /// invalid or revoked.
    fn use_token(&self, mut token: Token, accounts: &Accounts) -> Caller {
        let id = token.id();
        let now = self.feeds().log_time();
        let ends_ms = token.extend(self.feeds().token_ends_ms(&id));
        let caller = token.caller(self.node().cluster().as_str(), accounts, now);
        if accounts.is_enabled() && accounts.check_authenticated(&caller).is_ok() {
            self.record_token_use(id, ends_ms);
        }
        caller
    }
}
