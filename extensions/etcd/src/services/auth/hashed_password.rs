//! The field `hashedPassword` of the requests `UserAdd` and `UserChangePassword`.
//!
//! The generated requests are public structs, so a new field would break programs that construct
//! them. These calls are therefore decoded here, and the field is passed as a [`HashedPassword`] in
//! the extensions of the generated request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bcrypt::HashParts;
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tonic::body::Body;
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::accounts::Hidden;
use crate::member::MemberHandle;
use crate::wire::auth_server::Auth;
use crate::wire::{
    AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, UserAddOptions,
};

/// A non-empty bcrypt hash in base64, as the client sent it.
#[derive(Clone)]
pub(super) struct HashedPassword(String);

impl HashedPassword {
    /// Returns the decoded hash. Rejects anything but a bcrypt hash, because the user could never
    /// log in with it.
    pub(super) fn decode(self) -> Result<Hidden<String>, Status> {
        let hash = STANDARD
            .decode(self.0)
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
}

/// An [`AuthUserAddRequest`] including `hashedPassword`.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct UserAdd {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(message, optional, tag = "3")]
    options: Option<UserAddOptions>,
    #[prost(string, tag = "4")]
    hashed_password: String,
}

/// An [`AuthUserChangePasswordRequest`] including `hashedPassword`.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct UserChangePassword {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(string, tag = "3")]
    hashed_password: String,
}

impl UnaryService<UserAdd> for MemberHandle {
    type Response = AuthUserAddResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<UserAdd>) -> Self::Future {
        let member = self.clone();
        let UserAdd {
            name,
            password,
            options,
            hashed_password,
        } = request.into_inner();
        let request = with_hash(
            AuthUserAddRequest {
                name,
                password,
                options,
            },
            hashed_password,
        );
        async move { member.user_add(request).await }.boxed()
    }
}

impl UnaryService<UserChangePassword> for MemberHandle {
    type Response = AuthUserChangePasswordResponse;
    type Future = BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<UserChangePassword>) -> Self::Future {
        let member = self.clone();
        let UserChangePassword {
            name,
            password,
            hashed_password,
        } = request.into_inner();
        let request = with_hash(
            AuthUserChangePasswordRequest { name, password },
            hashed_password,
        );
        async move { member.user_change_password(request).await }.boxed()
    }
}

fn with_hash<M>(message: M, hashed_password: String) -> Request<M> {
    let mut request = Request::new(message);
    if !hashed_password.is_empty() {
        request
            .extensions_mut()
            .insert(HashedPassword(hashed_password));
    }
    request
}

/// Handles a unary call with a request of type `M`.
pub(crate) async fn handle<M>(
    member: MemberHandle,
    call: hyper::Request<Body>,
) -> hyper::Response<Body>
where
    M: Message + Default + 'static,
    MemberHandle: UnaryService<M, Response: Message + 'static>,
{
    let bytes_max = member.config().message_bytes_max();
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(bytes_max)
        .unary(member, call)
        .await
}
