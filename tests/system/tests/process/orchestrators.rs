//! Runs the commands, probes and environment of the files in `examples/deploy`.
//!
//! The tests do what the orchestrator's controllers would: they start containers in any order, give
//! them a new address at each start, and continue a rolling restart only once a probe succeeds.

mod containers;
mod manifests;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aspen_client::{Client, Error};
use aspen_testbed::{output, wait_for};
use tokio_real::runtime::Runtime;
use tokio_real::task::JoinHandle;

use self::containers::{Container, Engine, Running};
use self::manifests::{Compose, Kubernetes, text};
use crate::process::server::{ASPEN, path};

const SECRET: &str = "a secret that is at least 32 bytes long\n";

const WRITERS: usize = 4;

/// The number of writes that must succeed between two steps of a rolling restart.
const WRITES_PER_STEP: u64 = 20;

#[test]
fn process_kubernetes_manifests_roll_and_replace_nodes_without_a_failed_request() {
    let mut objects = Kubernetes::load();
    let peers = text(&objects.get("ConfigMap", "aspen")["data"]["ASPEN_PEERS"]).to_string();
    let admin = offline_ticket(&peers, &["--admin"]);
    objects.create("Secret", "aspen", "secret", SECRET);
    objects.create("ConfigMap", "aspen-ticket", "ticket", &offline_ticket(&peers, &[]));
    let pods = stateful_pods(&objects);

    Engine::run(|engine| {
        // A pod is alive while its name does not resolve and its peers are missing.
        let mut last = engine.start_unpublished(&pods[2].0, &pods[2].1);
        engine.wait_for_reason(&mut last, "waiting for this node's name");
        engine.exec(&last, &last.container.liveness).unwrap();
        engine.publish(&last);
        let mut first = engine.start(&pods[0].0, &pods[0].1);
        engine.wait_for_reason(&mut first, &format!("waiting for {}", pods[1].0));
        let mut nodes = [first, engine.start(&pods[1].0, &pods[1].1), last];
        nodes.iter_mut().for_each(|node| engine.wait_until_ready(node));

        let load = Load::start(&admin);
        for (at, (name, container)) in pods.iter().enumerate().rev() {
            load.wait_for_writes();
            engine.stop(&mut nodes[at]);
            load.wait_for_writes();
            if at == 2 {
                engine.exec(&nodes[2], &container.liveness).unwrap_err();
                engine.exec(&nodes[0], &container.liveness).unwrap();
                engine.wait_for_reason(&mut nodes[0], "stopping a node could stop s0");
            }
            if at == 1 {
                fs::remove_dir_all(engine.volume("data-aspen-1")).unwrap();
            }
            nodes[at] = engine.start(name, container);
            engine.wait_until_ready(&mut nodes[at]);
        }
        load.wait_for_writes();
        load.finish();
        assert_healthy(engine, &nodes[0]);

        let job = &objects.get("CronJob", "aspen-backup")["spec"]["jobTemplate"]["spec"];
        engine.run_job(&objects.container("backup", &job["template"]["spec"], "backup"));
        assert_eq!(fs::read_dir(engine.volume("aspen-backups")).unwrap().count(), 1);

        let password = application_ticket(engine, &nodes[0]);
        objects.create("Secret", "app", "ticket", &password);
        let pod = &objects.get("Deployment", "app")["spec"]["template"]["spec"];
        let [gateway, app] = ["gateway", "app"].map(|name| objects.container("app", pod, name));
        check_gateway(engine, &gateway, &app);
    });
}

#[test]
fn process_compose_file_keeps_its_data_when_the_first_node_returns_alone_and_empty() {
    let compose = Compose::load();
    let mut files = BTreeMap::from([("secrets/secret", SECRET.to_string())]);
    let services = ["aspen-0", "aspen-1", "aspen-2"];
    let containers = services.map(|service| compose.container(service, &files));
    files.insert("secrets/ticket", offline_ticket(&containers[0].env["ASPEN_PEERS"], &[]));

    Engine::run(|engine| {
        let mut nodes = [1, 2, 0].map(|at| engine.start(services[at], &containers[at]));
        nodes.iter_mut().for_each(|node| engine.wait_until_ready(node));
        engine.exec(&nodes[0], &["aspen", "put", "key", "value"]).unwrap();
        // With an access list, a node still needs only the secret to join.
        let password = application_ticket(engine, &nodes[0]);
        drop(nodes);

        fs::remove_dir_all(engine.volume("aspen-0")).unwrap();
        let mut first = engine.start(services[0], &containers[0]);
        engine.wait_for_reason(&mut first, "a new cluster needs all of --peers");
        let mut others = [1, 2].map(|at| engine.start(services[at], &containers[at]));
        engine.wait_until_ready(&mut first);
        others.iter_mut().for_each(|node| engine.wait_until_ready(node));
        assert_eq!(engine.exec(&first, &["aspen", "get", "key"]).unwrap(), "value");
        assert_healthy(engine, &first);

        engine.run_job(&compose.container("backup", &files));
        let backup = fs::read_dir(engine.volume("backups")).unwrap().next().unwrap().unwrap();
        output(Command::new(ASPEN).args(["backup", "check"]).arg(backup.path())).unwrap();

        let mut app = compose.container("app", &files);
        app.env.insert("PGPASSWORD".into(), password);
        check_gateway(engine, &compose.container("gateway", &files), &app);
    });
}

