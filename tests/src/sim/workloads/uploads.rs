//! An alias alternates between two components while clients call it. Some uploads are multipart.

use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, Val};
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::refusal::Refusal;
use madsim::time::{sleep, timeout};

use crate::guests::padded;
use crate::sim::catalog::any_signatures;
use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

/// Two example components. Only the first exports `touch`, and only the second exports `place`.
const COMPONENTS: [&str; 2] = ["bank", "purchases"];
const NAME: &str = "teller";

/// One in this many uploads is multipart. This applies only to clusters with few shards, because
/// every shard receives every part.
const LARGE_EVERY: usize = 3;
const LARGE_SHARDS_MAX: u16 = 2;

/// Timeout for a multipart upload, after which the client abandons it.
const LARGE_PATIENCE: Duration = Duration::from_secs(5);

pub async fn prepare(client: &Client, site: &Site<'_>) {
    let component = &site.components[COMPONENTS[0]];
    retry_until_ok(|| client.functions().upload(NAME, component.clone())).await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let components = site.components.clone();
    let goes_in_parts = site.plan.shards <= LARGE_SHARDS_MAX;
    let uploader = site.client(move |worker| async move {
        for turn in 1.. {
            sleep(Duration::from_millis(1_500)).await;
            if !worker.continues().await {
                return;
            }
            let mut component = components[COMPONENTS[turn % 2]].clone();
            if goes_in_parts && turn % LARGE_EVERY == 0 {
                component = padded(&component, COMPONENT_BYTES_MAX + turn);
            }
            let bytes = component.len();
            let functions = worker.client.functions().allowing(any_signatures());
            match timeout(LARGE_PATIENCE, functions.upload(NAME, component)).await {
                Ok(Ok(hash)) => worker.log(format_args!("upload {hash}, {bytes} bytes")),
                Ok(Err(error)) => worker.log(format_args!("upload: {error}")),
                Err(_) => worker.log(format_args!("upload of {bytes} bytes abandoned")),
            }
        }
    });
    let clients = vec![uploader, site.client(work)];
    let components = Arc::clone(&site.components);
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let functions = client.functions().allowing(any_signatures());
            retry_until_ok(|| functions.upload(NAME, components[COMPONENTS[0]].clone())).await;
            retry_until_ok(|| client.call(NAME, "touch", "{teller}", &[])).await;
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker) {
    while worker.continues().await {
        match worker.client.call(NAME, "touch", "{teller}", &[]).await {
            Ok(reply) => worker.log(format_args!("touch at {}", reply.revision)),
            // The other component is currently deployed.
            Err(error) if matches!(error.refusal(), Some(Refusal::FunctionUnknown)) => {
                worker.log("no touch");
            }
            Err(error) if is_outage(&error) => worker.log("touch: unknown"),
            Err(error) => panic!("uploads: a call had an unexpected result: {error}"),
        }
        let args = [Val::String("{teller}/nobody".into())];
        match worker.client.call(NAME, "balance", "{teller}", &args).await {
            Err(error) if error.fault().is_some() => panic!("uploads: {error}"),
            _ => {}
        }
    }
}
