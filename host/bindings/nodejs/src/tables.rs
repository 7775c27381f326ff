//! Table reads. Key values are converted by their JavaScript types; the Rust client checks them.

use std::sync::Arc;

use aspen_bindings::{Datum, Stream, invalid, table_query};
use aspen_client::Error;
use aspen_client::tables::{FieldValue, Query, any_of};
use napi::bindgen_prelude::{BigInt, Buffer, Either6, Env, Null};
use napi_derive::napi;

use crate::arguments::At;
use crate::records::{JsDatum, datum};
use crate::run::{Abort, Reply, run};
use crate::streams::Feed;

/// A handle to a table.
#[napi]
pub struct Table(pub(crate) Arc<aspen_bindings::Table>);

/// An open scan of rows.
#[napi]
pub struct RowScan(Arc<Stream<aspen_bindings::RowScan>>);

type Scalar = Either6<Null, bool, f64, BigInt, String, Buffer>;

/// The arguments of [`table_query`], and the options of a scan.
#[napi(object, object_to_js = false)]
pub struct Selection {
    pub index: Option<String>,
    pub equal: Vec<FieldCondition>,
    pub bounds: Vec<Scalar>,
    pub limit: Option<u32>,
    pub skip: Option<u32>,
    pub reverse: Option<bool>,
}

/// The value of a field, or any of several values.
#[napi(object, object_to_js = false)]
pub struct FieldCondition {
    pub values: Vec<Scalar>,
    pub is_any_of: bool,
}

#[napi]
impl Table {
    #[napi]
    pub fn get<'env>(
        &self,
        env: &'env Env,
        key: Vec<Scalar>,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, JsDatum> {
        let table = self.0.clone();
        let key = scalars(key);
        run(env, abort, async move { table.get(key?, at.convert()?).await.map(datum) })
    }

    #[napi]
    pub fn scan<'env>(&self, env: &'env Env, selection: Selection, at: At) -> Reply<'env, RowScan> {
        let table = self.0.clone();
        let query = selection.convert();
        run(env, None, async move { Ok(RowScan(Arc::new(table.scan(query?, at.convert()?)))) })
    }

    #[napi]
    pub fn count<'env>(
        &self,
        env: &'env Env,
        selection: Selection,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, f64> {
        let table = self.0.clone();
        let query = selection.convert();
        run(env, abort, async move { Ok(table.count(query?, at.convert()?).await? as f64) })
    }

    #[napi]
    pub fn groups<'env>(
        &self,
        env: &'env Env,
        selection: Selection,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, JsDatum> {
        let table = self.0.clone();
        let query = selection.convert();
        run(env, abort, async move { table.groups(query?, at.convert()?).await.map(datum) })
    }

    /// Resolves to the count and the sum.
    #[napi]
    pub fn total<'env>(
        &self,
        env: &'env Env,
        selection: Selection,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, (f64, JsDatum)> {
        let table = self.0.clone();
        let query = selection.convert();
        run(env, abort, async move {
            let total = table.total(query?, at.convert()?).await?;
            Ok((total.count as f64, datum(Datum::new(total.sum, None))))
        })
    }

    #[napi]
    pub fn watch<'env>(
        &self,
        env: &'env Env,
        selection: Selection,
        start: Option<String>,
        abort: Option<&Abort>,
    ) -> Reply<'env, Feed> {
        let table = self.0.clone();
        let query = selection.convert();
        run(env, abort, async move { Ok(Feed(Arc::new(table.watch(query?, start).await?))) })
    }
}

#[napi]
impl RowScan {
    /// Resolves to the next rows, or null at the end.
    #[napi]
    pub fn next_page<'env>(&self, env: &'env Env, abort: Option<&Abort>) -> Reply<'env, JsDatum> {
        let scan = self.0.clone();
        run(env, abort, async move { scan.next_page().await.map(datum) })
    }

    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

impl Selection {
    fn convert(self) -> Result<Query, Error> {
        let mut equal = vec![];
        for FieldCondition { values, is_any_of } in self.equal {
            let values = scalars(values)?;
            if is_any_of {
                equal.push(any_of(values));
            } else {
                equal.extend(values);
            }
        }
        let mut query = table_query(self.index, equal, scalars(self.bounds)?)?;
        query.skip = self.skip.unwrap_or_default() as usize;
        query.limit = self.limit.map(|limit| limit as usize);
        query.reverse = self.reverse.unwrap_or_default();
        Ok(query)
    }
}

fn scalars(values: Vec<Scalar>) -> Result<Vec<FieldValue>, Error> {
    let convert = |value| match value {
        Scalar::A(Null) => Ok(FieldValue::Null),
        Scalar::B(value) => Ok(FieldValue::Bool(value)),
        Scalar::C(number) => Ok(FieldValue::Float(number)),
        Scalar::D(BigInt { sign_bit, words }) => match words[..] {
            [] => Ok(FieldValue::Integer(0)),
            [word] => Ok(FieldValue::Integer(i128::from(word) * if sign_bit { -1 } else { 1 })),
            _ => Err(invalid("a bigint has more than 64 bits")),
        },
        Scalar::E(text) => Ok(FieldValue::Text(text)),
        Scalar::F(bytes) => Ok(FieldValue::Bytes(bytes.to_vec())),
    };
    values.into_iter().map(convert).collect()
}
