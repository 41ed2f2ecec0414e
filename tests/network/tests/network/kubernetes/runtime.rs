//! [`Runtime`]: runs the tutorial's program as a container runtime would: as the first process of
//! its own PID namespace, with its own root directory, and without privileges.

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_network::Network;
use quorate_tests::process::{Process, output_of};
use quorate_tests::programs::example;
use quorate_tests::wait::eventually_blocking;
use tempfile::TempDir;

use super::manifest::{Manifest, NAME};

/// Mounts the files of a container, and starts its program. The mounts exist only in the container.
const START: &str = r#"
program=$1 entrypoint=$2 secret_path=$3 volume=$4 volume_path=$5
shift 5
for directory in /bin /lib /lib64 /usr; do
    [ ! -d $directory ] || mount --bind -o ro $directory root$directory
done
mount -t tmpfs -o mode=755 programs "root${entrypoint%/*}"
: > "root$entrypoint"
mount --bind -o ro "$program" "root$entrypoint"
mount --bind -o ro secrets "root$secret_path"
[ -z "$volume" ] || mount --bind "$volume" "root$volume_path"
mount -t proc proc root/proc
exec chroot root setpriv --no-new-privs --pdeathsig=KILL "$@"
"#;

/// The image, the Secret and the volumes.
pub(super) struct Runtime<'a> {
    pub(super) network: &'a Network,
    pub(super) manifest: &'a Manifest,
    program: PathBuf,
    directory: TempDir,
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

impl<'a> Runtime<'a> {
    pub(super) fn new(network: &'a Network, manifest: &'a Manifest) -> Self {
        let runtime = Self {
            network,
            manifest,
            program: example("counter_service"),
            directory: TempDir::new().unwrap(),
        };
        let system = ["/", "/bin", "/etc", "/lib", "/lib64", "/proc", "/usr"].map(str::to_owned);
        for mount_point in system
            .iter()
            .chain(&[manifest.volume_path(), manifest.secret_path()])
        {
            let path = runtime.path(&format!("root{mount_point}"));
            fs::create_dir(&path).unwrap();
            set_mode(&path, 0o755);
        }
        runtime.write_setting("nsswitch.conf", "hosts: files\n");
        runtime.write_setting("host.conf", "multi on\n");
        runtime.write_setting("hosts", "");

        let secrets = runtime.path("secrets");
        output_of(
            Command::new(&runtime.program)
                .arg("credentials")
                .arg(&secrets),
        )
        .unwrap();
        for file in fs::read_dir(&secrets).unwrap() {
            runtime.give_to_group(&file.unwrap().path(), manifest.secret_mode());
        }
        runtime.give_to_group(&secrets, 0o3777);
        runtime
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Sets the owners that Kubernetes gives to the files of a volume.
    fn give_to_group(&self, path: &Path, mode: u32) {
        chown(path, Some(0), Some(self.manifest.identity("fsGroup"))).unwrap();
        set_mode(path, mode);
    }

    /// Replaces a file of `/etc` in all containers.
    pub(super) fn write_setting(&self, name: &str, text: &str) {
        let next = self.path("root/etc/next");
        fs::write(&next, text).unwrap();
        set_mode(&next, 0o644);
        fs::rename(&next, next.with_file_name(name)).unwrap();
    }

    /// Returns the volume of the pod `name`, which is created if it is missing.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        let volume = self.path(name);
        if !volume.exists() {
            fs::create_dir_all(volume.join("lost+found")).unwrap();
            self.give_to_group(&volume, 0o2775);
        }
        volume
    }

    /// Returns a command that runs the program on `host`, with the variables of the pod `name`. The
    /// caller adds the arguments.
    pub(super) fn command(&self, host: usize, name: &str, volume: Option<&Path>) -> Command {
        let manifest = self.manifest;
        // The default engine of the example depends on the features of the build.
        let engine = env::var("QUORATE_ENGINE").unwrap_or_else(|_| "raft".to_owned());
        let variables = manifest.variables(name).into_iter();
        let mut command = self.network.command_on(host, "unshare");
        command
            .current_dir(self.directory.path())
            .args(["--mount", "--pid", "--kill-child", "sh", "-ec", START, NAME])
            .arg(&self.program)
            .args([&manifest.entrypoint, &manifest.secret_path()])
            .arg(volume.unwrap_or(Path::new("")))
            .arg(manifest.volume_path())
            .arg(format!("--reuid={}", manifest.identity("runAsUser")))
            .arg(format!("--regid={}", manifest.identity("runAsGroup")))
            .arg(format!("--groups={}", manifest.identity("fsGroup")))
            .args(["env", "-i", &format!("COUNTER_ENGINE={engine}")])
            .args(variables.map(|(variable, value)| format!("{variable}={value}")))
            .arg(&manifest.entrypoint);
        command
    }
}

/// Sends a signal such as `-TERM` to the first process of `container`, unless it has exited.
pub(super) fn signal(container: &Process, signal: &str) {
    let parent = container.id().to_string();
    eventually_blocking("the first process", || {
        container.exit_status().is_some()
            || output_of(Command::new("pgrep").args(["-P", &parent]))
                .is_ok_and(|id| output_of(Command::new("kill").args([signal, &id])).is_ok())
    });
}
