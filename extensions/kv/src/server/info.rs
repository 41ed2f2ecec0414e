//! The INFO command: the status of this member, in the fields that Redis tools expect and some
//! additional fields.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use crate::protocol::admin;
use crate::protocol::reply::Reply;
use crate::server::Server;

/// The Redis version that the server reports. Some clients check the version before they use a
/// command.
pub(crate) const REDIS_VERSION: &str = "7.0.0";

/// Arguments that select all sections.
const ALL: [&str; 3] = ["all", "default", "everything"];

fn is_wanted(section: &str, requested: &[Bytes]) -> bool {
    let selects_section = |word: &Bytes| {
        [section]
            .iter()
            .chain(&ALL)
            .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    requested.is_empty() || requested.iter().any(selects_section)
}

/// Returns the reply to `INFO [section...]`, without the keyspace section.
pub(crate) fn info(requested: &[Bytes], server: &Arc<Server>) -> Reply {
    let status = server.node.status();
    let leader = admin::leader(&status).map_or("-1".to_owned(), |leader| leader.to_string());
    let server_section = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nquorate_version:{}\r\nprocess_id:{}\r\n\
         tcp_port:{}\r\nuptime_in_seconds:{}\r\n",
        env!("CARGO_PKG_VERSION"),
        std::process::id(),
        server.port,
        server.since.elapsed().as_secs()
    );
    let clients = format!(
        "# Clients\r\nconnected_clients:{}\r\nmaxclients:{}\r\nblocked_clients:0\r\n",
        Arc::strong_count(server) - 1,
        server.limits.connections_max
    );
    let memory = format!(
        "# Memory\r\nused_memory:{}\r\n",
        quorate_program::usage::resident_bytes().unwrap_or(0)
    );
    let stats = format!(
        "# Stats\r\ntotal_connections_received:{}\r\ntotal_commands_processed:{}\r\nacl_access_denied_auth:{}\r\n",
        server.connections_received.load(Relaxed),
        server.commands.load(Relaxed),
        server.denied.load(Relaxed)
    );
    // Every member accepts writes, which is what clients mean by a master.
    let replication = format!(
        "# Replication\r\nrole:master\r\nquorate_role:{}\r\nnode_id:{}\r\nleader_id:{leader}\r\nterm:{}\r\ncommit_index:{}\r\n\
         applied_index:{}\r\nengine:{}\r\n",
        status.role.as_str(),
        status.node,
        status.generation.round,
        status.commit,
        status.applied,
        status.engine
    );
    let all = [
        ("server", server_section),
        ("clients", clients),
        ("memory", memory),
        ("stats", stats),
        ("replication", replication),
    ];
    let chosen = all
        .into_iter()
        .filter(|(section, _)| is_wanted(section, requested))
        .map(|(_, text)| text);
    Reply::text(chosen.collect::<Vec<_>>().join("\r\n"))
}

/// Returns whether `words` is an INFO that includes the keyspace section, which needs a read of the
/// store.
pub(crate) fn includes_keyspace(words: &[Bytes]) -> bool {
    matches!(words, [name, requested @ ..] if name.eq_ignore_ascii_case(b"info") && is_wanted("keyspace", requested))
}
