//! Redis commands that this server does not support. Their errors name the missing feature.

use crate::protocol::reply::{Reply, truncated};

/// Each missing feature, as the error names it, and its commands.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "scripts and functions",
        "eval evalsha eval_ro evalsha_ro script fcall fcall_ro function",
    ),
    (
        "publish and subscribe",
        "subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe publish spublish pubsub",
    ),
    (
        "lists",
        "lpush rpush lpushx rpushx lpop rpop blpop brpop lrange llen lindex lset lrem ltrim linsert lpos lmove blmove \
         rpoplpush brpoplpush lmpop blmpop",
    ),
    (
        "hashes",
        "hset hget hmset hmget hgetall hdel hexists hincrby hincrbyfloat hkeys hvals hlen hsetnx hstrlen hscan hrandfield",
    ),
    (
        "sets",
        "sadd srem smembers sismember smismember scard spop srandmember smove sscan sinter sinterstore sintercard sunion \
         sunionstore sdiff sdiffstore",
    ),
    (
        "sorted sets",
        "zadd zrem zrange zrangestore zrangebyscore zrangebylex zrevrange zrevrangebyscore zrevrangebylex zrank zrevrank \
         zscore zmscore zcard zcount zlexcount zincrby zpopmin zpopmax bzpopmin bzpopmax zmpop bzmpop zrandmember \
         zremrangebyrank zremrangebyscore zremrangebylex zinter zinterstore zintercard zunion zunionstore zdiff zdiffstore \
         zscan geoadd geodist geohash geopos georadius geosearch geosearchstore",
    ),
    (
        "streams",
        "xadd xread xreadgroup xrange xrevrange xlen xdel xtrim xack xgroup xinfo xpending xclaim xautoclaim xsetid",
    ),
    (
        "bits",
        "setbit getbit bitcount bitpos bitop bitfield bitfield_ro",
    ),
    ("HyperLogLogs", "pfadd pfcount pfmerge"),
    ("databases but 0", "move swapdb"),
    (
        "way to rename, copy, sort or pick keys; SCAN lists them",
        "rename renamenx copy sort sort_ro randomkey dump restore migrate",
    ),
    (
        "need of it: every change is on the disks of a majority before it is answered",
        "save bgsave bgrewriteaof lastsave wait waitaof",
    ),
    (
        "replicas of Redis' kind; ADMIN STATUS lists the members",
        "replicaof slaveof role failover sync psync replconf",
    ),
    ("users but default and admin", "acl"),
    ("modules", "module"),
    (
        "such introspection; INFO and ADMIN STATUS show its status",
        "monitor slowlog latency memory object debug",
    ),
    ("command that stops it; end the process", "shutdown"),
    (
        "command that resets a connection; open a new connection",
        "reset",
    ),
];

/// Returns the error for the command `name`, if `name` is a known but unsupported Redis command.
pub(crate) fn error_for(name: &[u8]) -> Option<Reply> {
    let contains_name = |commands: &str| {
        commands
            .split(' ')
            .any(|command| command.as_bytes().eq_ignore_ascii_case(name))
    };
    let (feature, _) = UNSUPPORTED
        .iter()
        .find(|(_, commands)| contains_name(commands))?;
    let name = truncated(name, name.len());
    Some(Reply::error(format!(
        "ERR unknown command '{name}': this server has no {feature}"
    )))
}
