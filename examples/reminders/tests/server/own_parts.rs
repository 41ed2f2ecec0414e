//! The start and the stop of a service's own servers, routes and tasks. The services run in this
//! process, so that a test can hold them at each step.

use std::convert::Infallible;
use std::ffi::OsString;
use std::future::pending;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use quorate::client::Permission;
use quorate_service::axum::body::Body;
use quorate_service::axum::http::Request;
use quorate_service::axum::{Router, routing::get};
use quorate_service::{Context, NoFlags, OwnListener, Service, ServiceError};
use quorate_tests::http;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::sum::Sum;
use quorate_tests::wait::{Wait, eventually_blocking};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::Notify;

const SERVE: &str = "serve --id 1 --data {data} --peer 1={host}:{peer} --client-listen {host}:{client} \
                     --gateway-listen {host}:{gateway} --http {host}:{page}";

/// A program on another thread.
struct Running {
    files: ProcessCluster,
    stop: Arc<Notify>,
    thread: JoinHandle<ExitCode>,
}

impl Running {
    /// Runs `serve` with further `flags`. `service` gets the address for an own server.
    fn start(flags: &str, service: impl FnOnce(String) -> Service<Sum> + Send + 'static) -> Self {
        let files = ProcessCluster::default();
        let words = words(&files, &format!("{SERVE} {flags}"));
        let own = files.address(1, "own");
        let stop = Arc::new(Notify::new());
        let stopped = stop.clone();
        // A signal would also stop the services of other tests.
        let fail = move |_| {
            let stopped = stopped.clone();
            async move {
                stopped.notified().await;
                Err("the test has ended".into())
            }
        };
        let thread = thread::spawn(move || service(own).task("stop", fail).run_with(words));
        Self {
            files,
            stop,
            thread,
        }
    }

    fn probe(&self, path: &str) -> Option<u16> {
        let response = http::get(&self.files.address(1, "page"), path).ok()?;
        Some(http::status_and_body(&response).0)
    }

    fn wait_until_ready(&self) {
        eventually_blocking("readiness", || self.probe("/ready") == Some(200));
    }

    fn connect(&self, port: &str) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.files.address(1, port))?;
        stream.set_read_timeout(Some(Wait::DEFAULT.timeout))?;
        Ok(stream)
    }

    fn wait_for_exit(&self) {
        eventually_blocking("the exit", || self.thread.is_finished());
    }

    fn stop(&self) {
        self.stop.notify_one();
        self.wait_for_exit();
    }
}

fn words(files: &ProcessCluster, line: &str) -> Vec<OsString> {
    let command = files.command_for(1, "sums", line);
    let words = [command.get_program()].into_iter();
    words.chain(command.get_args()).map(Into::into).collect()
}

fn sums() -> Service<Sum> {
    Service::in_memory("sums", Sum::default)
}

fn with_server<T>(
    service: Service<Sum>,
    address: String,
    serve: impl Fn(Context<Sum, NoFlags>, TcpListener) -> T + 'static,
) -> Service<Sum>
where
    T: Future<Output = Result<(), ServiceError>> + Send + 'static,
{
    service.open_server(
        "--own",
        "use the gateway",
        move |_| Some(address.clone()),
        serve,
    )
}

#[test]
fn probes_respond_throughout_start_and_readiness_waits_for_all_ports() {
    let (resume, resumed) = mpsc::channel();
    let (started, node) = mpsc::channel();
    let running = Running::start("--status-page.connection-max 10m", move |own| {
        let resumed = Arc::new(Mutex::new(resumed));
        let pause = move || resumed.lock().unwrap().recv().unwrap();
        let pause_again = pause.clone();
        let service = Service::in_memory("sums", move || {
            pause();
            Sum::default()
        });
        let service = service.routes(move |Context { node, .. }| {
            started.send(node).unwrap();
            pause_again();
            Router::new()
        });
        with_server(service, own, async |_, _listener| pending().await)
    });
    eventually_blocking("liveness", || running.probe("/health") == Some(200));
    let mut early = running.connect("page").unwrap();
    assert_eq!(running.probe("/ready"), Some(503));

    resume.send(()).unwrap();
    let node = node.recv().unwrap();
    eventually_blocking("a leader", || node.status().leader.is_some());
    running.connect("own").unwrap_err();
    assert_eq!(running.probe("/health"), Some(200));
    assert_eq!(running.probe("/ready"), Some(503));

    resume.send(()).unwrap();
    running.wait_until_ready();
    for port in ["client", "gateway", "own"] {
        running.connect(port).expect(port);
    }
    early.write_all(b"GET /ready HTTP/1.0\r\n\r\n").unwrap();
    let response = io::read_to_string(early).unwrap();
    assert!(response.contains(" 200 "), "{response}");
    running.stop();
}

