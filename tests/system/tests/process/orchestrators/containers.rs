//! A stand-in for a container engine: namespaces, `chroot` and the test's own binary.
//!
//! Guarantees that a container has only its own environment and volumes, runs as the image's user,
//! and gets a new IP address at each start. Out of scope: the image's files, resource limits, and
//! process and user namespaces.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use aspen_testbed::{Names, Network, Process, Signal, Uplink, output, wait_for};
use tempfile::TempDir;

use crate::process::server::ASPEN;

const CONTAINERFILE: &str = include_str!("../../../../../host/aspen/package/Containerfile");

/// The number of addresses. Host 0 is the test's own, and also runs the jobs.
const HOSTS: usize = 8;

/// Builds a root directory in `$ROOT`, and runs the arguments in it.
const ENTER: &str = r#"
mount -t tmpfs -o mode=755 tmpfs "$ROOT"
cd "$ROOT"
for directory in usr bin lib lib64 proc sys dev; do
  if [ -e "/$directory" ]; then mkdir "$directory"; mount --rbind "/$directory" "$directory"; fi
done
mkdir -m 1777 tmp
mkdir -p ".$WORKDIR"
echo "$MOUNTS" | while read -r target source; do
  if [ -d "$source" ]; then mkdir -p ".$target"; else install -D /dev/null ".$target"; fi
  mount --bind "$source" ".$target"
done
exec chroot --userspec "$USER" . env --ignore-environment --chdir "$WORKDIR" "$@"
"#;

#[derive(Clone, Debug, Default)]
pub struct Container {
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Each volume with its path in the container.
    pub volumes: Vec<(String, Volume)>,
    pub liveness: Vec<String>,
    pub readiness: Vec<String>,
}

#[derive(Clone, Debug)]
pub enum Volume {
    /// A directory that outlives the container.
    Named(String),
    /// A file with these contents.
    File(String),
}

pub struct Engine<'a> {
    pub network: &'a Network,
    names: Names,
    files: TempDir,
    last_host: usize,
}

/// A running container, which is killed on drop.
pub struct Running {
    pub process: Process,
    pub container: Container,
    pub host: usize,
    name: String,
}

impl Container {
    /// Returns a container with the entry point and the environment of Aspen's image, if `image`
    /// names it.
    pub fn of_image(image: &str) -> Container {
        let mut container = Container::default();
        if image == "aspen" {
            container.command = serde_json::from_str(instruction("ENTRYPOINT")).unwrap();
            let (name, value) = instruction("ENV").split_once('=').unwrap();
            container.env.insert(name.into(), value.into());
        }
        container
    }
}

