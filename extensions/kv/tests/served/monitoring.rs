//! The documented metrics, the alert rules and the dashboard, against real members and a real
//! Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use quorate_tests::generated::assert_part_current;
use quorate_tests::http;
use quorate_tests::ports::free_ports;
use quorate_tests::process::{Process, is_installed, output_of};
use quorate_tests::wait::eventually_blocking;
use serde_json::{Value, json};

use crate::files::Files;
use crate::processes::{KvCluster, MEMBERS, TIMEOUT};
use crate::selected;

const PASSWORD: &str = "sesame";

/// Returns the path of a file that the status page ships for monitoring.
fn shipped(name: &str) -> PathBuf {
    quorate_tests::root()
        .join("extensions/status-page/monitoring")
        .join(name)
}

/// Starts members with a status page, a password and, if the build has TLS, certificates. Writes
/// and reads through member 1.
fn start_cluster() -> (KvCluster, Files) {
    let files = Files::new();
    let mut cluster = KvCluster::unstarted(&["--http", "{host}:{page}"]).with_password("clients");
    cluster.add_options(&["--http-password-file", &files.write("page", PASSWORD)]);
    #[cfg(feature = "tls")]
    let files = files.with_new_certificates();
    #[cfg(feature = "tls")]
    for (option, file) in [
        ("--tls-cert", "node-{id}.pem"),
        ("--tls-key", "node-{id}-key.pem"),
        ("--tls-ca", "ca.pem"),
    ] {
        cluster.add_options(&[option, &files.path(file)]);
    }
    cluster.add_options(&["--secret-file", &files.write("secret", "0123456789abcdef")]);
    let cluster = cluster.started();
    cluster.set(1, "k", "v");
    (cluster, files)
}

/// Returns whether `text` names a metric that this build or engine lacks.
fn is_unavailable(text: &str) -> bool {
    !cfg!(feature = "tls") && text.contains("quorate_certificate_expiry")
        || !selected::capabilities().leader && text.contains("quorate_peer_matched_index")
}

fn scrape(cluster: &KvCluster, id: u64) -> String {
    let response =
        http::get_with_token(&cluster.address(id, "page"), "/metrics", PASSWORD).unwrap();
    http::status_and_body(&response).1.to_owned()
}

/// Returns the cells of each table row under the heading `section` of `docs/metrics.md` that
/// starts with code.
fn documented(section: &str) -> Vec<Vec<String>> {
    let page = fs::read_to_string(quorate_tests::root().join("docs/metrics.md")).unwrap();
    let section = page
        .split("\n## ")
        .find(|text| text.lines().next() == Some(section))
        .unwrap();
    let cells = |row: &str| {
        row.split('|')
            .skip(1)
            .map(|cell| cell.trim().replace('`', ""))
            .collect()
    };
    section
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(cells)
        .collect()
}

/// Returns the table of `docs/metrics.md` for the text of a scrape.
fn metric_table(text: &str) -> String {
    let comments = |kind: &'static str| {
        text.lines()
            .filter_map(move |line| line.strip_prefix(kind)?.split_once(' '))
    };
    let kinds: BTreeMap<&str, &str> = comments("# TYPE ").collect();
    let helps: BTreeMap<&str, &str> = comments("# HELP ").collect();
    let mut table = "| name | kind | further labels | meaning |\n|---|---|---|---|\n".to_owned();
    for (name, kind) in kinds {
        let labels = further_labels(text, name);
        table.extend([
            "| `",
            name,
            "` | ",
            kind,
            " | ",
            &labels,
            " | ",
            helps[name],
            " |\n",
        ]);
    }
    table
}

/// Describes the labels of the metric `name` that not every metric has.
fn further_labels(text: &str, name: &str) -> String {
    let samples = text
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once('}'));
    let pairs = samples.flat_map(|(labels, _)| labels.split(','));
    let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (label, value) in pairs.filter_map(|pair| pair.split_once('=')) {
        labels
            .entry(label)
            .or_default()
            .insert(value.trim_matches('"'));
    }
    let mut described = Vec::new();
    for (label, values) in labels {
        match label {
            "cluster" | "node" => {}
            // The kinds of problems have their own table, and the peers depend on the cluster.
            _ if label == "peer" || values.len() > 3 => described.push(format!("`{label}`")),
            _ => described.push(format!(
                "`{label}` = `{}`",
                Vec::from_iter(values).join("`, `")
            )),
        }
    }
    described.join("; ")
}