#[test]
fn stop_waits_for_server_and_task_that_await_it_while_node_serves() {
    let (flushed, flush) = mpsc::channel();
    // The stop would exceed the timeout of the test if it waited for the task `unaware`.
    let running = Running::start("--node.request-timeout 10m", move |own| {
        let service = sums().task("unaware", async |_| pending().await);
        let service = service.task("flush", move |Context { node, stopping, .. }| {
            let stop = stopping.wait();
            let flushed = flushed.clone();
            async move {
                stop.await;
                tokio::time::sleep(Duration::from_millis(500)).await;
                Ok(flushed.send(node.propose(0).await?)?)
            }
        });
        with_server(service, own, async |context, listener| {
            let stop = context.stopping.wait();
            let (mut client, _) = listener.accept().await?;
            client.write_u8(0).await?;
            stop.await;
            let sum = context.node.propose(7).await?;
            Ok(client.write_all(sum.to_string().as_bytes()).await?)
        })
    });
    running.wait_until_ready();
    let mut client = running.connect("own").unwrap();
    client.read_exact(&mut [0]).unwrap();
    running.stop();
    assert_eq!(io::read_to_string(client).unwrap(), "7");
    flush.try_recv().expect("the task has ended by itself");
}

#[test]
fn stop_waits_for_connection_on_other_task_and_web_pages_are_refused() {
    async fn serve(context: Context<Sum, NoFlags>, port: OwnListener) -> Result<(), ServiceError> {
        let mut connections = Box::pin(port.unchecked_connections(&[]));
        while let Some(client) = connections.next().await {
            let (mut client, node, stop) = (client?, context.node.clone(), context.stopping.wait());
            tokio::spawn(async move {
                let verdicts = ["http://localhost", "http://other.test"].map(|origin| {
                    let request = Request::post("/").header("host", "localhost");
                    let request = request.header("origin", origin).body(()).unwrap();
                    let verdict = client
                        .authorizer()
                        .authorize_http(&request, Permission::Write);
                    u8::from(verdict.is_ok())
                });
                client.write_all(&verdicts).await.unwrap();
                stop.await;
                tokio::time::sleep(Duration::from_millis(500)).await;
                let sum = node.propose(7).await.unwrap();
                client.write_all(sum.to_string().as_bytes()).await.unwrap();
            });
        }
        Ok(())
    }
    let running = Running::start("--node.request-timeout 10m", |own| {
        sums().server("--own", move |_| Some(own.clone()), serve)
    });
    running.wait_until_ready();
    let mut client = running.connect("own").unwrap();
    let mut verdicts = [0; 2];
    client.read_exact(&mut verdicts).unwrap();
    assert_eq!(verdicts, [1, 0]);
    running.stop();
    assert_eq!(io::read_to_string(client).unwrap(), "7");
}

#[test]
fn stop_drops_server_that_never_ends() {
    let running = Running::start("--node.request-timeout 2s", |own| {
        with_server(sums(), own, |context, _| {
            let stop = context.stopping.wait();
            async {
                stop.await;
                pending().await
            }
        })
    });
    running.wait_until_ready();
    running.stop();
}

#[test]
fn server_that_ends_early_or_panics_stops_program() {
    for panics in [false, true] {
        let running = Running::start("", move |own| {
            with_server(sums(), own, move |_, _| async move {
                assert!(!panics, "on purpose");
                Ok(())
            })
        });
        running.wait_for_exit();
        assert_eq!(running.thread.join().unwrap(), ExitCode::FAILURE);
    }
}

#[test]
fn stream_of_own_route_ends_at_stop() {
    let running = Running::start("--node.request-timeout 10m", |_| {
        sums().routes(|Context { stopping, .. }| {
            let lines = move || async move {
                let lines = stream::iter([Ok::<_, Infallible>("first")]).chain(stream::pending());
                Body::from_stream(lines.take_until(stopping.wait()))
            };
            Router::new().route("/lines", get(lines))
        })
    });
    running.wait_until_ready();
    let mut client = running.connect("gateway").unwrap();
    let request = b"GET /lines HTTP/1.1\r\nHost: localhost\r\n\r\n";
    client.write_all(request).unwrap();
    client.read_exact(&mut [0]).unwrap();
    running.stop();
    let response = io::read_to_string(client).unwrap();
    assert!(response.ends_with("first\r\n0\r\n\r\n"), "{response}");
}

#[derive(clap::Args)]
struct Cache {
    #[arg(long, default_value_t = 1)]
    cache: u64,
}

#[test]
fn flags_reach_create_in_serve_and_offline_commands() {
    let files = ProcessCluster::default();
    for (line, expected) in [
        (&*format!("{SERVE} --cache 2"), 2),
        ("replay {data} --cache 3", 3),
        ("rehearse {data}", 1),
    ] {
        let (created, cache) = mpsc::channel();
        let service = Service::in_memory_with("sums", move |flags: &Cache| {
            created.send(flags.cache).unwrap();
            Sum::default()
        });
        // The tasks may have the same flags.
        let service = service.flags::<Cache>().task("stop", async |context| {
            context.node.wait_for_leader().await?;
            Err("the test has ended".into())
        });
        let code = service.run_with(words(&files, line));
        assert_eq!(
            code == ExitCode::SUCCESS,
            !line.starts_with("serve"),
            "{line}"
        );
        assert_eq!(cache.try_recv(), Ok(expected), "{line}");
    }
}
