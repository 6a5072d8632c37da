//! The rows that must not be written because their entity keys were erased (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! The state knows an erased key only by its tag, a hash with the secret of the store. So every writer computes the tags of their
//! keys, if anything was ever erased, and leaves those rows out. Its command says which erasures it knew, and is refused if there are
//! others.

use std::{cell::LazyCell, sync::Arc};

use arrow::{
    array::{Array, AsArray, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::TimestampMicrosecondType,
};
use lineate_segment::{
    run::EncodedKeys,
    schema::{COMMIT_TIME_COLUMN, ViewSchema},
};
use lineate_state::{
    catalog::Catalog,
    rows::{ErasedKey, ExclusionState, KeyTags, RowErasure, RowErasures},
};
use lineate_types::{EventIdentity, Hash, Name, Notice, NoticeCode, TimestampUs, ViewDefinition};

use crate::{
    Result,
    foreign_keys::{ForeignKey, ForeignKeyCache, SecondKey},
    replica::Replica,
};

/// The erasures of rows at some time.
#[derive(Clone)]
pub struct ErasedKeys {
    erasures: Arc<RowErasures>,
    /// The secret of the store. `None` if nothing was erased.
    secret: Option<[u8; 32]>,
    /// See [`Self::at_any_time`].
    ignores_times: bool,
}

/// The erased keys of an entity at some time.
#[derive(Clone)]
pub struct ErasedEntities {
    erasures: Arc<RowErasures>,
    /// `None` if nothing was erased.
    tags: Option<KeyTags>,
    /// If it is for the rows of a view: the foreign keys of the view, with the tags of their entities.
    foreign_keys: Vec<(ForeignKey, KeyTags)>,
    /// See [`ErasedKeys::at_any_time`].
    ignores_times: bool,
    /// Whether it is for a view of events, whose created times show that they are old.
    has_events: bool,
}

impl ForeignKey {
    /// Like [`Replica::foreign_keys`], in a catalog that need not be applied.
    pub fn all_in(catalog: &Catalog, view: &ViewDefinition) -> Arc<[Self]> {
        ForeignKeyCache::default().get(catalog, view)
    }
}

impl Replica {
    /// The foreign keys of a view's history. Locks the definitions.
    pub fn foreign_keys(&self, view: &ViewDefinition) -> Arc<[ForeignKey]> {
        self.foreign_key_cache.get(self.meta().catalog(), view)
    }

    /// Whether an erasure by a foreign key also takes the versions of a view's events that the erased ones have replaced. Locks the
    /// definitions.
    pub fn erases_replaced_versions(&self, view: &ViewDefinition) -> bool {
        let Some(EventIdentity::Columns(ids)) = &view.identity else { return false };
        let fixed: Vec<&str> = view.keys.iter().map(|key| &key.name).chain(ids).map(Name::as_str).collect();
        let foreign_keys = self.foreign_keys(view);
        let can_change = foreign_keys
            .iter()
            .flat_map(|key| key.fields())
            .any(|field| !fixed.contains(&field.name().as_str()));
        // Under another identity, the same rows can be events of their own.
        let disagrees = |other: &ViewDefinition| {
            other.history == view.history && other.identity.is_some() && other.identity != view.identity
        };
        let meta = self.meta();
        can_change && !meta.catalog().views().any(disagrees)
    }

    /// Until this process ends, also finds rows by the second keys of the store from which this one is being restored.
    pub fn inherit_second_keys(&self, keys: Vec<SecondKey>) {
        self.foreign_key_cache.inherit(keys);
    }

    /// The erasures that are known now, for a command of the leader.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub async fn erased_keys(&self) -> Result<ErasedKeys> {
        let erasures = self.rows().erasures().clone();
        let secret = if erasures.begun() == 0 { None } else { Some(self.commands.agents.secret().await?) };
        Ok(ErasedKeys { erasures, secret, ignores_times: false })
    }

    /// As [`Self::erased_keys`], on any node. Reads from disk unless this node led before, or nothing was erased.
    ///
    /// # Errors
    /// Returns an error if the secret of the store cannot be read at the moment.
    pub fn read_erased_keys(&self) -> Result<ErasedKeys> {
        let erasures = self.rows().erasures().clone();
        let secret = if erasures.begun() == 0 { None } else { Some(self.known_secret()?) };
        Ok(ErasedKeys { erasures, secret, ignores_times: false })
    }

    /// Returns a function from a project and an entity to the tags of its keys, on any node. May read from disk.
    ///
    /// # Errors
    /// The secret of the store cannot be read at the moment.
    pub fn key_tagger(&self) -> Result<impl Fn(&Name, &Name) -> KeyTags + use<>> {
        let secret = self.known_secret()?;
        Ok(move |project: &Name, entity: &Name| KeyTags::of_entity(&secret, project, entity))
    }

    /// The tags of an entity's keys, to erase some.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub async fn key_tags(&self, project: &Name, entity: &Name) -> Result<KeyTags> {
        Ok(KeyTags::of_entity(&self.commands.agents.secret().await?, project, entity))
    }
}

