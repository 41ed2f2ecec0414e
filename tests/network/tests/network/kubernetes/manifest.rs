//! [`Manifest`]: the settings of the shipped manifest and Dockerfile, with the name of the service
//! replaced as the manual says.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use yaml_rust2::{Yaml, YamlLoader};

/// The name of the tutorial's service.
pub(super) const NAME: &str = "counter";

/// The fields of a container that the test emulates, or that do not affect the process.
const CONTAINER_FIELDS: &str =
    "name image args env ports livenessProbe readinessProbe resources securityContext volumeMounts";

/// An HTTP probe.
pub(super) struct Probe {
    pub(super) path: String,
    pub(super) port: u16,
    pub(super) period: Duration,
    pub(super) timeout: Duration,
    pub(super) failure_threshold: u32,
}

pub(super) struct Manifest {
    documents: Vec<Yaml>,
    /// The path of the program in the image.
    pub(super) entrypoint: String,
}

fn read(file: &str) -> String {
    let directory = quorate_tests::root().join("extensions/service/deploy");
    let text = fs::read_to_string(directory.join(file)).unwrap();
    text.replace("orders", NAME)
}

fn text(value: &Yaml) -> String {
    value.as_str().unwrap().to_owned()
}

fn number<T: TryFrom<i64>>(value: &Yaml) -> T {
    value.as_i64().unwrap().try_into().ok().unwrap()
}

fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().unwrap().iter()
}

fn named<'a>(list: &'a Yaml, name: &Yaml) -> &'a Yaml {
    items(list).find(|item| item["name"] == *name).unwrap()
}

impl Manifest {
    pub(super) fn read() -> Self {
        let dockerfile = read("Dockerfile");
        let entrypoint = dockerfile.split_once("\nENTRYPOINT ").unwrap().1;
        let [entrypoint]: [String; 1] = serde_json::from_str(entrypoint).unwrap();
        assert!(dockerfile.contains(&format!("\nCOPY --from=build /{NAME} {entrypoint}\n")));
        let manifest = Self {
            documents: YamlLoader::load_from_str(&read("kubernetes.yaml")).unwrap(),
            entrypoint,
        };
        assert_eq!(text(&manifest.set()["podManagementPolicy"]), "Parallel");
        for field in manifest.container().as_hash().unwrap().keys().map(text) {
            let is_emulated = CONTAINER_FIELDS.split(' ').any(|it| it == field);
            assert!(is_emulated, "the test does not emulate {field}");
        }
        manifest
    }

    fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Yaml> {
        let documents = self.documents.iter();
        documents.filter(move |it| it["kind"].as_str() == Some(kind))
    }

    fn set(&self) -> &Yaml {
        &self.of_kind("StatefulSet").next().unwrap()["spec"]
    }

    fn pod(&self) -> &Yaml {
        &self.set()["template"]["spec"]
    }

    fn container(&self) -> &Yaml {
        &self.pod()["containers"][0]
    }

    /// Returns the DNS names that resolve to the pod `name`.
    pub(super) fn dns_names(&self, name: &str, is_ready: bool) -> Vec<String> {
        let mut names = Vec::new();
        for service in self.of_kind("Service") {
            let spec = &service["spec"];
            let is_selected = spec["selector"] == self.set()["template"]["metadata"]["labels"];
            if is_selected && (is_ready || spec["publishNotReadyAddresses"] == Yaml::Boolean(true))
            {
                let service = &service["metadata"]["name"];
                names.push(text(service));
                if *service == self.set()["serviceName"] && text(&spec["clusterIP"]) == "None" {
                    names.push(format!("{name}.{}", text(service)));
                }
            }
        }
        names
    }

    /// Returns the address of the Service for clients.
    pub(super) fn client_endpoint(&self) -> String {
        let mut services = self.of_kind("Service");
        let service = services.find(|it| it["spec"]["clusterIP"].is_badvalue());
        let service = service.unwrap();
        let port: u16 = number(&service["spec"]["ports"][0]["port"]);
        format!("{}:{port}", text(&service["metadata"]["name"]))
    }

    /// Returns the environment variables of the pod `name`.
    pub(super) fn variables(&self, name: &str) -> BTreeMap<String, String> {
        let value = |variable: &Yaml| match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str()
        {
            Some("metadata.name") => name.to_owned(),
            _ => text(&variable["value"]),
        };
        let variables = items(&self.container()["env"]);
        variables.map(|it| (text(&it["name"]), value(it))).collect()
    }

    /// Returns the arguments of the pod `name`, with its variables expanded.
    pub(super) fn arguments(&self, name: &str) -> Vec<String> {
        let mut arguments: Vec<_> = items(&self.container()["args"]).map(text).collect();
        for (variable, value) in self.variables(name) {
            for argument in &mut arguments {
                *argument = argument.replace(&format!("$({variable})"), &value);
            }
        }
        arguments
    }

    pub(super) fn voters(&self) -> usize {
        self.variables("")["VOTERS"].parse().unwrap()
    }

    /// Returns the container's probe in `field`.
    pub(super) fn probe(&self, field: &str) -> Probe {
        let probe = &self.container()[field];
        let port = named(&self.container()["ports"], &probe["httpGet"]["port"]);
        Probe {
            path: text(&probe["httpGet"]["path"]),
            port: number(&port["containerPort"]),
            period: Duration::from_secs(number(&probe["periodSeconds"])),
            timeout: Duration::from_secs(number(&probe["timeoutSeconds"])),
            failure_threshold: number(&probe["failureThreshold"]),
        }
    }

    pub(super) fn grace_period(&self) -> Duration {
        Duration::from_secs(number(&self.pod()["terminationGracePeriodSeconds"]))
    }

    /// Returns a user or a group of the pod's security context, such as `runAsUser`.
    pub(super) fn identity(&self, field: &str) -> u32 {
        number(&self.pod()["securityContext"][field])
    }

    fn mount_path(&self, volume: &Yaml) -> String {
        text(&named(&self.container()["volumeMounts"], volume)["mountPath"])
    }

    /// Returns the mount point of the persistent volume.
    pub(super) fn volume_path(&self) -> String {
        self.mount_path(&self.set()["volumeClaimTemplates"][0]["metadata"]["name"])
    }

    /// Returns the mount point of the Secret.
    pub(super) fn secret_path(&self) -> String {
        self.mount_path(&self.pod()["volumes"][0]["name"])
    }

    pub(super) fn secret_mode(&self) -> u32 {
        number(&self.pod()["volumes"][0]["secret"]["defaultMode"])
    }
}