impl Engine<'_> {
    /// Runs `test` on a host that resolves the containers' names.
    pub fn run(test: impl FnOnce(&mut Engine<'_>) + Send) {
        let network = Network::new(&[Uplink::Public; HOSTS]).unwrap();
        let on_host = || {
            let names = Names::install().unwrap();
            let files = tempfile::tempdir().unwrap();
            test(&mut Engine { network: &network, names, files, last_host: 0 });
        };
        network.run(0, on_host).unwrap();
    }

    /// Starts a container at a new address, and then publishes its name.
    pub fn start(&mut self, name: &str, container: &Container) -> Running {
        let running = self.start_unpublished(name, container);
        self.publish(&running);
        running
    }

    /// Starts a container whose name does not resolve yet.
    pub fn start_unpublished(&mut self, name: &str, container: &Container) -> Running {
        self.names.set(name, None).unwrap();
        self.last_host += 1;
        let host = self.last_host;
        let mut command = self.command(host, container, &container.command);
        let process = Process::spawn(&mut command, None).unwrap();
        Running { process, container: container.clone(), host, name: name.into() }
    }

    pub fn publish(&mut self, running: &Running) {
        self.names.set(&running.name, Some(self.network.address(running.host))).unwrap();
    }

    /// Sends SIGTERM, which must end the container successfully, and withdraws its name.
    pub fn stop(&mut self, running: &mut Running) {
        running.process.signal(Signal::TERM).unwrap();
        wait_for("a container to exit", || Ok(running.process.status()?.is_some())).unwrap();
        let status = running.process.status().unwrap().unwrap();
        assert!(status.success(), "{status}: {}", running.process.log());
        self.names.set(&running.name, None).unwrap();
    }

    /// Runs a container until it exits, and returns its output.
    pub fn run_job(&self, container: &Container) -> String {
        output(&mut self.command(0, container, &container.command)).unwrap()
    }

    /// Runs a command in a running container. Returns its output, or the reason for its failure.
    pub fn exec(&self, running: &Running, words: &[impl AsRef<str>]) -> Result<String, String> {
        assert!(!words.is_empty(), "{} has no such command", running.name);
        let done = self.command(running.host, &running.container, words).output().unwrap();
        if done.status.success() {
            Ok(String::from_utf8_lossy(&done.stdout).trim().into())
        } else {
            Err(String::from_utf8_lossy(&done.stderr).into())
        }
    }

    pub fn readiness(&self, running: &Running) -> Result<String, String> {
        self.exec(running, &running.container.readiness)
    }

    /// Waits until the readiness probe succeeds.
    pub fn wait_until_ready(&self, running: &mut Running) {
        self.wait_for_probe(running, Result::is_ok);
    }

    /// Waits until the readiness probe fails with this reason.
    pub fn wait_for_reason(&self, running: &mut Running, reason: &str) {
        self.wait_for_probe(running, |result| result.as_ref().is_err_and(|it| it.contains(reason)));
    }

    /// Returns the directory of a volume.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.files.path().join(format!("volume-{name}"))
    }

    fn wait_for_probe(
        &self,
        running: &mut Running,
        is_wanted: impl Fn(&Result<String, String>) -> bool,
    ) {
        let mut result = Ok(String::new());
        let waited = wait_for("a probe", || {
            running.process.check_running()?;
            result = self.readiness(running);
            Ok(is_wanted(&result))
        });
        assert!(
            waited.is_ok(),
            "{}: {waited:?}: {result:?}\n{}",
            running.name,
            running.process.log()
        );
    }

    fn command(&self, host: usize, container: &Container, words: &[impl AsRef<str>]) -> Command {
        let mut mounts = vec![format!("/opt/bin/aspen {ASPEN}")];
        mounts.extend(["hosts", "nsswitch.conf"].map(|file| format!("/etc/{file} /etc/{file}")));
        for (target, volume) in &container.volumes {
            mounts.push(format!("{target} {}", self.source(target, volume).display()));
        }

        let root = self.files.path().join("root");
        fs::create_dir_all(&root).unwrap();
        let mut command = self.network.command(host, "unshare");
        command.args(["--mount", "sh", "-ec", ENTER, "sh", "PATH=/opt/bin:/usr/bin:/bin"]);
        command.env("ROOT", root).env("MOUNTS", mounts.join("\n"));
        command.env("USER", instruction("USER")).env("WORKDIR", instruction("WORKDIR"));
        command.args(container.env.iter().map(|(name, value)| format!("{name}={value}")));
        command.args(words.iter().map(AsRef::as_ref));
        command
    }

    /// Returns the file or the directory behind a volume, and creates it on first use.
    fn source(&self, target: &str, volume: &Volume) -> PathBuf {
        match volume {
            Volume::Named(name) => {
                let directory = self.volume(name);
                if fs::create_dir(&directory).is_ok() {
                    output(Command::new("chown").arg(instruction("USER")).arg(&directory)).unwrap();
                }
                directory
            }
            Volume::File(contents) => {
                let file = self.files.path().join(target.replace('/', "-"));
                if !file.exists() {
                    fs::write(&file, contents).unwrap();
                }
                file
            }
        }
    }
}

/// Returns the argument of an instruction in the image's Containerfile.
fn instruction(name: &str) -> &'static str {
    CONTAINERFILE.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap()
}
