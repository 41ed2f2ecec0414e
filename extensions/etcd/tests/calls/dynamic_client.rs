//! [`DynamicClient`]: calls any gRPC method by name, with messages in protobuf's text format.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::{Buf, BufMut, Bytes};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// A gRPC client that builds messages from their descriptors at run time.
pub(crate) struct DynamicClient {
    pool: DescriptorPool,
    channel: Channel,
    /// The latest token of each user.
    tokens: Mutex<HashMap<String, String>>,
}

/// An open bidirectional stream.
pub(crate) struct Stream {
    method: MethodDescriptor,
    requests: UnboundedSender<Bytes>,
    responses: Result<Streaming<Bytes>, Status>,
}

/// A codec that passes messages through as bytes.
#[derive(Clone, Copy, Default)]
struct AsBytes;

impl Codec for AsBytes {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

impl DynamicClient {
    pub(crate) async fn connect(url: String) -> Self {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/proto");
        let interface =
            protox::compile(["auth.proto", "lock.proto", "election.proto"], [directory]).unwrap();
        let pool = DescriptorPool::from_file_descriptor_set(interface).unwrap();
        let channel = Endpoint::from_shared(url).unwrap().connect().await.unwrap();
        Self {
            pool,
            channel,
            tokens: Mutex::default(),
        }
    }

    fn method(&self, name: &str) -> MethodDescriptor {
        let (service, method) = name
            .split_once('/')
            .unwrap_or_else(|| panic!("{name} is no method"));
        let service = self.pool.services().find(|known| known.name() == service);
        let service = service.unwrap_or_else(|| panic!("no service {name}"));
        service
            .methods()
            .find(|known| known.name() == method)
            .unwrap_or_else(|| panic!("no method {name}"))
    }

    async fn ready(&self) -> Grpc<Channel> {
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        client
    }

    fn request<T>(&self, user: Option<&str>, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(user) = user {
            let token = self.tokens.lock().unwrap()[user].parse().unwrap();
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Calls a unary method. Returns the response as text, or the error's code and message.
    pub(crate) async fn call(&self, user: Option<&str>, name: &str, request: &str) -> String {
        let method = self.method(name);
        let message = encoded(method.input(), request);
        let sent = self.request(user, message.clone());
        let response = self.ready().await.unary(sent, path(&method), AsBytes).await;
        let response = response.map(tonic::Response::into_inner);
        if let ("Auth/Authenticate", Ok(response)) = (name, &response) {
            let text = |message, bytes: &Bytes, field| {
                let message = DynamicMessage::decode(message, bytes.clone()).unwrap();
                message
                    .get_field_by_name(field)
                    .unwrap()
                    .as_str()
                    .unwrap()
                    .to_owned()
            };
            let user = text(method.input(), &message, "name");
            let token = text(method.output(), response, "token");
            self.tokens.lock().unwrap().insert(user, token);
        }
        format_response(&method, response)
    }

    /// Opens a keep-alive or watch stream, depending on the first `request`, and sends that
    /// request.
    pub(crate) async fn open(&self, user: Option<&str>, request: &str) -> Stream {
        let method = self.method(if request.starts_with("id:") {
            "Lease/LeaseKeepAlive"
        } else {
            "Watch/Watch"
        });
        let (requests, receiver) = unbounded();
        requests
            .unbounded_send(encoded(method.input(), request))
            .unwrap();
        let responses = self
            .ready()
            .await
            .streaming(self.request(user, receiver), path(&method), AsBytes)
            .await;
        Stream {
            method,
            requests,
            responses: responses.map(tonic::Response::into_inner),
        }
    }
}

impl Stream {
    pub(crate) fn send(&self, request: &str) {
        self.requests
            .unbounded_send(encoded(self.method.input(), request))
            .unwrap();
    }

    pub(crate) async fn receive(&mut self) -> String {
        let response = match &mut self.responses {
            Ok(responses) => responses.message().await,
            Err(status) => Err(status.clone()),
        };
        match response {
            Ok(None) => "the end".to_owned(),
            Ok(Some(message)) => format_response(&self.method, Ok(message)),
            Err(status) => format_response(&self.method, Err(status)),
        }
    }
}

fn path(method: &MethodDescriptor) -> PathAndQuery {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
        .parse()
        .unwrap()
}

fn encoded(message: MessageDescriptor, text: &str) -> Bytes {
    let parsed = DynamicMessage::parse_text_format(message, text);
    parsed
        .unwrap_or_else(|error| panic!("{text}: {error}"))
        .encode_to_vec()
        .into()
}

/// Formats a response, without the fields that differ between clusters.
fn format_response(method: &MethodDescriptor, response: Result<Bytes, Status>) -> String {
    let response = match response {
        Ok(response) => response,
        Err(status) => return format!("{:?}: {}", status.code(), status.message()),
    };
    let mut message = DynamicMessage::decode(method.output(), response).unwrap();
    if let Some(Value::Message(header)) = message.get_field_by_name_mut("header") {
        ["cluster_id", "member_id", "raft_term"]
            .iter()
            .for_each(|field| header.clear_field_by_name(field));
        // etcd 3.4 leaves this header empty.
        if method.name() == "Alarm" {
            header.clear_field_by_name("revision");
        }
    }
    message.clear_field_by_name("token");
    message.to_text_format()
}
