//! `kv admin`: sends an ADMIN command to a running member, as `redis-cli` would, and prints the
//! reply.

use std::env;
use std::fmt::Display;
use std::io::{self, Write};

use quorate::transport::Address;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::cli::options::AdminOptions;
use crate::protocol::admin_request::AdminRequest;
use crate::server::passwords;
use crate::tls::client_tls_from;

/// Maximum size of a reply, in bytes.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// A member's reply to a command.
enum MemberReply {
    /// A simple string or a bulk string.
    Text(String),
    /// An error, which begins with a code such as `NOAUTH`.
    Error(String),
}

/// Sends the request and prints the reply. An error states the cause and the remedy.
pub(crate) async fn run(options: &AdminOptions) -> Result<(), String> {
    let password = match &options.password_file {
        Some(file) => Some(passwords::read(file)?),
        None => env::var("REDISCLI_AUTH")
            .ok()
            .filter(|password| !password.is_empty()),
    };
    let tls = options.tls_ca.as_deref().map(client_tls_from).transpose()?;
    let endpoint = &options.endpoint;
    let words = words(&options.admin_request);
    let no_response = |error: &dyn Display| {
        format!(
            "no member responds at {endpoint}: {error}; give the client address of a running member with --endpoint"
        )
    };
    let stream = TcpStream::connect(endpoint)
        .await
        .map_err(|error| no_response(&error))?;
    let response = match tls {
        None => send_request(stream, password, &words).await,
        Some(tls) => {
            let address = endpoint
                .parse::<Address>()
                .map_err(|error| no_response(&error))?;
            let stream = tls.connect(stream, &address).await;
            let stream =
                stream.map_err(|error| format!("the handshake with {endpoint} failed: {error}"))?;
            send_request(stream, password, &words).await
        }
    };
    let text = match response.map_err(|error| no_response(&error))? {
        MemberReply::Text(text) => text,
        MemberReply::Error(refusal) => {
            if matches!(refusal.split(' ').next(), Some("NOAUTH" | "NOPERM")) {
                return Err(format!(
                    "{refusal} Give the password of the user admin with --password-file, or in REDISCLI_AUTH."
                ));
            }
            return Err(refusal);
        }
    };
    let shown = writeln!(io::stdout(), "{}", text.strip_suffix('\n').unwrap_or(&text));
    shown.map_err(|error| format!("cannot print the reply: {error}"))
}

/// Returns `request` as the words of an ADMIN command.
fn words(request: &AdminRequest) -> Vec<String> {
    let (name, id, argument) = match request {
        AdminRequest::Members => ("MEMBERS", None, None),
        AdminRequest::Status => ("STATUS", None, None),
        AdminRequest::Add { id, address } => ("ADD", Some(*id), Some(address.as_str())),
        AdminRequest::Promote { id } => ("PROMOTE", Some(*id), None),
        AdminRequest::Remove { id, force } => ("REMOVE", Some(*id), force.then_some("FORCE")),
        AdminRequest::Address { id, address } => ("ADDRESS", Some(*id), Some(address.as_str())),
        AdminRequest::Snapshot => ("SNAPSHOT", None, None),
        AdminRequest::Transfer { id } => ("TRANSFER", *id, None),
    };
    let id = id.map(|id| id.to_string());
    ["ADMIN", name]
        .into_iter()
        .chain(id.as_deref())
        .chain(argument)
        .map(str::to_owned)
        .collect()
}

/// Authenticates if there is a password, and sends the command `words`.
async fn send_request(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    password: Option<String>,
    words: &[String],
) -> io::Result<MemberReply> {
    let mut member = BufReader::new(stream);
    if let Some(password) = password {
        // A rejected password is ignored. If the member requires a password, the request fails
        // next.
        let _ = exchange(
            &mut member,
            &["AUTH".to_owned(), "admin".to_owned(), password],
        )
        .await?;
    }
    exchange(&mut member, words).await
}

/// Sends the command `words`, and reads the reply.
async fn exchange(
    member: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>,
    words: &[String],
) -> io::Result<MemberReply> {
    let mut request = format!("*{}\r\n", words.len());
    request.extend(
        words
            .iter()
            .map(|word| format!("${}\r\n{word}\r\n", word.len())),
    );
    member.write_all(request.as_bytes()).await?;
    member.flush().await?;
    let mut line = String::new();
    (&mut *member)
        .take(REPLY_BYTES_MAX as u64)
        .read_line(&mut line)
        .await?;
    let rest = line.get(1..).unwrap_or_default().trim_end();
    match line.bytes().next() {
        Some(b'+') => Ok(MemberReply::Text(rest.to_owned())),
        Some(b'-') => Ok(MemberReply::Error(rest.to_owned())),
        Some(b'$') => {
            let length = rest
                .parse()
                .ok()
                .filter(|length| *length <= REPLY_BYTES_MAX);
            let mut text = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
            member.read_exact(&mut text).await?;
            Ok(MemberReply::Text(
                String::from_utf8_lossy(&text).into_owned(),
            ))
        }
        None => Err(io::ErrorKind::UnexpectedEof.into()),
        Some(_) => Err(io::ErrorKind::InvalidData.into()),
    }
}
