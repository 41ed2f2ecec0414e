//! A request that runs in a route while a reload removes its secret.

use std::io::{self, Write};
use std::net::TcpStream;

use quorate_tests::files::write_private;
use quorate_tests::http::status_and_body;
use quorate_tests::wait::Wait;
use serde_json::Value;

use crate::service::{Members, SECRET};

#[test]
fn running_request_ends_with_its_connection_once_its_secret_is_removed() {
    let member = Members::<1>::start("postcard");
    let [process] = &member.processes;
    let running = [("GET", false), ("POST", true)].map(|(method, may_have_happened)| {
        let mut stream = TcpStream::connect(&member.gateways[0]).unwrap();
        stream
            .set_read_timeout(Some(Wait::DEFAULT.timeout))
            .unwrap();
        let headers = format!("Host: localhost\r\nAuthorization: Bearer {SECRET}\r\n");
        write!(stream, "{method} /endless HTTP/1.1\r\n{headers}\r\n").unwrap();
        process.wait_for_output(&format!("the route runs for {method}"));
        (stream, may_have_happened)
    });
    write_private(member.secret_file(), "the-second-secret-of-the-clients");
    process.signal("-HUP");
    for (stream, may_have_happened) in running {
        let response = io::read_to_string(stream).unwrap();
        let (status, body) = status_and_body(&response);
        assert_eq!(status, 401, "{response}");
        assert!(response.contains("connection: close"), "{response}");
        let body: Value = serde_json::from_str(body).unwrap();
        assert_eq!(body["error"]["code"], "wrong_secret");
        assert_eq!(body["error"]["may_have_happened"], may_have_happened);
    }
}
