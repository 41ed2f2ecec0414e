//! Renewal of certificates in running members, their expiry as a health problem, and the log of
//! refused TLS handshakes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use quorate_tests::authority::Authority;
use quorate_tests::ports::free_ports;
use quorate_tests::process::RERUN;
use rcgen::{CertificateParams, date_time_ymd};

use super::*;

const MEMBER_TLS: [&str; 7] = [
    "--tls-cert",
    "{dir}/member.pem",
    "--tls-key",
    "{dir}/member-key.pem",
    "--tls-ca",
    "{dir}/ca.pem",
    "--tls-verify-hosts",
];
const CLIENT_TLS: [&str; 6] = [
    "--client-tls-cert",
    "{dir}/host.pem",
    "--client-tls-key",
    "{dir}/host-key.pem",
    "--client-tls-issuer",
    "{dir}/ca.pem",
];

type Adjust = fn(&mut CertificateParams);

fn expires_tomorrow(params: &mut CertificateParams) {
    let now = date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap();
    params.not_after = now + Duration::from_hours(24);
}

fn has_expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2020, 1, 1);
}

/// Writes a certificate for 127.0.0.1 and its key, as `name.pem` and `name-key.pem`.
fn issue(files: &Files, name: &str, authority: &Authority, adjust: Adjust) {
    let [certificate, key] = authority.issue_with(&["127.0.0.1"], adjust);
    files.write(&format!("{name}.pem"), certificate);
    files.write(&format!("{name}-key.pem"), key);
}

/// Starts `count` machines with TLS on all ports, and waits until they accept writes. Machine 0
/// also gets `options`.
fn start_encrypted(count: u64, authority: &Authority, options: &[&str]) -> Machines {
    let mut machines = Machines::new(count);
    for at in 0..count {
        machines.files(at).write("ca.pem", authority.pem());
        for name in ["member", "host"] {
            issue(machines.files(at), name, authority, |_| ());
        }
        machines.start(
            at,
            &[
                &MEMBER_TLS[..],
                &CLIENT_TLS,
                if at == 0 { options } else { &[] },
            ]
            .concat(),
        );
    }
    (0..count).for_each(|at| machines.write(at, "old"));
    machines
}

/// Waits until the page, the metrics and `quorate status` of machine 0 all show the problem
/// `words`, or all show no expiry.
fn wait_for_expiry_problem(machines: &Machines, words: &str, expected: bool) {
    let password = secret("page", "old");
    let authority = machines.files(0).path("ca.pem");
    RERUN.until_blocking(words, || {
        let status = machines.quorate(
            0,
            "client",
            &secret("read", "old"),
            &["--tls-ca", &authority, "status"],
        );
        let metrics = machines.page(0, "/metrics", &password);
        let shown = [
            machines.page(0, "/status.json", &password).contains(words),
            metrics
                .lines()
                .any(|line| line.contains("kind=\"certificate_expiry\"") && !line.ends_with(" 0")),
            status.ok()?.contains(words),
        ];
        (shown == [expected; 3]).then_some(())
    });
}

#[test]
fn expiring_certificate_is_problem_until_renewed() {
    let authority = Authority::default();
    let machines = start_encrypted(3, &authority, &[]);
    let files = machines.files(1);
    for name in ["member", "host"] {
        for (adjust, is_problem) in [(expires_tomorrow as Adjust, true), (|_| (), false)] {
            issue(files, name, &authority, adjust);
            machines.reload(1);
            wait_for_expiry_problem(&machines, &format!("{name}.pem expires in"), is_problem);
        }
    }
    for (further, is_problem) in [
        (Authority::with("old", expires_tomorrow).pem(), true),
        (Vec::new(), false),
    ] {
        files.write("ca.pem", [authority.pem(), further].concat());
        machines.reload(1);
        wait_for_expiry_problem(&machines, "ca.pem expires in", is_problem);
    }
}

/// Follows the three steps of docs/security.md. In each step, a machine restarts while its peers
/// are a step behind.
#[test]
fn rotation_of_authority_with_seeds_refuses_no_member() {
    let old = Authority::named("old");
    let new = Authority::named("new");
    let mut machines = start_encrypted(3, &old, &[]);
    let both = [old.pem(), new.pem()].concat();
    for (trusted, issuer) in [(&both, &old), (&both, &new), (&new.pem(), &new)] {
        for at in 0..3 {
            machines.files(at).write("ca.pem", trusted);
            for name in ["member", "host"] {
                issue(machines.files(at), name, issuer, |_| ());
            }
            match at {
                0 => machines.start(at, &[&MEMBER_TLS[..], &CLIENT_TLS].concat()),
                _ => machines.reload(at),
            }
            machines.write(at, "old");
        }
    }
    machines
        .cluster
        .process(1)
        .wait_for_log("certificate for clients was read again");
    for log in (0..3).map(|at| machines.cluster.log(at)) {
        assert!(
            !log.contains("accept the certificate") && !log.contains("keeps the previous"),
            "{log}"
        );
    }
}