#[test]
fn reference_of_metrics_matches_scrape() {
    let (cluster, files) = start_cluster();
    let text = eventually_blocking("a scrape of the leader", || {
        Some(scrape(&cluster, cluster.leader())).filter(|text| {
            !selected::capabilities().leader || text.contains("quorate_peer_matched_index")
        })
    });
    // A build or an engine that lacks a metric can check only the names of the others.
    if cfg!(feature = "tls") && selected::capabilities().leader {
        let page = quorate_tests::root().join("docs/metrics.md");
        assert_part_current(&page, &metric_table(&text));
    }
    let rows = documented("Metrics")
        .into_iter()
        .filter(|row| !is_unavailable(&row[0]));
    let expected: BTreeSet<String> = rows.map(|row| format!("{} {}", row[0], row[1])).collect();
    let types: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .collect();
    assert_eq!(
        types
            .iter()
            .map(ToString::to_string)
            .collect::<BTreeSet<_>>(),
        expected
    );
    assert_eq!(
        types.len(),
        expected.len(),
        "each metric occurs once: {text}"
    );
    if is_installed("promtool", "reference_of_metrics_matches_scrape, the lint") {
        let file = fs::File::open(files.write("scrape", text)).unwrap();
        output_of(
            Command::new("promtool")
                .args(["check", "metrics"])
                .stdin(file),
        )
        .unwrap();
    }
}

#[test]
fn counters_without_an_exporter_count_requests() {
    let (cluster, _files) = start_cluster();
    let names = [
        "proposals_total",
        "reads_total",
        "write_seconds_count",
        "frames_received_total",
    ];
    let counts = || {
        let text = scrape(&cluster, 1);
        names.map(|name| {
            let series = format!("quorate_{name}{{cluster=\"kv\",node=\"1\"}} ");
            text.lines()
                .find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok())
                .expect(name)
        })
    };
    let before = counts();
    for _ in 0..5 {
        cluster.set(1, "k", "v");
        assert_eq!(cluster.query(1, &["GET", "k"]), Ok("v".to_owned()));
    }
    assert_eq!(counts()[0], before[0] + 5);
    eventually_blocking("each counter to rise", || {
        counts().iter().zip(before).all(|(now, then)| *now > then)
    });
}

#[test]
fn alert_rules_are_documented_and_pass_promtool() {
    let [rules, tests] =
        ["alerts.yml", "alerts.test.yml"].map(|name| fs::read_to_string(shipped(name)).unwrap());
    let alerts: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert_eq!(
        documented("Alerts")
            .iter()
            .map(|row| &row[0])
            .collect::<Vec<_>>(),
        alerts
    );
    for alert in alerts {
        assert!(
            tests.contains(&format!("alertname=\"{alert}\"")),
            "no test fires {alert}"
        );
    }
    if is_installed("promtool", "alert_rules_are_documented_and_pass_promtool") {
        output_of(
            Command::new("promtool")
                .args(["test", "rules"])
                .arg(shipped("alerts.test.yml")),
        )
        .unwrap();
    }
}

/// A Prometheus process that scrapes a cluster, and evaluates the shipped rules.
struct Prometheus {
    _process: Process,
    port: u16,
}

impl Prometheus {
    fn start(cluster: &KvCluster, files: &Files) -> Self {
        let targets = MEMBERS.map(|id| cluster.address(id, "page"));
        // A scrape cannot outlast its interval, and takes up to 2 seconds while a member does not
        // respond.
        let config = json!({
            "global": { "scrape_interval": "3s", "evaluation_interval": "1s" },
            "rule_files": [shipped("alerts.yml")],
            "scrape_configs": [{
                "job_name": "kv",
                "honor_labels": true,
                "authorization": { "credentials_file": files.write("password", format!("{PASSWORD}\n")) },
                "static_configs": [{ "targets": targets }],
            }],
        });
        let [port] = free_ports();
        let mut command = Command::new("prometheus");
        command.args([
            "--config.file",
            &files.write("prometheus.yml", config.to_string()),
        ]);
        command.args(["--storage.tsdb.path", &files.path("prometheus")]);
        command.args([
            "--web.listen-address",
            &format!("127.0.0.1:{port}"),
            "--log.level",
            "error",
        ]);
        Self {
            _process: Process::start(&mut command),
            port,
        }
    }

