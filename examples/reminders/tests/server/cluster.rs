//! [`RemindersCluster`]: members with TLS, whose common settings are in a file.

use std::fs;
use std::process::Command;

use quorate_tests::authority::Authority;
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use serde_json::{Value, json};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_reminders");
const SERVICE_SECRET: &str = "the secret of the service's clients";

pub(crate) struct RemindersCluster {
    pub(crate) members: ProcessCluster,
    pub(crate) name: &'static str,
}

impl RemindersCluster {
    /// Writes the files of a cluster of members 1 to 3, and starts no member.
    pub(crate) fn new(engine: &str) -> Self {
        let members = ProcessCluster::default();
        let authority = Authority::named("reminders");
        let [certificate, key] = authority.issue(&["127.0.0.1"]);
        members.write_file("ca.pem", authority.pem());
        members.write_file("node.pem", certificate);
        members.write_file("key.pem", key);
        members.write_file("service.secret", SERVICE_SECRET);
        members.write_file("operator.secret", "the secret of the operators");
        let settings = format!(
            "engine = '{engine}'
            peer = '{}'
            tls-cert = 'node.pem'
            tls-key = 'key.pem'
            tls-ca = 'ca.pem'
            tls-verify-hosts = true
            client-tls-cert = 'node.pem'
            client-tls-key = 'key.pem'
            client-secret-file = 'service.secret'
            client-admin-secret-file = 'operator.secret'
            mailbox = 'delivered'",
            members.address_list(1..=3, "peer")
        );
        members.write_file("reminders.toml", settings);
        Self {
            members,
            name: "first",
        }
    }

    /// Returns the command line of member `id`, with further `flags`.
    pub(crate) fn serve(&self, id: u64, flags: &str) -> Command {
        let name = self.name;
        let words = format!(
            "serve --id {id} --data {name}/{id} --archive {name}/archive-{id} --peer-listen {{host}}:{{peer}} \
             --client-listen {{host}}:{{client}} --gateway-listen {{host}}:{{gateway}} {flags}"
        );
        let mut command = self.members.command_for(id, PROGRAM, &words);
        command.env("REMINDERS_CONFIG", "reminders.toml");
        command.env("REMINDERS_CLUSTER", name);
        command
    }

    pub(crate) fn start(&mut self, id: u64, flags: &str) {
        let mut command = self.serve(id, flags);
        let process = self.members.launch(id, &mut command);
        process.wait_for_log(" serves members on ");
    }

    /// Runs an operator's command, with the address of member `id` alone.
    pub(crate) fn operate(&self, id: u64, words: &str) -> Result<String, String> {
        let mut command = self.members.command_for(id, PROGRAM, words);
        command.env("QUORATE_ENDPOINTS", self.members.address(id, "client"));
        command.env("QUORATE_SECRET_FILE", "operator.secret");
        output_of(command.env("QUORATE_TLS_CA", "ca.pem"))
    }

    /// Posts `body` to the gateway of member `id` with `curl`, and returns the response.
    pub(crate) fn post(&self, id: u64, route: &str, key: Option<&str>, body: &Value) -> Value {
        let url = format!("-sS --cacert ca.pem https://{{host}}:{{gateway}}/v1/{route}");
        let mut curl = self.members.command_for(id, "curl", &url);
        curl.args(["--noproxy", "*", "-d", &body.to_string()]);
        curl.args(["-H", &format!("Authorization: Bearer {SERVICE_SECRET}")]);
        curl.args(key.map(|key| format!("-HIdempotency-Key: {key}")));
        serde_json::from_str(&output_of(&mut curl).unwrap()).unwrap()
    }

    /// Adds a reminder, with its text as the key, and returns its ID.
    pub(crate) fn add(&self, id: u64, after_ms: u64, text: &str) -> Value {
        let command = json!({ "Add": { "after_ms": after_ms, "text": text } });
        eventually_blocking("a response", || {
            let response = self.post(id, "commands", Some(text), &command);
            response.get("response").cloned().ok_or(response)
        })
    }

    /// Returns the texts of the waiting reminders.
    pub(crate) fn waiting(&self, id: u64) -> Vec<String> {
        let reminders = eventually_blocking("an answer", || {
            let response = self.post(id, "queries", None, &Value::Null);
            response["answer"]["Ok"].as_array().cloned().ok_or(response)
        });
        let text = |reminder: Value| reminder["text"].as_str().unwrap().to_owned();
        reminders.into_iter().map(text).collect()
    }

    pub(crate) fn wait_for_delivery(&self, text: &str) {
        eventually_blocking("the delivery", || {
            let mailbox = fs::read_to_string(self.members.path("delivered"));
            mailbox.is_ok_and(|lines| lines.contains(text))
        });
    }
}