impl ErasedKeys {
    /// With `ignores_times`, no new row of an erased key may be written, because it can be older than its event time.
    #[must_use]
    pub fn at_any_time(&self, ignores_times: bool) -> Self {
        Self { ignores_times, ..self.clone() }
    }

    /// The erasures.
    pub fn erasures(&self) -> &RowErasures {
        &self.erasures
    }

    /// Whether a running erasure may still take replaced versions from a view. They do not have the erased key, so a task that copies the
    /// view now cannot leave them out.
    pub fn may_take_replaced_versions(&self, replica: &Replica, view: &ViewDefinition) -> bool {
        // An erasure before a placeholder only waits for lost segments.
        let placeholder = self.erasures.last_placeholder();
        self.erasures
            .unfinished()
            .any(|(number, erasure)| number > placeholder && erasure.rows_gone.is_none())
            && replica.erases_replaced_versions(view)
    }

    /// The erased keys of an entity.
    pub fn of_entity(&self, project: &Name, entity: &Name) -> ErasedEntities {
        let tags = self.secret.map(|secret| KeyTags::of_entity(&secret, project, entity));
        ErasedEntities {
            erasures: self.erasures.clone(),
            tags,
            foreign_keys: Vec::new(),
            ignores_times: self.ignores_times,
            has_events: false,
        }
    }

    /// The erased keys that rows of a view can have: those of its entity, and those to which its foreign keys refer.
    pub fn of_view(&self, replica: &Replica, view: &ViewDefinition) -> ErasedEntities {
        match self.secret {
            None => self.of_entity(&view.project, &view.entity),
            Some(_) => self.of_view_with(view, &replica.foreign_keys(view)),
        }
    }

    /// Like [`Self::of_view`], if the view has these foreign keys.
    pub fn of_view_with(&self, view: &ViewDefinition, foreign_keys: &[ForeignKey]) -> ErasedEntities {
        let own = self.of_entity(&view.project, &view.entity);
        let Some(secret) = &self.secret else { return own };
        let with_tags =
            |key: &ForeignKey| (key.clone(), KeyTags::of_entity(secret, &key.project, &key.entity));
        let foreign_keys = foreign_keys.iter().map(with_tags).collect();
        ErasedEntities { foreign_keys, has_events: view.identity.is_some(), ..own }
    }
}

impl ErasedEntities {
    /// Returns which rows of a key one erasure covers. `None` if none.
    pub fn in_erasure(&self, erasure: u64, key: &[u8]) -> Option<ErasedKey> {
        let (erasure, tags) = (self.erasures.get(erasure)?, self.tags.as_ref()?);
        // A tag does not say which entity it is of, so every erasure counts. Each of its keys covers all rows from before it.
        if key == ForeignKey::ANY {
            return erasure.key(erasure.keys.keys().find(|tag| **tag != RowErasure::NO_KEY)?);
        }
        erasure.key(&tags.of(key))
    }

