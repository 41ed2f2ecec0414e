//! An upper bound for the throughput of `extensions/kv`: a Redis server that passes each `SET` to a [`Ceiling`], and has no state. As in kv,
//! each of the 3 nodes is a process with a single-threaded runtime.

use std::io::{self, BufRead};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use clap::Parser;
use quorate_peers::Failure;
use quorate_peers::ceiling::{Ceiling, follower};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

/// The first argument that makes this program run as a node of the ceiling.
pub(crate) const NODE: &str = "node-of-the-ceiling";

/// The arguments of one node's process.
#[derive(Parser)]
pub(crate) struct Node {
    directory: PathBuf,
    id: usize,
    /// The addresses of the followers. Empty unless this node is the leader.
    followers: Vec<SocketAddr>,
}

/// The processes of the 3 nodes. Each process exits when its standard input is closed.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    _processes: [Child; 3],
}

impl Relay {
    /// Starts the 3 processes, with their files in `directory`.
    pub(crate) fn start(directory: &Path) -> Result<Self, Failure> {
        let spawn = |id: &str, followers: &[SocketAddr]| -> Result<(Child, SocketAddr), Failure> {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg(NODE).arg(directory).arg(id).args(followers.iter().map(SocketAddr::to_string));
            let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            let mut line = String::new();
            io::BufReader::new(process.stdout.take().ok_or("no output")?).read_line(&mut line)?;
            Ok((process, line.trim_end().parse()?))
        };
        let ((first, one), (second, other)) = (spawn("1", &[])?, spawn("2", &[])?);
        let (leader, address) = spawn("0", &[one, other])?;
        Ok(Self { address, _processes: [leader, first, second] })
    }
}

impl Node {
    /// Prints the node's address, and serves until standard input is closed.
    pub(crate) fn run(self) -> Result<(), Failure> {
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let address = match self.followers[..] {
                [one, other] => listen(Ceiling::start_leader(&self.directory, [one, other]).await?).await?,
                _ => follower(&self.directory, self.id).await?.0,
            };
            println!("{address}");
            spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
            Ok(())
        })
    }
}

/// Starts to serve Redis clients with `ceiling`, and returns the address.
async fn listen(ceiling: Ceiling) -> io::Result<SocketAddr> {
    let (ceiling, listener) = (Arc::new(ceiling), TcpListener::bind("127.0.0.1:0").await?);
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, ceiling.clone()));
        }
    });
    Ok(address)
}

/// Serves one client connection. Returns an error when the client disconnects.
async fn serve(socket: TcpStream, ceiling: Arc<Ceiling>) -> Result<(), Failure> {
    socket.set_nodelay(true)?;
    let (mut socket, mut line) = (BufReader::new(socket), String::new());
    loop {
        let mut words = Vec::with_capacity(2 * super::VALUE_BYTES);
        for _ in 0..length(&mut socket, &mut line).await? {
            let begin = words.len();
            words.resize(begin + length(&mut socket, &mut line).await? + 2, 0);
            socket.read_exact(&mut words[begin..]).await?;
        }
        if words.starts_with(b"SET") {
            ceiling.write(words).await?;
            socket.write_all(b"+OK\r\n").await?;
        } else {
            socket.write_all(b"+role:master\r\n").await?;
        }
    }
}

/// Reads the header line of a RESP array or bulk string, and returns its length.
async fn length(socket: &mut BufReader<TcpStream>, line: &mut String) -> Result<usize, Failure> {
    line.clear();
    socket.read_line(line).await?;
    Ok(line.trim_end().get(1..).ok_or("the client disconnected")?.parse()?)
}
