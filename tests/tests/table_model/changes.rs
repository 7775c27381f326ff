//! Schema changes, which are gradual in the table. The model changes only at the switch.

use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::guest::Operation;
use aspen_tables::layout::{self, MARKERS, ROWS, SHADOWS};
use aspen_tables::limits::INDEXES_MAX;
use aspen_tables::row::Row;
use aspen_tables::schema::{Index, Previous, Schema, field};
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind, evolve, shadow};
use aspen_tests::tables::ITEM;

use crate::table_model::values::{FIELDS_MIN, PRICE};
use crate::table_model::world::{Job, World, unique_indexes};

impl World {
    /// Deploys another declaration of the current version, which may widen the price.
    pub fn deploy(&mut self) {
        let mut schema = self.random_schema(FIELDS_MIN);
        if self.below(4) == 0 {
            schema.fields[PRICE].ty = Type::Option(Type::S64.into());
        }
        // The table keeps the indexes that the declaration omits.
        let mut count = self.table.indexes.len();
        schema.indexes.retain(|index| {
            let is_registered = self.table.index(&index.name).is_ok();
            count += usize::from(!is_registered);
            is_registered || count <= INDEXES_MAX
        });
        self.start(schema, 1);
    }

    /// Starts a migration that changes the price and may discard other fields. Some prices do not
    /// fit the new type, and some become equal.
    pub fn migrate(&mut self) {
        let kept = FIELDS_MIN + self.below(self.table.fields.len() + 1 - FIELDS_MIN);
        let mut schema = self.random_schema(kept);
        let fields = self.table.fields[..kept].into();
        schema.previous = Some(Previous { fields, export: "aspen-migrate".into() });
        schema.version += 1;
        schema.fields[PRICE].ty = Type::Option(self.pick(&[Type::S16, Type::S32]).into());
        let factor = self.pick(&[-1, -1, 0, 200]);
        self.start(schema, factor);
    }

    pub fn drop_index(&mut self) {
        let at = self.below(self.full.indexes.len());
        if self.table.state == TableState::Ready {
            self.switch(self.table.without_index(&self.full.indexes[at].name));
        }
    }

    pub fn cancel(&mut self) {
        if self.job.take().is_some() {
            self.reach("canceled change", true);
            self.enter(TableState::Cleaning);
        }
    }

    /// Does a part of the pending work.
    pub fn advance(&mut self) {
        let step = 1 + self.below(12);
        match self.table.state {
            TableState::Copying | TableState::Draining => self.copy_some(step),
            TableState::Switching => self.enter(TableState::Cleaning),
            TableState::Cleaning => {
                let table = self.table.clone();
                let keys = self.rows_with(SHADOWS);
                keys.iter().take(step).for_each(|key| shadow::settle(self, &table, key).unwrap());
                if keys.is_empty() {
                    let obsolete = shadow::obsolete(&table);
                    self.keys.retain(|key, _| !obsolete.iter().any(|range| range.contains(key)));
                    self.enter(TableState::Ready);
                }
            }
            _ => {}
        }
    }

    /// Deletes all rows, which must leave no index entries or groups.
    pub fn assert_nothing_leaks(&mut self) {
        while self.table.state != TableState::Ready {
            self.advance();
        }
        let table = self.table.clone();
        let schema = self.declaration();
        for key in self.rows_with(ROWS) {
            let row = Row::decode(&table, &self.keys[&key]).unwrap();
            let key = ["tag", "id"].map(|name| row.get(name).clone());
            self.execute(&schema, Operation::Delete, &key).unwrap();
        }
        assert_eq!(self.keys, [].into());
    }

    fn random_schema(&mut self, fields_min: usize) -> Schema {
        let mut schema = Schema { version: self.table.version, ..self.full.clone() };
        schema.fields.truncate(fields_min + self.below(schema.fields.len() + 1 - fields_min));
        schema.fields[PRICE].ty = self.table.fields[PRICE].ty.clone();
        let is_valid = |it: &Index| it.fields.iter().all(|it| field(&schema.fields, it).is_ok());
        schema.indexes.retain(|index| is_valid(index) && self.below(3) == 0);
        schema.indexes.truncate(INDEXES_MAX);
        schema
    }

    fn start(&mut self, schema: Schema, factor: i128) {
        if self.table.state != TableState::Ready {
            return;
        }
        match evolve::plan(Some(&self.table), &schema).unwrap().target {
            Some(target) if self.table.needs_copy(&target) => {
                self.store(self.table.copying_to(target));
                self.job = Some(Job { schema, factor, uncopied: self.rows_with(ROWS) });
            }
            target => {
                target.into_iter().for_each(|target| self.switch(target));
                self.declarations.push(schema);
            }
        }
    }

