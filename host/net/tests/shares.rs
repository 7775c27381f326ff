//! A single tenant cannot exhaust a node's connections.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::access::share_of;
use aspen_core::ids::Owner;
use aspen_net::limits::CLIENT_CONNECTIONS_MAX;
use aspen_net::{
    BoxFuture, Handler, IrohConfig, IrohTransport, Origin, PeerId, Purpose, Secret, Transport,
};
use bytes::Bytes;
use tokio_real as tokio;

/// Admits every peer. All keys except the administrator's belong to one tenant.
struct OneTenant {
    admin: PeerId,
}

impl Handler for OneTenant {
    fn admit(&self, _: Origin, _: Purpose) -> Result<(), String> {
        Ok(())
    }

    fn owner(&self, from: PeerId) -> Owner {
        Owner::new(u64::from(from != self.admin))
    }

    fn handle(&self, _: Origin, _: Purpose, body: Bytes) -> BoxFuture<Bytes> {
        Box::pin(async { body })
    }
}

async fn bind() -> Arc<IrohTransport> {
    let config = IrohConfig { secret: Secret::generate(), bind: "127.0.0.1:0".parse().unwrap() };
    IrohTransport::bind(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_gets_its_share_of_the_connections_and_an_administrator_more() {
    let (server, admin) = (bind().await, bind().await);
    server.serve(Arc::new(OneTenant { admin: admin.local().id }));
    let ask = |from: &IrohTransport| {
        from.request(&server.local(), Purpose::Client, Bytes::new(), Duration::from_secs(60))
    };
    let mut open = vec![];
    let refused = loop {
        assert!(open.len() <= share_of(CLIENT_CONNECTIONS_MAX), "the share is exceeded");
        let client = bind().await;
        match ask(&client).await {
            Ok(_) => open.push(client),
            Err(error) => break error,
        }
    };
    assert_eq!(open.len(), share_of(CLIENT_CONNECTIONS_MAX), "{refused:?}");
    ask(&admin).await.unwrap();
}