    /// Returns the field `data` of a response of the HTTP API, or `None` while Prometheus starts.
    /// Panics if the request is invalid.
    fn get(&self, path: &str) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        // HTTP/1.0 has no chunks.
        stream
            .write_all(format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes())
            .ok()?;
        let response = io::read_to_string(stream).ok()?;
        let mut body: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        assert_eq!(body["status"], "success", "{path}: {body}");
        Some(body["data"].take())
    }

    /// Waits until `query` returns a series.
    fn wait_for_series(&self, query: &str) {
        let encoded = query
            .bytes()
            .fold(String::new(), |all, byte| format!("{all}%{byte:02x}"));
        eventually_blocking(query, || {
            self.get(&format!("query?query={encoded}"))?["result"]
                .get(0)
                .map(drop)
        });
    }
}

/// Returns the values of all fields called `name` in `value`.
fn fields<'a>(value: &'a Value, name: &str) -> Vec<&'a str> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| fields(item, name)).collect(),
        Value::Object(map) => {
            let nested = map.values().flat_map(|item| fields(item, name));
            map.get(name)
                .and_then(Value::as_str)
                .into_iter()
                .chain(nested)
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Returns each metric of quorate in a PromQL expression, with its label matchers.
fn selectors(query: &str) -> impl Iterator<Item = &str> {
    // The name of a recorded series has a colon before the metric's name.
    let starts = query
        .match_indices("quorate_")
        .filter(|(start, _)| !query[..*start].ends_with(':'));
    starts.map(|(start, _)| {
        let rest = query[start..]
            .trim_start_matches(|sign: char| sign.is_ascii_lowercase() || sign == '_');
        let rest = rest
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .map_or(rest, |(_, rest)| rest);
        &query[start..query.len() - rest.len()]
    })
}

#[test]
fn alerts_and_dashboard_work_on_a_real_prometheus() {
    if !is_installed(
        "prometheus",
        "alerts_and_dashboard_work_on_a_real_prometheus",
    ) {
        return;
    }
    let (mut cluster, files) = start_cluster();
    let prometheus = Prometheus::start(&cluster, &files);
    // The disk of this machine may really be slow or nearly full.
    let is_quiet = "count(quorate_failures_tolerated == 1) == 3 unless on () \
                    ALERTS{alertname=~\"Quorate(No.*|Member.*|Cluster.*|Error)\"}";
    prometheus.wait_for_series(is_quiet);
    let rules = eventually_blocking("the rules", || prometheus.get("rules"));
    let queries = fields(&rules, "query");
    let types = fields(&rules, "type");
    let alerts = types.iter().filter(|kind| **kind == "alerting");
    assert_eq!(alerts.count(), documented("Alerts").len());
    let series = queries.into_iter().flat_map(selectors);
    series
        .filter(|series| !is_unavailable(series))
        .for_each(|series| prometheus.wait_for_series(series));

    cluster.kill(3);
    let mut command = cluster.command(3);
    command.args(["--secret-file", &files.write("other", "fedcba9876543210")]);
    let cut_off = Process::start(&mut command);
    prometheus.wait_for_series("ALERTS{alertname=\"QuorateMemberCutOff\",node=\"3\"}");
    prometheus.wait_for_series("ALERTS{alertname=\"QuorateNoFailureTolerated\"}");

    // The cluster has a problem now, so every panel has data.
    let dashboard: Value =
        serde_json::from_slice(&fs::read(shipped("dashboard.json")).unwrap()).unwrap();
    let queries = fields(&dashboard["panels"], "expr");
    assert!(queries.len() >= dashboard["panels"].as_array().unwrap().len());
    for query in queries.into_iter().filter(|query| !is_unavailable(query)) {
        prometheus.wait_for_series(
            &query
                .replace("$cluster", "kv")
                .replace("$__rate_interval", "1m"),
        );
    }
    let variable = fields(&dashboard["templating"], "query")
        .into_iter()
        .flat_map(selectors)
        .next()
        .unwrap();
    prometheus.wait_for_series(&format!("{variable}{{cluster=\"kv\"}}"));

    drop(cut_off);
    cluster.start_member(3);
    prometheus.wait_for_series(is_quiet);
    cluster.kill(2);
    cluster.kill(3);
    prometheus.wait_for_series("ALERTS{alertname=\"QuorateNoQuorum\"}");
    prometheus.wait_for_series("count(ALERTS{alertname=\"QuorateMemberDown\"}) == 2");
    cluster.kill(1);
    prometheus.wait_for_series("ALERTS{alertname=\"QuorateClusterDown\",cluster=\"kv\"}");
    let rules = eventually_blocking("the rules", || prometheus.get("rules"));
    assert!(
        fields(&rules, "health")
            .iter()
            .all(|health| *health == "ok"),
        "{rules}"
    );
}
