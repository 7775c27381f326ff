//! A new cluster with a client, and the standard workloads on that client.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use aspen_client::{Client, Val};
use aspen_testbed::Cluster;
use tempfile::TempDir;
use tokio_real::runtime::{Builder, Runtime};

use crate::usage::Usage;
use crate::workload::{
    Failure, Load, Operation, Options, Store, account_key, check_value, key, value,
};

/// Dropping it kills the nodes and deletes their data.
pub struct Site {
    pub client: Client,
    pub runtime: Runtime,
    pub cluster: Cluster,
    _directory: TempDir,
}

impl Site {
    pub fn start(nodes: usize, shards: usize) -> Result<Site, Failure> {
        // The system's temporary directory may be in memory, where fsync costs nothing.
        let directory = tempfile::tempdir_in(aspen()?.with_file_name(""))?;
        let mut cluster = Cluster::new(aspen()?, nodes)?.in_directory(directory.path())?;
        cluster.bootstrap(shards)?;
        let runtime = client_runtime()?;
        let client = runtime.block_on(Client::connect(&cluster.ticket()?.to_string()))?;
        Ok(Site { client, runtime, cluster, _directory: directory })
    }

    pub fn upload_bank(&self) -> Result<(), Failure> {
        self.runtime.block_on(self.client.functions().upload("bank", example("bank")?))?;
        Ok(())
    }

    /// Runs a workload on the client's thread.
    pub fn run(
        &self,
        store: impl Store,
        operation: Operation,
        options: Options,
    ) -> Result<Arc<Load>, Failure> {
        let load = Load::new(operation, options);
        self.runtime.block_on(self.runtime.spawn(load.clone().run(vec![store])))??;
        Ok(load)
    }

    /// Returns the usage of each node, and then that of this process.
    pub fn usage(&self) -> Result<Vec<Usage>, Failure> {
        let ids = self.cluster.process_ids().into_iter().chain([std::process::id()]);
        Ok(ids.map(Usage::read).collect::<Option<_>>().ok_or("a node has exited")?)
    }
}

/// Returns the path of the `aspen` binary next to this one.
pub fn aspen() -> Result<PathBuf, Failure> {
    Ok(std::env::current_exe()?.with_file_name("aspen"))
}

/// Builds an example from this binary's own revision.
pub fn example(name: &str) -> Result<Vec<u8>, Failure> {
    guest(&format!("examples/{name}"))
}

/// Builds the function in a directory of this binary's own revision.
pub fn guest(directory: &str) -> Result<Vec<u8>, Failure> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory);
    Ok(aspen_toolchain::build::build(&source, &Default::default())?.component)
}

/// Gives the client one named thread, so that its CPU time can be measured separately.
pub fn client_runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_multi_thread().worker_threads(1).thread_name("client").enable_all().build()?)
}

impl Store for Client {
    async fn run(
        &self,
        operation: Operation,
        number: u64,
        to: u64,
        _end: Instant,
    ) -> Result<bool, Failure> {
        match operation {
            Operation::Put => _ = self.put(key(number), value(number)).await?,
            Operation::Get => {
                let record = self.get(key(number)).await?.ok_or("a written key is missing")?;
                check_value(number, record.value.as_bytes())?;
            }
            Operation::Transfer => {
                let args = [account(number), account(to), Val::U64(1)];
                self.call("bank", "transfer", account_key(number), &args).await?;
            }
            Operation::Query => {
                let args = [account(number)];
                let at = Default::default();
                Box::pin(self.query("bank", "balance", account_key(number), &args, at)).await?;
            }
        }
        Ok(true)
    }
}

pub fn account(number: u64) -> Val {
    Val::String(format!("{number:08}"))
}
