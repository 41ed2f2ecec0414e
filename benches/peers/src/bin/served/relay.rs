//! The ceiling of `extensions/kv`: a server of the Redis protocol that hands each `SET` to the [`Ceiling`], and keeps nothing. As in kv, each
//! of its three nodes is a process with a runtime of one thread.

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

/// The first argument with which this program is a node of the ceiling.
pub(crate) const NODE: &str = "node-of-the-ceiling";

/// One node.
#[derive(Parser)]
pub(crate) struct Node {
    folder: PathBuf,
    id: usize,
    /// Only the leader has any.
    followers: Vec<SocketAddr>,
}

/// The three processes. Each ends when its standard input is closed.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    _processes: [Child; 3],
}

impl Relay {
    /// Starts them with their files in that folder.
    pub(crate) fn start(folder: &Path) -> Result<Self, Failure> {
        let spawn = |id: &str, followers: &[SocketAddr]| -> Result<(Child, SocketAddr), Failure> {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg(NODE).arg(folder).arg(id).args(followers.iter().map(SocketAddr::to_string));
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
    /// Prints the address at which it listens, and serves until its standard input is closed.
    pub(crate) fn run(self) -> Result<(), Failure> {
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let address = match self.followers[..] {
                [one, other] => listen(Ceiling::leading(&self.folder, [one, other]).await?).await?,
                _ => follower(&self.folder, self.id).await?.0,
            };
            println!("{address}");
            spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
            Ok(())
        })
    }
}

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

/// Ends with an error when the client leaves.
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

/// The number in the next line, which begins an array or a string.
async fn length(socket: &mut BufReader<TcpStream>, line: &mut String) -> Result<usize, Failure> {
    line.clear();
    socket.read_line(line).await?;
    Ok(line.trim_end().get(1..).ok_or("the client has left")?.parse()?)
}