#[test]
fn unusable_certificate_fails_reload_and_warns_at_start() {
    let authority = Authority::default();
    let foreign = Authority::named("foreign");
    let mut machines = start_encrypted(3, &authority, &[]);
    let cases: [(_, Adjust, _); 3] = [
        (&foreign, |_| (), "ca.pem has signed the certificate"),
        (
            &authority,
            |it| it.not_before = date_time_ymd(3000, 1, 1),
            "is not valid before 3000-01-01",
        ),
        (&authority, has_expired, "expired at 2020-01-01"),
    ];
    for (issuer, adjust, cause) in cases {
        for name in ["member", "host"] {
            issue(machines.files(1), name, issuer, adjust);
        }
        machines.reload(1);
        assert_eq!(
            machines.cluster.log(1).matches(cause).count(),
            2,
            "{cause}: for members and for clients"
        );
    }
    // The new connections of a restarted peer still get the previous certificate.
    machines.start(2, &[&MEMBER_TLS[..], &CLIENT_TLS].concat());
    machines.write(2, "old");
    assert!(!machines.cluster.log(2).contains("not accepted"));
    machines.start(1, &[&MEMBER_TLS[..], &CLIENT_TLS].concat());
    machines.wait_for_log(1, "TLS handshakes may fail: the certificate in");
    machines.wait_for_log(1, "CertificateExpired; renew that certificate");
    issue(machines.files(1), "member", &authority, |_| ());
    eventually_blocking("the member to serve", || {
        machines.log_in(1, "", &secret("password", "old"))
    });
    machines.reload(1);
    machines.write(1, "old");
}

#[test]
fn refused_tls_handshake_is_logged_once_for_each_port() {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let [redis, https] = free_ports();
    let machines = start_encrypted(
        1,
        &Authority::default(),
        &["--tls-listen", &address(redis), "--https", &address(https)],
    );
    let client = machines.cluster.port(0, "client");
    for (port, name) in [
        (redis, "the TLS port for Redis clients"),
        (https, "the status page"),
        (client, "the client port"),
    ] {
        drop(TcpStream::connect(address(port)).unwrap()); // a TCP probe, which is not logged
        for _ in 0..3 {
            let mut plaintext = TcpStream::connect(address(port)).unwrap();
            plaintext.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
            let _end_or_reset = plaintext.read_to_end(&mut Vec::new());
        }
        machines.wait_for_log(0, &format!("{name} refused a connection from 127.0.0.1:"));
    }
    let foreign = machines
        .files(0)
        .write("foreign.pem", Authority::named("foreign").pem());
    // The member misses the client's alert if the connection is reset first.
    RERUN.until_blocking("the client's alert is logged", || {
        let arguments = ["--tls-ca", &foreign, "status"];
        machines
            .quorate(0, "client", &secret("read", "old"), &arguments)
            .unwrap_err();
        let log = machines.cluster.log(0);
        log.contains("it does not accept this member's certificate (UnknownCA)")
    });
    let log = machines.cluster.log(0);
    assert_eq!(
        (
            log.matches("it does not use TLS").count(),
            log.matches("refused a connection").count()
        ),
        (3, 4),
        "{log}"
    );
}

/// Follows the move to TLS of docs/security.md. After each restart, every machine must write, which
/// needs its connections to the leader.
#[test]
fn running_cluster_moves_to_tls_one_machine_at_a_time() {
    let authority = Authority::default();
    let mut machines = Machines::new(3);
    for at in 0..3 {
        machines.files(at).write("ca.pem", authority.pem());
        issue(machines.files(at), "member", &authority, |_| ());
        machines.start(at, &[]);
    }
    (0..3).for_each(|at| machines.write(at, "old"));
    let optional = [&MEMBER_TLS[..], &["--tls-optional"]].concat();
    for (options, is_mixed) in [(&optional[..], true), (&MEMBER_TLS[..], false)] {
        for restarted in 0..3 {
            machines.start(restarted, options);
            (0..3).for_each(|at| machines.write(at, "old"));
        }
        RERUN.until_blocking("the next step", || {
            let status = machines.quorate(0, "client", &secret("read", "old"), &["status"]);
            let page = machines.page(0, "/status.json", &secret("page", "old"));
            let shown =
                [status.ok()?, page].map(|text| text.contains("all other members have TLS"));
            (shown == [is_mixed; 2]).then_some(())
        });
    }
}