/// Returns the DNS name and the container of each pod of the StatefulSet.
fn stateful_pods(objects: &Kubernetes) -> Vec<(String, Container)> {
    let set = objects.get("StatefulSet", "aspen");
    let spec = &set["spec"];
    let service = text(&spec["serviceName"]);
    let namespace = text(&set["metadata"]["namespace"]);

    // The test starts all pods at once, and publishes their names before they are ready.
    let headless = &objects.get("Service", service)["spec"];
    let labels = &spec["template"]["metadata"]["labels"];
    assert_eq!(spec["podManagementPolicy"], "Parallel");
    assert_eq!(headless["clusterIP"], "None");
    assert_eq!(headless["publishNotReadyAddresses"], true);
    assert_eq!(&headless["selector"], labels);
    let budget = &objects.get("PodDisruptionBudget", "aspen")["spec"];
    assert_eq!(&budget["selector"]["matchLabels"], labels);

    let mut pods = vec![];
    for ordinal in 0..spec["replicas"].as_u64().unwrap() {
        let pod = format!("aspen-{ordinal}");
        let container = objects.container(&pod, &spec["template"]["spec"], "aspen");
        pods.push((format!("{pod}.{service}.{namespace}.svc"), container));
    }
    pods
}

/// Makes a ticket while no node is running.
fn offline_ticket(peers: &str, options: &[&str]) -> String {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, SECRET).unwrap();
    let arguments = ["auth", "ticket", "--peers", peers, "--secret-file", path(secret.path())];
    output(Command::new(ASPEN).args(arguments).args(options)).unwrap()
}

fn application_ticket(engine: &Engine<'_>, node: &Running) -> String {
    engine.exec(node, &["aspen", "auth", "role", "app", "call", "query"]).unwrap();
    engine.exec(node, &["aspen", "auth", "add", "app", "--role", "app"]).unwrap()
}

/// Waits until the cluster has three nodes and no problems, and compares its replicas.
fn assert_healthy(engine: &Engine<'_>, node: &Running) {
    let mut status = Ok(String::new());
    let waited = wait_for("a healthy cluster", || {
        status = engine.exec(node, &["aspen", "status"]);
        Ok(status.as_ref().is_ok_and(|text| text.contains("healthy: nodes 3")))
    });
    assert!(waited.is_ok(), "{status:?}");
    engine.exec(node, &["aspen", "cluster", "verify"]).unwrap();
}

/// Runs the gateway, and connects to it with the application's environment.
fn check_gateway(engine: &mut Engine<'_>, gateway: &Container, app: &Container) {
    let mut running = engine.start("app", gateway);
    let address = format!("{}:{}", app.env["PGHOST"], app.env["PGPORT"]);
    let is_listening = || {
        running.process.check_running()?;
        engine.network.run(running.host, || TcpStream::connect(&address).is_ok())
    };
    wait_for("the gateway", is_listening).unwrap();

    let mut psql = engine.network.command(running.host, "psql");
    // The cluster has no functions, and only the cluster can say so.
    psql.envs(&app.env).args(["--no-password", "--command", "CALL bank.touch()"]);
    let error = output(&mut psql).unwrap_err().to_string();
    assert!(error.contains("ERROR:  component bank"), "{error}");
    engine.stop(&mut running);
}

/// Writers that share one client with the default options. None of them repeats a failed request.
struct Load {
    client: Client,
    /// Each returns its last value.
    writers: Vec<JoinHandle<Result<u64, Error>>>,
    writes: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    runtime: Runtime,
}

impl Load {
    fn start(ticket: &str) -> Load {
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(Client::connect(ticket)).unwrap();
        let writes = Arc::<AtomicU64>::default();
        let is_over = Arc::<AtomicBool>::default();
        let mut writers = vec![];
        for key in 0..WRITERS {
            let work = write_and_read(client.clone(), key, writes.clone(), is_over.clone());
            writers.push(runtime.spawn(work));
        }
        Load { client, writers, writes, is_over, runtime }
    }

    /// Also returns if a writer has failed, which [`Self::finish`] reports.
    fn wait_for_writes(&self) {
        let wanted = self.writes.load(Ordering::Relaxed) + WRITES_PER_STEP;
        let has_failed = || self.writers.iter().any(JoinHandle::is_finished);
        wait_for("writes", || Ok(self.writes.load(Ordering::Relaxed) >= wanted || has_failed()))
            .unwrap();
    }

    fn finish(self) {
        self.is_over.store(true, Ordering::Relaxed);
        for (key, writer) in self.writers.into_iter().enumerate() {
            let last = self.runtime.block_on(writer).unwrap().expect("no request fails");
            let record = self.runtime.block_on(self.client.get(key.to_string())).unwrap().unwrap();
            assert_eq!(record.value.as_bytes(), last.to_be_bytes());
        }
        self.runtime.block_on(self.client.close());
        println!("{} writes, and as many reads", self.writes.load(Ordering::Relaxed));
    }
}

async fn write_and_read(
    client: Client,
    key: usize,
    writes: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
) -> Result<u64, Error> {
    let mut value = 0u64;
    let mut ticks = tokio_real::time::interval(Duration::from_millis(20));
    while !is_over.load(Ordering::Relaxed) {
        ticks.tick().await;
        value += 1;
        client.put(key.to_string(), value.to_be_bytes()).await?;
        let record = client.get(key.to_string()).await?.expect("the key was written");
        assert_eq!(record.value.as_bytes(), value.to_be_bytes());
        writes.fetch_add(1, Ordering::Relaxed);
    }
    Ok(value)
}