    /// The erasures that had a key.
    pub fn erasures_of(&self, key: &[u8]) -> Vec<u64> {
        let tag = self.tags.as_ref().map(|tags| tags.of(key));
        let Some(tag) = tag.filter(|tag| self.erasures.key(tag).is_some()) else { return Vec::new() };
        let has_key = |number: &u64| self.erasures.get(*number).is_some_and(|one| one.key(&tag).is_some());
        (1..=self.erasures.begun()).filter(has_key).collect()
    }

    /// Returns which rows of a key are erased. `None` if none are.
    pub fn get(&self, key: &[u8]) -> Option<ErasedKey> {
        self.erasures.key(&self.tags.as_ref()?.of(key)).copied()
    }

    /// The tag of a key, if anything was ever erased.
    pub fn tag_of(&self, key: &[u8]) -> Option<Hash> {
        self.tags.as_ref().map(|tags| tags.of(key))
    }

    /// The position, the tag and the erasure for each erased key and foreign key of canonical rows, whatever their times.
    ///
    /// # Errors
    /// A key is too long.
    pub fn mentions(
        &self,
        rows: &RecordBatch,
        schema: &ViewSchema,
    ) -> lineate_segment::Result<Vec<(usize, Hash, ErasedKey)>> {
        let Some(own_tags) = &self.tags else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        let mut note =
            |row: usize, tag: Hash| found.extend(self.erasures.key(&tag).map(|erased| (row, tag, *erased)));
        for (row, key) in EncodedKeys::of(rows, schema)?.iter().enumerate() {
            note(row, own_tags.of(key.bytes));
        }
        for (foreign_key, tags) in &self.foreign_keys {
            foreign_key.visit(rows, |row, key| note(row, tags.of(key)))?;
        }
        Ok(found)
    }

    /// Leaves out the canonical rows that must not be written. Returns the others, and how many were left out.
    ///
    /// # Errors
    /// A key is too long.
    pub fn leave_out(
        &self,
        rows: RecordBatch,
        schema: &ViewSchema,
    ) -> lineate_segment::Result<(RecordBatch, u64)> {
        match self.staying(&rows, schema)? {
            None => Ok((rows, 0)),
            Some(stays) => Ok((filter_record_batch(&rows, &stays)?, stays.false_count() as u64)),
        }
    }

    /// Like [`notice_of_erased`], and warns if the rows can be corrections of events that had other second keys.
    pub fn notice(&self, view: &ViewDefinition, file: &str, rows: u64) -> Option<Notice> {
        let mut notice = notice_of_erased(file, rows)?;
        if !self.foreign_keys.is_empty() && matches!(view.identity, Some(EventIdentity::Columns(_))) {
            notice.message.push(
                "; if one moves an event to an erased second key, the earlier version still counts, so delete that event",
            );
        }
        Some(notice)
    }

    /// Marks the canonical rows that may be written. Returns `None` if all may.
    ///
    /// # Errors
    /// A key is too long.
    pub fn staying(
        &self,
        rows: &RecordBatch,
        schema: &ViewSchema,
    ) -> lineate_segment::Result<Option<BooleanArray>> {
        if self.tags.is_none() {
            return Ok(None);
        }
        let keys = EncodedKeys::of(rows, schema)?;
        let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        // A created time that follows from a delay is never before the event time, so only a stated one can make a difference.
        let created = schema.created_time().filter(|_| self.has_events);
        let created =
            created.map(|position| rows.column(position).as_primitive::<TimestampMicrosecondType>());
        let covers = |erased: &ErasedKey, row: usize| {
            self.ignores_times
                || erased.covers_late(TimestampUs(times.value(row)))
                || created
                    .is_some_and(|times| times.is_valid(row) && erased.follows(TimestampUs(times.value(row))))
        };
        let stays = keys
            .iter()
            .enumerate()
            .map(|(row, key)| !self.get(key.bytes).is_some_and(|erased| covers(&erased, row)));
        let mut stays: Vec<bool> = stays.collect();
        self.unmark_referring(rows, &mut stays, covers)?;
        Ok(stays.contains(&false).then(|| stays.into()))
    }

