//! Schema changes, which are gradual in the table and immediate in the model.
//!
//! The exception is a unique index that is incomplete. Its model is a partial index on the rows
//! that were written since it was added.

use aspen_tables::TableErrorKind;
use aspen_tables::descriptor::{Descriptor, IndexState};
use aspen_tables::evolve::{self, Work};
use aspen_tables::guest::Operation;
use aspen_tables::row::{Row, epoch_of};
use aspen_tables::schema::{Index, IndexKind, Previous, Schema, field};
use aspen_tables::types::Type;
use aspen_tables::write::replace;

use crate::world::{FIELDS_MIN, PRICE, World, migrated};

impl World {
    /// Registers another declaration of the current version.
    pub fn deploy(&mut self) {
        let least = self.full.previous.as_ref().map_or(FIELDS_MIN, |it| it.fields.len());
        let mut schema = self.full.clone();
        schema.fields.truncate(least + self.below(schema.fields.len() + 1 - least));
        let is_valid = |it: &Index| it.fields.iter().all(|it| field(&schema.fields, it).is_ok());
        schema.indexes.retain(|index| is_valid(index) && self.below(2) == 0);
        // Stay within the limit on the indexes that await deletion.
        while self.table.indexes.iter().any(|it| self.table.index(&it.index.name) != Some(it))
            && self.table.indexes.len() > 5
        {
            self.advance();
        }
        while let Some(next) = evolve::register(Some(&self.table), &schema, "t").unwrap() {
            self.store(next);
        }
        self.declarations.push(schema);
    }

    /// Starts a migration that changes the type and value of one field and may discard others.
    pub fn migrate(&mut self) {
        if self.table.migration.is_some() {
            return;
        }
        let kept = FIELDS_MIN + self.below(self.table.fields.len() + 1 - FIELDS_MIN);
        let discarded = self.full.fields[kept..].to_vec();
        let is_affected = |it: &Index| it.fields.iter().any(|it| field(&discarded, it).is_ok());
        if let Some(next) = self.table.drop_indexes(|it| is_affected(&it.index)) {
            self.store(next);
        }
        let Schema { version, fields, previous, .. } = &mut self.full;
        *previous =
            Some(Previous { fields: fields[..kept].into(), export: "aspen-migrate".into() });
        *version += 1;
        fields[PRICE].ty =
            Type::Option(if *version % 2 == 0 { Type::S64 } else { Type::S32 }.into());
        let outdated = std::mem::take(&mut self.declarations);
        self.deploy();
        for schema in outdated {
            assert_eq!(self.table.admit(&schema).unwrap_err().kind(), TableErrorKind::Schema);
        }
        self.change("UPDATE t SET price = 1 - price", &[]).unwrap();
        for field in discarded {
            let reset = format!("UPDATE t SET {} = ?", field.name);
            self.change(&reset, &[field.default_value().unwrap()]).unwrap();
        }
    }

    pub fn drop_index(&mut self) {
        let at = self.below(self.full.indexes.len());
        if let Some(next) = self.table.drop_indexes(|it| it.index == self.full.indexes[at]) {
            self.store(next);
        }
    }

    /// Does a part of the pending work.
    pub fn advance(&mut self) {
        let Some((work, next)) = self.table.next_step() else { return };
        match work {
            Work::Delete(prefixes) => {
                self.keys.retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
            }
            Work::Backfill(epoch) => {
                let mut keys = self.row_keys();
                keys.retain(|key| epoch_of(&self.keys[key]) < Some(epoch));
                let step = 1 + self.below(12);
                if !keys.iter().take(step).all(|key| self.rewrite(key)) {
                    self.reach("duplicate in a build", true);
                    let undo = self.table.drop_indexes(|it| {
                        it.state == IndexState::Building && it.index.kind == IndexKind::Unique
                    });
                    return self.store(undo.unwrap());
                } else if keys.len() > step {
                    return;
                }
                self.reach("completed build", self.table.migration.is_none());
                self.reach("completed migration", self.table.migration.is_some());
            }
        }
        self.store(next);
    }

    /// Deletes all rows, which must leave no index entries or groups.
    pub fn assert_nothing_leaks(&mut self) {
        let (table, schema) = (self.table.clone(), self.declaration());
        for key in self.row_keys() {
            let row = Row::decode(&table, &self.keys[&key]).unwrap();
            let key = ["tag", "id"].map(|name| row.get(name).clone());
            self.execute(&schema, Operation::Delete, &key).unwrap();
        }
        self.change("DELETE FROM t", &[]);
        while self.table.next_step().is_some() {
            self.advance();
        }
        assert_eq!(self.keys, [].into());
    }

    fn row_keys(&self) -> Vec<Vec<u8>> {
        self.keys.keys().filter(|key| key.starts_with(b"@table/t/row/")).cloned().collect()
    }

    /// Brings a row up to date. Returns false if it is a duplicate.
    fn rewrite(&mut self, key: &[u8]) -> bool {
        let (table, schema) = (self.table.clone(), self.declaration());
        let before = Row::decode(&table, &self.keys[key]).unwrap();
        let mut values: Vec<_> = before.clone().into_entries().into_iter().map(|it| it.1).collect();
        if let Some(migration) = table.migration_for(before.epoch) {
            values = migrated(&schema, values[..migration.function.fields.len()].into());
        }
        let update = format!("UPDATE t SET epoch = {} WHERE tag = ? AND id = ?", table.epoch);
        let expected = self.change(&update, &values[..2]).ok_or(TableErrorKind::Duplicate);
        let after = Row::new(&table, table.fields.iter().map(|it| &it.name).zip(values)).unwrap();
        let result = replace(self, key, Some(&before), Some(&after));
        assert_eq!(result.map(|()| 1).map_err(|error| error.kind()), expected);
        expected.is_ok()
    }

    fn store(&mut self, next: Descriptor) {
        for old in self.table.maintained().filter(|it| it.index.kind == IndexKind::Unique) {
            self.change(&format!("DROP INDEX {}{}", old.index.name, old.since), &[]);
        }
        for new in next.maintained().filter(|it| it.index.kind == IndexKind::Unique) {
            let (Index { name, fields, global, .. }, since) = (&new.index, new.since);
            let columns = format!("{}{}", if *global { "" } else { "tag, " }, fields.join(", "));
            let oldest = if new.state == IndexState::Readable { 0 } else { since };
            let create = format!(
                "CREATE UNIQUE INDEX {name}{since} ON t ({columns}) WHERE epoch >= {oldest}"
            );
            self.change(&create, &[]).expect("a unique index has no duplicates");
        }
        self.table = Descriptor::decode("t", &next.encode()).unwrap().into();
    }
}
