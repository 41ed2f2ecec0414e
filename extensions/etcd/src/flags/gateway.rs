//! The flags of the JSON gateway.

use quorate_etcd::ServerConfig;

use super::Flags;

/// Returns `config` with the values of `--enable-grpc-gateway`, `--cors` and `--host-whitelist`.
pub(super) fn configure(flags: &Flags, config: ServerConfig) -> ServerConfig {
    let list = |name| {
        flags
            .value(name)
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(str::to_owned)
            .collect()
    };
    config
        .grpc_gateway(flags.is_on("enable-grpc-gateway"))
        .cors_origins(list("cors"))
        .host_whitelist(list("host-whitelist"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Action;

    fn config(arguments: &str) -> ServerConfig {
        let action = Action::read(arguments.split_whitespace().map(str::to_owned), []).unwrap();
        let Action::Member(flags) = action else {
            panic!("{action:?}")
        };
        configure(&flags, ServerConfig::default())
    }

    #[test]
    fn gateway_flags_set_the_server_config() {
        assert!(config("").grpc_gateway);
        let given =
            config("--enable-grpc-gateway=false --cors=http://a,http://b --host-whitelist=c,");
        assert!(!given.grpc_gateway);
        assert_eq!(given.cors_origins, ["http://a", "http://b"]);
        assert_eq!(given.host_whitelist, ["c"]);
    }
}