    /// Leaves out the stored rows that are erased because of a foreign key. They must have their commit times.
    ///
    /// # Errors
    /// A time is missing.
    pub fn without_referring(
        &self,
        stored: &RecordBatch,
        view: &ViewDefinition,
    ) -> lineate_segment::Result<RecordBatch> {
        if self.foreign_keys.is_empty() {
            return Ok(stored.clone());
        }
        let times = |name: &str| {
            let column = stored.column_by_name(name);
            let times = column.and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
            times.ok_or_else(|| lineate_segment::Error::Invalid(format!("column `{name}` has no times")))
        };
        let (events, commits) = (times(view.event_time.as_str())?, times(COMMIT_TIME_COLUMN)?);
        let mut stays = vec![true; stored.num_rows()];
        self.unmark_referring(stored, &mut stays, |erased, row| {
            erased.covers(TimestampUs(events.value(row)), TimestampUs(commits.value(row)))
        })?;
        Ok(filter_record_batch(stored, &BooleanArray::from(stays))?)
    }

    /// Clears the marks of the rows that have an erased key in a foreign key, if its erasure `covers` the row.
    fn unmark_referring(
        &self,
        rows: &RecordBatch,
        marks: &mut [bool],
        covers: impl Fn(&ErasedKey, usize) -> bool,
    ) -> lineate_segment::Result<()> {
        let of_any_key = LazyCell::new(|| self.of_any_key());
        for (foreign_key, tags) in &self.foreign_keys {
            let is_for_good = LazyCell::new(|| self.keeps_out_any_key(foreign_key));
            let may_be_erased = |row: usize| {
                of_any_key
                    .is_some_and(|erased| covers(&ErasedKey { is_for_good: *is_for_good, ..erased }, row))
            };
            // Searching is slow, and most messages are newer than all erasures.
            if foreign_key.is_in_messages() && !(0..rows.num_rows()).any(may_be_erased) {
                continue;
            }
            foreign_key.visit(rows, |row, key| {
                let is_erased = match key == ForeignKey::ANY {
                    true => may_be_erased(row),
                    false => self.erasures.key(&tags.of(key)).is_some_and(|erased| covers(erased, row)),
                };
                if let Some(mark) = marks.get_mut(row) {
                    *mark &= !is_erased;
                }
            })?;
        }
        Ok(())
    }

    /// Whether a key of the entity to which a foreign key refers is kept out. Reads all keys that were erased for good.
    fn keeps_out_any_key(&self, foreign_key: &ForeignKey) -> bool {
        let mut kept_out = self.erasures.exclusions().filter(|key| key.state == ExclusionState::KeptOut);
        kept_out.any(|key| (&key.project, &key.entity) == foreign_key.entity())
    }

    /// Returns up to which times rows are erased of at least one key, of any entity. Reads all tags.
    fn of_any_key(&self) -> Option<ErasedKey> {
        let keys = self.erasures.keys().filter(|(tag, _)| **tag != RowErasure::NO_KEY);
        keys.map(|(_, erased)| *erased).reduce(|one, other| ErasedKey {
            until: one.until.max(other.until),
            began: one.began.max(other.began),
            is_for_good: false,
        })
    }
}

/// Says how many rows of a file were left out because of erasures; `None` if none were.
pub fn notice_of_erased(file: &str, rows: u64) -> Option<Notice> {
    // The message is the same for each batch of a push, so that clients can add up the rows.
    (rows > 0).then(|| {
        Notice::new(
            NoticeCode::Erased,
            "rows were left out, because those of these entities up to this time were erased",
        )
        .in_file(file)
        .with_rows(rows)
    })
}