    fn copy_some(&mut self, step: usize) {
        let mut job = self.job.take().unwrap();
        let is_first_pass = !job.uncopied.is_empty();
        let mut keys = job.uncopied.split_off(job.uncopied.len().saturating_sub(step));
        if !is_first_pass {
            keys.extend(self.rows_with(MARKERS).into_iter().take(step));
        }
        for key in &keys {
            if let Err(error) = self.copy(&job, key) {
                return self.fail(&job, &error);
            }
            if !is_first_pass {
                self.keys.remove(&layout::sibling(ITEM, MARKERS, key));
            }
        }
        let state = self.table.state;
        match state {
            TableState::Draining if keys.is_empty() => return self.commit(job),
            TableState::Draining if self.below(4) == 0 => self.enter(TableState::Copying),
            TableState::Copying if !is_first_pass && self.below(2) == 0 => {
                self.enter(TableState::Draining);
            }
            _ => {}
        }
        self.job = Some(job);
    }

    fn copy(&mut self, job: &Job, key: &[u8]) -> Result<(), TableError> {
        let table = self.table.clone();
        let target = table.target.as_deref().unwrap();
        let row = self.keys.get(key).map(|stored| {
            let mut entries = Row::decode(&table, stored).unwrap().into_entries();
            if let Some(previous) = &job.schema.previous {
                entries.truncate(previous.fields.len());
                if let Value::Integer(price) = &mut entries[PRICE].1 {
                    *price = 1 + job.factor * *price;
                }
            }
            Row::new(target, entries)
        });
        shadow::copy(self, target, key, row.transpose()?.as_ref())
    }

    /// Abandons a change, which must be impossible in the model too.
    fn fail(&mut self, job: &Job, error: &TableError) {
        self.change("BEGIN", &[]);
        let next = self.table.entering(TableState::Switching);
        assert!(!self.change_model(&next, Some(job)), "a valid change failed: {error}");
        self.change("ROLLBACK", &[]);
        let migrates = job.schema.previous.is_some();
        self.has_failed |= migrates;
        let situation = match error.kind() {
            TableErrorKind::Duplicate if migrates => "duplicate in a migration",
            TableErrorKind::Duplicate => "duplicate in a build",
            _ => "overflow in a migration",
        };
        self.reach(situation, true);
        self.enter(TableState::Cleaning);
    }

    fn commit(&mut self, job: Job) {
        let next = self.table.entering(TableState::Switching);
        assert!(self.change_model(&next, Some(&job)), "an invalid change succeeded");
        self.store(next);
        let migrates = job.schema.previous.is_some();
        self.reach(if migrates { "completed migration" } else { "completed build" }, true);
        self.reach("corrected migration", migrates && self.has_failed);
        if migrates {
            self.has_failed = false;
            for outdated in std::mem::take(&mut self.declarations) {
                self.table.admit(&outdated).unwrap_err();
            }
        }
        self.declarations.push(job.schema);
    }

    /// Gives the model the schema `next`. Returns false if its rows violate that schema.
    fn change_model(&self, next: &Descriptor, job: Option<&Job>) -> bool {
        for old in unique_indexes(&self.table) {
            self.change(&format!("DROP INDEX {}", old.name), &[]);
        }
        if let Some(Job { schema: Schema { previous: Some(previous), .. }, factor, .. }) = job {
            self.change(&format!("UPDATE t SET price = 1 + {factor} * price"), &[]);
            for field in &self.full.fields[previous.fields.len()..] {
                let reset = format!("UPDATE t SET {} = ?", field.name);
                self.change(&reset, &[field.default_value().unwrap()]);
            }
        }
        let (min, max) = next.fields[PRICE].ty.required().integers().unwrap().into_inner();
        let outside = format!("SELECT id FROM t WHERE price NOT BETWEEN {min} AND {max}");
        self.query(&outside, &[]).is_empty()
            && unique_indexes(next).all(|index| self.create_unique(index))
    }

    /// Returns the keys of the rows that have a key in this part of the table.
    fn rows_with(&self, part: &str) -> Vec<Vec<u8>> {
        let keys = self.keys.keys().filter(|key| key.starts_with(&layout::prefix(ITEM, part)));
        keys.map(|key| layout::sibling(ITEM, ROWS, key)).collect()
    }

    fn switch(&mut self, next: Descriptor) {
        assert!(self.change_model(&next, None));
        self.store(next);
    }

    fn enter(&mut self, state: TableState) {
        self.store(self.table.entering(state));
    }

    fn store(&mut self, next: Descriptor) {
        self.table = Descriptor::decode(ITEM, &next.encode()).unwrap().into();
    }
}
