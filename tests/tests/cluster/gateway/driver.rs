//! A gateway in front of a cluster, and a client that sends exactly the messages of a test.
//!
//! Replies are rendered as one line, such as `T total:20|D 5|C SELECT 1|Z I`.

use std::time::Duration;

use aspen_client::{Client, Ticket};
use aspen_gateway::{Config, Gateway};
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;
use bytes::{Buf, Bytes, BytesMut};
use pgwire::messages::cancel::CancelRequest;
use pgwire::messages::extendedquery::{Bind, Execute, Parse, Sync};
use pgwire::messages::simplequery::Query;
use pgwire::messages::startup::{Password, SecretKey, Startup};
use pgwire::messages::{DecodeContext, Message, PgWireBackendMessage as Reply, ProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub const PATIENCE: Duration = Duration::from_secs(60);

pub struct Site {
    pub cluster: Cluster,
    pub client: Client,
    pub address: String,
    /// Dropping this stops the gateway.
    pub stop: Option<oneshot::Sender<()>>,
    pub serving: JoinHandle<()>,
}

pub struct Driver {
    pub socket: TcpStream,
    input: BytesMut,
    key: (i32, SecretKey),
    /// The fields of the last error, by their type.
    pub error: Vec<(u8, String)>,
    /// The cells of the last row.
    pub row: Vec<Option<Bytes>>,
}

/// Encodes messages.
macro_rules! messages {
    ($($message:expr),* $(,)?) => {{
        let mut bytes = bytes::BytesMut::new();
        $(pgwire::messages::Message::encode(&$message, &mut bytes).unwrap();)*
        bytes.to_vec()
    }};
}
pub(crate) use messages;

impl Site {
    pub async fn start() -> Site {
        Site::with(1, Config::default()).await
    }

    /// Starts one node, uploads `tests/guests/wire`, and starts a gateway.
    pub async fn with(shards: u16, mut config: Config) -> Site {
        let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
        let client = cluster.client().await;
        client.functions().upload("wire", component("wire")).await.unwrap();

        let gateway = Gateway::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = gateway.address();
        let ticket: Ticket = cluster.ticket().parse().unwrap();
        let (stop, stopped) = oneshot::channel();
        config.client = config.client.timeout(PATIENCE);
        let served =
            gateway.serve(move || Ok(ticket.clone()), config, async { drop(stopped.await) });
        Site { cluster, client, address, stop: Some(stop), serving: tokio::spawn(served) }
    }

    /// Logs in as the administrator.
    pub async fn connect(&self) -> Driver {
        self.login(&self.cluster.ticket()).await.unwrap()
    }

    /// Returns the replies if the login fails.
    pub async fn login(&self, password: &str) -> Result<Driver, String> {
        let mut driver = self.open().await;
        driver.send(&messages![Startup::new(), Password::new(password.into())]).await;
        let replies = driver.replies().await;
        if replies.ends_with("Z I") { Ok(driver) } else { Err(replies) }
    }

    pub async fn open(&self) -> Driver {
        let socket = TcpStream::connect(&self.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        Driver {
            socket,
            input: BytesMut::new(),
            key: Default::default(),
            error: vec![],
            row: vec![],
        }
    }

    /// Sends a cancel request, and waits until the gateway has handled it.
    pub async fn cancel(&self, driver: &Driver) {
        let mut other = self.open().await;
        other.send(&messages![CancelRequest::new(driver.key.0, driver.key.1.clone())]).await;
        assert_eq!(other.replies().await, "closed");
    }

    /// Returns a counter, without using the gateway.
    pub async fn total(&self, name: &str) -> i64 {
        match self.client.invoke("wire", "total", &[name.into()]).await.unwrap().value {
            Some(aspen_client::Val::S64(total)) => total,
            other => panic!("{other:?}"),
        }
    }
}

impl Driver {
    pub async fn send(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).await.unwrap();
    }

    /// Uses the simple protocol.
    pub async fn query(&mut self, text: &str) -> String {
        self.exchange(&messages![Query::new(text.into())]).await
    }

    /// Returns the cells of a query's rows, or the code of its error.
    pub async fn values(&mut self, text: &str) -> String {
        let replies = self.query(text).await;
        let is_value = |reply: &&str| reply.starts_with("D ") || reply.starts_with("E ");
        Vec::from_iter(replies.split('|').filter(is_value).map(|reply| &reply[2..])).join("|")
    }

    /// Runs a statement with one parameter of a type, in a format.
    pub async fn with_parameter(
        &mut self,
        text: &str,
        oid: u32,
        format: i16,
        value: &[u8],
    ) -> String {
        let parse = Parse::new(None, text.into(), vec![oid]);
        let bind = Bind::new(None, None, vec![format], vec![Some(value.to_vec().into())], vec![]);
        let replies = self.exchange(&messages![parse, bind, execute(), Sync::new()]).await;
        replies.trim_start_matches("1|").trim_start_matches("2|").trim_end_matches("|Z I").into()
    }

    pub async fn exchange(&mut self, bytes: &[u8]) -> String {
        self.send(bytes).await;
        self.replies().await
    }

    /// Returns the replies up to `ReadyForQuery`, or to the end of the connection.
    pub async fn replies(&mut self) -> String {
        let mut replies = vec![];
        loop {
            let reply = self.reply().await;
            let is_last = reply.starts_with("Z ") || reply == "closed";
            if !reply.is_empty() {
                replies.push(reply);
            }
            if is_last {
                return replies.join("|");
            }
        }
    }

    /// Returns the next reply. Cancel safe.
    pub async fn reply(&mut self) -> String {
        loop {
            let context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
            if let Some(reply) = Reply::decode(&mut self.input, &context).unwrap() {
                return self.render(reply);
            }
            let read = timeout(PATIENCE, self.socket.read_buf(&mut self.input)).await;
            if !matches!(read.expect("no reply"), Ok(1..)) {
                return "closed".into();
            }
        }
    }

    /// Returns a field of the last error.
    pub fn error(&self, kind: u8) -> &str {
        self.error.iter().find(|(found, _)| *found == kind).map_or("", |(_, text)| text)
    }

    fn render(&mut self, reply: Reply) -> String {
        match reply {
            Reply::Authentication(_) | Reply::ParameterStatus(_) => String::new(),
            Reply::BackendKeyData(key) => {
                self.key = (key.pid, key.secret_key);
                String::new()
            }
            Reply::NegotiateProtocolVersion(version) => {
                format!("v {:x} {:?}", version.newest_minor_protocol, version.unsupported_options)
            }
            Reply::ParseComplete(_) => "1".into(),
            Reply::BindComplete(_) => "2".into(),
            Reply::CloseComplete(_) => "3".into(),
            Reply::NoData(_) => "n".into(),
            Reply::PortalSuspended(_) => "s".into(),
            Reply::EmptyQueryResponse(_) => "I".into(),
            Reply::CommandComplete(complete) => format!("C {}", complete.tag),
            Reply::ReadyForQuery(ready) => format!("Z {}", char::from(ready.status as u8)),
            Reply::ParameterDescription(parameters) => format!("t {:?}", parameters.types),
            Reply::NotificationResponse(note) => format!("A {} {}", note.channel, note.payload),
            Reply::NoticeResponse(_) => "N".into(),
            Reply::ErrorResponse(error) => {
                self.error = error.fields;
                let kind = if self.error(b'S') == "FATAL" { "F" } else { "E" };
                format!("{kind} {}", self.error(b'C'))
            }
            Reply::RowDescription(description) => {
                let mut text = "T".to_string();
                for field in description.fields {
                    text += &format!(" {}:{}", field.name, field.type_id);
                    if field.type_modifier != -1 {
                        text += &format!("({:x})", field.type_modifier);
                    }
                }
                text
            }
            Reply::DataRow(mut row) => {
                self.row.clear();
                let mut cells = vec![];
                for _ in 0..row.field_count {
                    let length = usize::try_from(row.data.get_i32()).ok();
                    let cell = length.map(|length| row.data.split_to(length).freeze());
                    let text = cell.as_deref().map(String::from_utf8_lossy);
                    cells.push(text.map_or("NULL".into(), String::from));
                    self.row.push(cell);
                }
                format!("D {}", cells.join(","))
            }
            other => panic!("unexpected reply: {other:?}"),
        }
    }
}

pub fn parse(name: &str, text: &str) -> impl Message + use<> {
    Parse::new(Some(name.into()), text.into(), vec![])
}

/// Binds the unnamed portal, with everything in text format.
pub fn bind(statement: &str, parameters: &[&str]) -> Bind {
    let parameters = parameters.iter().map(|text| Some(text.to_string().into())).collect();
    Bind::new(None, Some(statement.into()), vec![], parameters, vec![])
}

pub fn execute() -> Execute {
    Execute::new(None, 0)
}
