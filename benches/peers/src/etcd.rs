//! etcd, over gRPC. Field numbers are from its `api/etcdserverpb/rpc.proto`.
//!
//! A transfer reads both accounts in one request, and writes both if neither has changed. A
//! conflict returns the new balances, so each retry takes one request.

use std::time::Instant;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::SendStream;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

use crate::peer::{NO_QUERY, Peer, Result};
use crate::workload::{
    OPENING_BALANCE, Operation, Store, account_key, check_value, join, key, value,
};

/// Keys and accounts per transaction while filling. etcd allows 128 operations.
const BATCH: u64 = 64;

#[derive(Clone)]
pub struct Etcd(SendRequest<Bytes>);

impl Store for Etcd {
    async fn run(&self, operation: Operation, number: u64, to: u64, end: Instant) -> Result<bool> {
        match operation {
            Operation::Put => _ = self.call("Put", &put(&key(number), &value(number))).await?,
            Operation::Get => {
                let found = self.call("Range", &message(&[(1, &key(number))])).await?;
                check_value(number, nested(&found, &[2, 5])?)?;
            }
            Operation::Transfer => return self.transfer([number, to].map(account_key), end).await,
            Operation::Query => return Err(NO_QUERY.into()),
        }
        Ok(true)
    }
}

impl Peer for Etcd {
    async fn connect(address: &str) -> Result<Etcd> {
        let socket = tokio_real::net::TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(2 << 20).initial_connection_window_size(2 << 20);
        let (connection, driver) = builder.handshake(socket).await?;
        tokio_real::spawn(driver);
        Ok(Etcd(connection))
    }

    async fn fill(&self, count: u64) -> Result<()> {
        let write = |first: &u64| {
            let (etcd, mut request) = (self.clone(), vec![]);
            for number in *first..count.min(first + BATCH) {
                request.extend(then_put(&key(number), &value(number)));
                request.extend(then_put(&account_key(number), &OPENING_BALANCE.to_le_bytes()));
            }
            async move { etcd.call("Txn", &request).await.map(drop) }
        };
        for concurrent in Vec::from_iter((0..count).step_by(BATCH as usize)).chunks(32) {
            join(concurrent.iter().map(write).collect()).await?;
        }
        Ok(())
    }

    async fn balances(&self, count: u64) -> Result<Vec<u64>> {
        let range = message(&[(1, &account_key(0)), (2, &account_key(count))]);
        fields(&self.call("Range", &range).await?, 2)?.into_iter().map(balance).collect()
    }
}

impl Etcd {
    async fn transfer(&self, accounts: [[u8; 16]; 2], end: Instant) -> Result<bool> {
        let [from, to] = accounts.map(|key| message(&[(1, &message(&[(1, &key)]))]));
        let mut reply = self.call("Txn", &message(&[(2, &from), (2, &to)])).await?;
        loop {
            let mut request = message(&[(3, &from), (3, &to)]);
            for ((read, key), change) in fields(&reply, 3)?.into_iter().zip(accounts).zip([-1, 1]) {
                let record = nested(read, &[1, 2])?;
                let new = balance(record)?.checked_add_signed(change).ok_or("overdrawn")?;
                // Target 2 compares the mod revision, by default for equality.
                let mut compare = message(&[(3, &key)]);
                prost::encoding::int32::encode(2, &2, &mut compare);
                encode_key(6, WireType::Varint, &mut compare);
                compare.extend(nested(record, &[3])?);
                request.extend(message(&[(1, &compare)]));
                request.extend(then_put(&key, &new.to_le_bytes()));
            }
            reply = self.call("Txn", &request).await?;
            let succeeded = fields(&reply, 2)? == [[1]];
            if succeeded || Instant::now() > end {
                return Ok(succeeded);
            }
        }
    }

    /// Starts a call and sends its first message.
    async fn send(
        &self,
        method: &str,
        request: &[u8],
        is_last: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        let head = http::Request::post(format!("http://etcd/etcdserverpb.{method}"));
        let head = head.header("content-type", "application/grpc").header("te", "trailers");
        let (reply, mut stream) =
            self.0.clone().ready().await?.send_request(head.body(())?, false)?;
        let frame = [&[0][..], &(request.len() as u32).to_be_bytes(), request].concat();
        stream.send_data(frame.into(), is_last)?;
        Ok((reply, stream))
    }

    async fn call(&self, method: &str, request: &[u8]) -> Result<Bytes> {
        let (reply, _stream) = self.send(&["KV/", method].concat(), request, true).await?;
        let ((head, mut body), mut frame) = (reply.await?.into_parts(), vec![]);
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            frame.extend_from_slice(&data);
        }
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        if frame.len() < 5 || trailers.get("grpc-status").is_none_or(|status| status != "0") {
            return Err(format!("etcd rejected {method}: {trailers:?}").into());
        }
        Ok(Bytes::from(frame).slice(5..))
    }
}

fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    message(&[(1, key), (2, value)])
}

/// Encodes a put in the success branch of a transaction.
fn then_put(key: &[u8], value: &[u8]) -> Vec<u8> {
    message(&[(2, &message(&[(2, &put(key, value))]))])
}

fn balance(record: &[u8]) -> Result<u64> {
    Ok(u64::from_le_bytes(nested(record, &[5])?.try_into()?))
}

/// Encodes numbered fields that are byte strings or messages.
fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    for (number, field) in fields {
        encode_key(*number, WireType::LengthDelimited, &mut bytes);
        encode_varint(field.len() as u64, &mut bytes);
        bytes.extend_from_slice(field);
    }
    bytes
}

/// Returns each occurrence of a field. Integers remain encoded.
fn fields(mut message: &[u8], wanted: u32) -> Result<Vec<&[u8]>> {
    let mut found = vec![];
    while !message.is_empty() {
        let (number, kind) = decode_key(&mut message)?;
        let (start, integer) = (message, decode_varint(&mut message)?);
        let field = match kind {
            WireType::Varint => &start[..start.len() - message.len()],
            _ => message.split_off(..integer as usize).ok_or("truncated reply")?,
        };
        found.extend((number == wanted).then_some(field));
    }
    Ok(found)
}

/// Follows field numbers through nested messages.
fn nested<'a>(message: &'a [u8], path: &[u32]) -> Result<&'a [u8]> {
    path.iter().try_fold(message, |message, number| {
        Ok(fields(message, *number)?.pop().ok_or("a written key is missing")?)
    })
}
