//! Tests of flag parsing, with the spellings that people, Helm charts and unit files use.

use std::time::Duration;

use proptest::prelude::*;
use quorate_etcd::{Retention, member_id};

use super::*;

fn read(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Flags, String> {
    let arguments = arguments.iter().map(ToString::to_string);
    let environment = environment
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    match Action::read(arguments, environment)? {
        Action::Member(flags) | Action::Local(flags) | Action::Restore(_, flags) => Ok(flags),
        Action::Text(text) => Err(text),
    }
}

/// Returns the settings for a first start.
fn settings(arguments: &[&str]) -> Result<Settings, String> {
    let settings = Settings::from_flags(&read(arguments, &[])?)?;
    settings.initial.clone()?;
    Ok(settings)
}

#[test]
fn flag_in_any_spelling_is_parsed() {
    for arguments in [
        &["--name=n1"][..],
        &["-name=n1"],
        &["--name", "n1"],
        &["-name", "n1"],
        &["--name", " n1 "],
    ] {
        assert_eq!(
            read(arguments, &[]).unwrap().value("name"),
            "n1",
            "{arguments:?}"
        );
    }
    let both = read(
        &["--name=n1"],
        &[("ETCD_NAME", "n2"), ("ETCD_ELECTION_TIMEOUT", "500")],
    )
    .unwrap();
    assert_eq!(
        (both.value("name"), both.value("election-timeout")),
        ("n1", "500"),
        "a flag takes precedence over a variable"
    );
}

#[test]
fn switch_without_value_is_true_and_other_words_are_rejected() {
    let is_on = |arguments| read(arguments, &[]).map(|flags| flags.is_on("client-cert-auth"));
    assert_eq!(is_on(&["--client-cert-auth"]), Ok(true));
    for arguments in [
        &[][..],
        &["--client-cert-auth="],
        &["--client-cert-auth=false"],
    ] {
        assert_eq!(is_on(arguments), Ok(false), "{arguments:?}");
    }
    let error = is_on(&["--client-cert-auth=off"]).unwrap_err();
    assert_eq!(error, r#"--client-cert-auth is "off": write true or false"#);
}

#[test]
fn helm_chart_flags_are_parsed() {
    let urls = "http://10.0.0.1:2380";
    let settings = settings(&[
        "--name=etcd-0",
        "--listen-peer-urls=http://0.0.0.0:2380",
        "--listen-client-urls=http://0.0.0.0:2379",
        "--advertise-client-urls=http://10.0.0.1:2379",
        "--initial-advertise-peer-urls",
        urls,
        "--initial-cluster-token=etcd-cluster-k8s",
        "--initial-cluster=etcd-0=http://10.0.0.1:2380, etcd-1=HTTP://10.0.0.2:2380/,",
        "--initial-cluster-state=new",
        "--data-dir=/var/run/etcd/default.etcd",
        "--snapshot-count=10000",
        "--experimental-initial-corrupt-check=true",
        "--auto-compaction-retention=1",
        "--client-cert-auth=false",
        "--cert-file=",
    ]);
    let settings = settings.unwrap();
    let id = |url: &str| member_id("etcd-cluster-k8s", &[url.to_owned()]);
    let members = [
        (id(urls), "10.0.0.1:2380"),
        (id("http://10.0.0.2:2380"), "10.0.0.2:2380"),
    ];
    let initial = settings.initial.unwrap();
    assert_eq!(
        initial.members,
        members.map(|(id, address)| (id, address.to_owned()))
    );
    assert_eq!(initial.id, id(urls));
    assert_eq!(
        (
            &*settings.peer_ports[0].address,
            &*settings.ports[0].address
        ),
        ("[::]:2380", "[::]:2379")
    );
    assert_eq!(settings.announcement.client_urls, ["http://10.0.0.1:2379"]);
    assert_eq!(
        settings.retention,
        Some(Retention::Time(Duration::from_secs(3600)))
    );
}

#[test]
fn invalid_flag_error_names_flag_and_remedy() {
    for (arguments, expected) in [
        (
            &["--lisen-client-urls=http://a:1"][..],
            "--lisen-client-urls is not a flag",
        ),
        (&["--proxy=on"], "--proxy is not supported"),
        (&["--config-file=/nowhere"], "--config-file=/nowhere: "),
        (
            &["--max-txn-ops=0"],
            "--max-txn-ops=0: write a number above 0",
        ),
        (&["--listen-client-urls=unix://"], "write unix:///PATH"),
        (
            &["--listen-client-http-urls=http://localhost:2379"],
            "choose another port",
        ),
        (
            &[
                "--listen-peer-urls=https://a:1",
                "--peer-auto-tls",
                "--peer-cert-allowed-cn=a",
            ],
            "--peer-trusted-ca-file",
        ),
        (
            &[
                "--listen-client-urls=https://a:1",
                "--auto-tls",
                "--tls-min-version=TLS1.3",
                "--tls-max-version=TLS1.2",
            ],
            "is above",
        ),
        (&["serve"], "\"serve\" is not a flag"),
        (&["--name"], "--name needs a value: --name=VALUE"),
        (
            &["--engine=zab"],
            "--engine=zab: write raft, multi-paxos or paxos",
        ),
        (
            &["--listen-client-urls=https://a:1"],
            "an https:// URL needs --cert-file and --key-file",
        ),
        (
            &["--listen-peer-urls=https://a:1"],
            "needs --peer-cert-file and --peer-key-file, or --peer-auto-tls",
        ),
        (
            &["--listen-client-urls=http://a"],
            "--listen-client-urls: \"a\" is no address",
        ),
        (
            &["--initial-cluster=n1=http://a:1"],
            "does not list this member; add default=http://localhost:2380",
        ),
        (&["--initial-cluster=default=http://a:1"], "write the same"),
        (&["--initial-cluster=http://a:1"], "has no name"),
        (&["--discovery-srv=a"], "--discovery-srv is not supported"),
        (&["--initial-cluster-state=old"], "write new or existing"),
        (
            &["--heartbeat-interval=1x"],
            "--heartbeat-interval=1x: write a number of milliseconds",
        ),
        (
            &["--heartbeat-interval=900"],
            "--heartbeat-interval or --election-timeout",
        ),
        (
            &["--leader-priority=256"],
            "--leader-priority=256: write a number from 0 to 255",
        ),
        (
            &["--leader-placement=near"],
            "--leader-placement=near: write rank or latency",
        ),
        (
            &["--auto-compaction-retention=soon"],
            "write a time, such as 30m",
        ),
    ] {
        let refused = settings(arguments).unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
    assert!(
        read(&["--help"], &[])
            .unwrap_err()
            .contains("--initial-cluster ")
    );
}

#[test]
fn manual_finalize_flag_sets_option_that_is_off_by_default() {
    let is_manual = |flags| settings(flags).unwrap().node_config.manual_finalize;
    assert!(is_manual(&["--manual-finalize"]) && !is_manual(&[]));
}

#[test]
fn placement_flags_set_node_config() {
    let flags = [
        "--zone=a",
        "--preferred-zone=b",
        "--leader-priority=7",
        "--leader-placement",
        "latency",
    ];
    let expected = settings(&[])
        .unwrap()
        .node_config
        .zone("a")
        .preferred_zone(Some("b".to_owned()));
    let expected = expected
        .leader_priority(7)
        .leader_placement(quorate::config::LeaderPlacement::Latency);
    assert_eq!(settings(&flags).unwrap().node_config, expected);
}

#[test]
fn ignored_flag_or_unknown_variable_only_warns() {
    let flags = read(&["--max-wals=5"], &[("ETCD_ON_K8S", "yes")]).unwrap();
    assert!(
        flags.warnings[0].contains("--max-wals has no effect here"),
        "{:?}",
        flags.warnings
    );
    assert!(
        flags.warnings[1].contains("ETCD_ON_K8S is no setting"),
        "{:?}",
        flags.warnings
    );
}

#[test]
fn variable_that_is_nearly_a_flag_is_refused() {
    for (variable, meant) in [
        ("ETCD_TRUSTED_CA", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_PEER_SECRET", "ETCD_PEER_SECRET_FILE"),
        ("ETCD_CLIENT_AUTH", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CLIENT_CERT_AUHT", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_PEER_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE"),
        ("QUORATE_ETCD_CERT_FILE", "ETCD_CERT_FILE"),
        ("QUORATE_PEER_SECRET_FILE", "ETCD_PEER_SECRET_FILE"),
        ("ECTD_CLIENT_CERT_AUTH", "ETCD_CLIENT_CERT_AUTH"),
    ] {
        let refused = read(&[], &[(variable, "a")]).unwrap_err();
        assert!(
            refused.contains(variable) && refused.contains(meant),
            "{refused}"
        );
    }
}

#[test]
fn empty_secret_of_members_is_refused_but_empty_flag_of_etcd_is_unset() {
    let empty = [("ETCD_PEER_SECRET_FILE", "")];
    let refused = read(&[], &empty).unwrap_err();
    assert!(refused.contains("_SECRET_FILE is empty"), "{refused}");
    read(&["--peer-secret-file=s"], &empty).unwrap();
    read(&[], &[("ETCD_CERT_FILE", "")]).unwrap();
}

#[test]
fn variables_of_kubernetes_cause_no_warning() {
    let variables = [
        ("ETCD_SERVICE_HOST", "10.0.0.1"),
        ("ETCD_SERVICE_PORT_CLIENT", "2379"),
        ("ETCD_PORT", "tcp://10.0.0.1:2379"),
        ("ETCD_CLIENT_PORT_2379_TCP_ADDR", "10.0.0.1"),
    ];
    assert_eq!(read(&[], &variables).unwrap().warnings, [""; 0]);
}

#[test]
fn gateway_allows_advertised_hosts_and_no_other_origin_by_default() {
    let server = settings(&["--advertise-client-urls=http://etcd-1.test:2379"])
        .unwrap()
        .server;
    assert!(server.own_hosts.contains(&"etcd-1.test".to_owned()));
    assert!(server.cors_origins.is_empty() && server.host_whitelist.is_empty());
}

#[test]
fn etcd_flags_without_effect_are_accepted() {
    for flag in [
        "--unsafe-no-fsync",
        "--enable-log-rotation",
        "--log-rotation-config-json={}",
        "--client-cert-file=a",
        "--client-key-file=a",
        "--snapshot-catchup-entries=5000",
        "--max-learners=1",
        "--experimental-wait-cluster-ready-timeout=5s",
        "--experimental-downgrade-check-time=5s",
        "--experimental-bootstrap-defrag-threshold-megabytes=100",
        "--v2-deprecation=not-yet",
        "--experimental-peer-skip-client-san-verification",
        "--experimental-enable-distributed-tracing=true",
        "--distributed-tracing-address=a:1",
        "--distributed-tracing-service-name=a",
        "--distributed-tracing-instance-id=a",
        "--distributed-tracing-sampling-rate=1",
    ] {
        let warnings = read(&[flag], &[]).unwrap().warnings;
        assert!(warnings[0].contains("has no effect here"), "{warnings:?}");
    }
}

#[test]
fn local_members_share_initial_cluster() {
    let members = Settings::local(&read(&["local", "--data-dir=d"], &[]).unwrap()).unwrap();
    assert_eq!(members.len(), 3);
    let first = members[0].initial.as_ref().unwrap();
    for member in &members {
        let initial = member.initial.as_ref().unwrap();
        assert_eq!(initial.members, first.members);
        let own = (initial.id, member.peer_ports[0].address.clone());
        assert!(initial.members.contains(&own));
    }
    assert_eq!(members[1].ports[0].address, "127.0.0.1:22379");
    assert_eq!(members[2].data, std::path::Path::new("d/n3"));
}

#[test]
fn values_with_units_and_short_addresses_are_parsed() {
    let settings = settings(&[
        "--heartbeat-interval=0.05s",
        "--election-timeout=1.5s",
        "--auth-token-ttl=1h30m",
        "--auto-compaction-retention=1d",
        "--listen-client-urls=2379 tcp://[::1]:2381,\r",
        "--initial-cluster=default=http://localhost:2380 other=http://other:2380",
    ])
    .unwrap();
    assert_eq!(settings.node_config.heartbeat, Duration::from_millis(50));
    assert_eq!(
        settings.node_config.election_timeout_min,
        Duration::from_millis(1500)
    );
    assert_eq!(settings.server.token_lifetime, Duration::from_mins(90));
    assert_eq!(
        settings.retention,
        Some(Retention::Time(Duration::from_hours(24)))
    );
    let addresses: Vec<_> = settings
        .ports
        .iter()
        .map(|port| port.address.as_str())
        .collect();
    assert_eq!(addresses, ["[::]:2379", "[::1]:2381"]);
    assert_eq!(settings.initial.unwrap().members.len(), 2);
}

#[test]
fn token_ttl_in_jwt_options_has_priority() {
    let lifetime = |token| {
        settings(&["--auth-token-ttl=60", token]).map(|it| it.server.token_lifetime.as_secs())
    };
    assert_eq!(
        lifetime("--auth-token=jwt,priv-key=key.pem,sign-method=RS256,ttl=10m"),
        Ok(600)
    );
    assert_eq!(lifetime("--auth-token=jwt,priv-key=key.pem"), Ok(60));
    assert_eq!(lifetime("--auth-token=simple"), Ok(60));
    assert!(
        lifetime("--auth-token=jwt,ttl=soon")
            .unwrap_err()
            .contains("ttl=soon: write")
    );
}

#[test]
fn value_without_full_effect_only_warns() {
    for (arguments, expected) in [
        (
            &["--cert-file=server.crt"][..],
            "write https:// in --listen-client-urls",
        ),
        (
            &["--peer-cert-file=peer.crt"],
            "write https:// in --listen-peer-urls",
        ),
        (&["--max-request-bytes=1gb"], "up to 33554432 bytes"),
        (
            &[
                "--auto-compaction-mode=revision",
                "--auto-compaction-retention=5m",
            ],
            "compacts nothing",
        ),
        (
            &[
                "--listen-client-urls=https://a:1",
                "--auto-tls",
                "--tls-min-version=1",
            ],
            "is taken as TLS1.3",
        ),
        (
            &[
                "--listen-client-urls=https://a:1",
                "--auto-tls",
                "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA",
            ],
            "no suite",
        ),
    ] {
        let warnings = settings(arguments).unwrap().warnings;
        assert!(
            matches!(&warnings[..], [warning] if warning.contains(expected)),
            "{arguments:?}: {warnings:?}"
        );
    }
}

#[test]
fn listen_urls_of_same_address_become_one_port() {
    let urls = "--listen-client-urls=http://a:1,https://a:1,unix:///run/A,unixs://b:1,UNIX:c/d";
    let ports = settings(&[urls, "--auto-tls"]).unwrap().ports;
    let ports: Vec<_> = ports
        .iter()
        .map(|port| (&*port.address, port.accepts_plaintext, port.accepts_tls))
        .collect();
    assert_eq!(
        ports,
        [
            ("a:1", true, true),
            ("unix:///run/A", true, false),
            ("unix://b:1", false, true),
            ("unix://c/d", true, false)
        ]
    );
}

#[test]
fn wildcard_beside_ipv6_address_opens_no_conflicting_sockets() {
    for (urls, expected) in [
        ("http://0.0.0.0:1,http://[::]:1", &["[::]:1"][..]),
        ("http://0.0.0.0:1,http://[::1]:1", &["0.0.0.0:1", "[::1]:1"]),
    ] {
        let flag = format!("--listen-client-urls={urls}");
        let ports = settings(&[&flag]).unwrap().ports;
        let addresses: Vec<_> = ports.iter().map(|port| port.address.as_str()).collect();
        assert_eq!(addresses, expected);
    }
}

#[test]
fn wildcard_beside_ipv6_address_of_other_flag_serves_only_ipv4() {
    for other in [
        "--listen-client-http-urls=http://[::1]:1",
        "--listen-metrics-urls=http://[::1]:1",
        "--listen-peer-urls=http://[::1]:1",
        "--listen-operator-address=[::1]:1",
    ] {
        let wildcard = "--listen-client-urls=http://0.0.0.0:1";
        let settings = settings(&[wildcard, other, "--operator-secret-file=s"]).unwrap();
        assert_eq!(settings.ports[0].address, "0.0.0.0:1", "{other}");
    }
}

#[test]
fn generated_certificate_names_ipv4_wildcard_of_listen_url() {
    let arguments = [
        "--listen-client-urls=https://0.0.0.0:1",
        "--advertise-client-urls=https://a:1",
        "--auto-tls",
    ];
    let tls = settings(&arguments).unwrap().tls.unwrap();
    let hosts = tls.self_signed.unwrap().hosts;
    assert!(hosts.iter().any(|host| host == "0.0.0.0"), "{hosts:?}");
}

fn from_yaml(text: &str) -> Result<Flags, String> {
    let mut flags = Flags::default();
    flags.read_yaml(text, "f")?;
    Ok(flags)
}

#[test]
fn config_file_merge_key_adds_keys_that_mapping_lacks() {
    let flags = from_yaml(
        "<<: [{name: first}, {name: second, data-dir: merged}]
peer-transport-security: &trust
  client-cert-auth: true
  cert-file: peer.crt
client-transport-security:
  <<: *trust
  cert-file: server.crt",
    )
    .unwrap();
    let values =
        ["name", "data-dir", "client-cert-auth", "cert-file"].map(|flag| flags.value(flag));
    assert_eq!(
        (values, &flags.warnings[..]),
        (["first", "merged", "true", "server.crt"], &[][..])
    );
    assert!(from_yaml("<<: text").is_err_and(|error| error.contains("<< of f is not a mapping")));
}

#[test]
fn config_file_replaces_flags_and_variables() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}name: filed\r\n").unwrap();
    let path = file.path().to_str().unwrap();
    let flags = read(
        &["--name=a", "--discovery=b"],
        &[("ETCD_CONFIG_FILE", path), ("ETCD_ZONE", "c")],
    )
    .unwrap();
    assert_eq!(
        (
            flags.value("name"),
            flags.value("zone"),
            flags.warnings.len()
        ),
        ("filed", "", 3)
    );
    let flags = read(
        &["restore", "snapshot", "--config-file", path, "--zone=c"],
        &[],
    )
    .unwrap();
    assert_eq!((flags.value("name"), flags.value("zone")), ("filed", "c"));
}

#[test]
fn config_file_has_key_for_every_supported_flag() {
    for entry in TABLE
        .iter()
        .filter(|entry| matches!(entry.effect, Effect::Supported { .. }))
    {
        let mut flags = from_yaml(&format!("{}: true", entry.name));
        let message = match &flags {
            Ok(flags) => flags.warnings.concat(),
            Err(error) => error.clone(),
        };
        if let Some((_, place)) = message.split_once("write it as ") {
            let (key, section) = place.split_once(" in the section ").unwrap();
            flags = from_yaml(&format!("{section}:\n  {key}: true"));
        }
        let flags = flags.unwrap();
        assert_eq!(flags.given(entry.name), Some("true"), "{}", entry.name);
    }
}

#[test]
fn config_file_key_near_known_key_is_refused() {
    for (text, remedy) in [
        (
            "client-transport-securty: {auto-tls: true}",
            "client-transport-security,",
        ),
        ("listen_client_urls: a", "listen-client-urls,"),
        (
            "client-transport-security: {client-cert-aut: true}",
            "client-cert-auth,",
        ),
        (
            "client-transport-security: {ca-file: a}",
            "trusted-ca-file,",
        ),
        (
            "peer-transport-security: {peer-auto-tls: true}",
            "auto-tls,",
        ),
        ("client-cert-auth: true", "it as client-cert-auth in the"),
    ] {
        let error = from_yaml(text).map(drop).unwrap_err();
        assert!(error.contains(&format!("write {remedy}")), "{error}");
    }
    // Keys of etcd's sample files, and keys without a value.
    let others = "discovery-fallback discovery-proxy proxy-failure-wait proxy-dial-timeout \
        max-wals max-snapshots enable-pprof logger log-outputs self-signed-cert-validity colour";
    for key in others.split(' ') {
        assert!(from_yaml(&format!("{key}: 1")).is_ok(), "{key}");
    }
    assert!(from_yaml("data_dir:\nclient-cert-auth: false").is_ok());
}

#[test]
fn config_file_values_of_any_type_are_read() {
    let text = "Name: 7\ndata-dir:\ncert-file: ''\nunknown: {a: b}\nclient-transport-security:\npeer-transport-security: {auto-tls: Yes, allowed-cn: [a b, c]}";
    let flags = from_yaml(text).unwrap();
    let values = [
        "name",
        "data-dir",
        "cert-file",
        "peer-auto-tls",
        "peer-cert-allowed-cn",
    ]
    .map(|flag| flags.value(flag));
    assert_eq!(
        (values, flags.warnings.len()),
        (["7", "", "", "true", "a b,c"], 2)
    );
    assert_eq!(
        from_yaml(r#"{"name": "json"}"#).unwrap().value("name"),
        "json"
    );
    for (text, expected) in [
        ("name: [", "f is not valid YAML"),
        ("ETCD_NAME=a", "f is not a mapping"),
        ("name: {a: b}", "name in f has nested values"),
        ("enable-v2v3: a", "enable-v2v3 in f is not supported"),
        (
            "socket-options: {reuse-port: 2}",
            "socket-options.reuse-port in f is \"2\"",
        ),
    ] {
        assert!(from_yaml(text).unwrap_err().contains(expected), "{text}");
    }
}

proptest! {
    #[test]
    fn config_file_arbitrary_text_never_panics(text in r#"(name|socket-options|reuse-port|[:,&*!|>'"\[\]{}\n a1-]|: ){0,30}"#) {
        let _ = from_yaml(&text);
    }

    #[test]
    fn parser_arbitrary_arguments_never_panics(words in prop::collection::vec("(--?)?[a-z-]{0,12}=?[ -~]{0,20}", 0..5)) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let _ = settings(&words);
    }

    #[test]
    fn parser_arbitrary_value_never_panics(flag in 0..TABLE.len(), value in "\\PC{0,30}") {
        let _ = settings(&[&format!("--{}={value}", TABLE[flag].name)]);
    }

    #[test]
    fn url_in_any_spelling_is_normalized(
        host in "[a-z][a-z0-9-]{0,8}", port in 1..u16::MAX, is_uppercase: bool, slash in "/?", spaces in " {0,2}"
    ) {
        let scheme = if is_uppercase { "HTTP" } else { "http" };
        let parsed = url::list("name", &format!("{spaces}{scheme}://{host}:{port}{slash}{spaces},"));
        prop_assert_eq!(parsed, Ok(vec![format!("http://{host}:{port}")]));
    }
}
