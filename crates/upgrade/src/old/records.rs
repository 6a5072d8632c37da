//! The ledger of format 2, whose records have version 1. Kinds that only got optional fields since then use today's types.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Entry,
    merkle::Frontier,
    record::{Assertion, Collection, Erasure, Evaluation, Format, Kind, Promotion, Service, View},
};
use lineate_types::{Hash, Hasher, Name, TimestampUs};
use minicbor::{Decode, Decoder, Encode, Encoder, decode};

use crate::{Error, Result};

/// The records in log order.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) records: Vec<(Entry, Record)>,
    pub(crate) tree: Frontier,
    /// The commitments to erased texts.
    pub(crate) erased: BTreeSet<Commitment>,
    /// The record of the last promotion, by project, model and alias.
    pub(crate) promotions: BTreeMap<(Name, Name, Name), Hash>,
    places: BTreeMap<Hash, usize>,
    /// The records of the versions of each view, service, training set and model.
    versions: BTreeMap<(Kind, Name, Name), BTreeMap<u32, Hash>>,
}

/// Defines the enum of all kinds, with its codec.
macro_rules! records {
    ($($kind:ident),*) => {
        /// A record of any kind.
        #[derive(Debug, Clone)]
        pub(crate) enum Record {
            $($kind($kind)),*
        }

        impl Record {
            fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind),*
                }
            }

            fn encode(&self) -> Vec<u8> {
                let mut encoder = Encoder::new(Vec::new());
                let envelope = encoder.map(3).and_then(|map| map.u8(0)?.u8(1)?.u8(1)?.encode(self.kind())?.u8(2));
                let written = envelope.and_then(|map| match self {
                    $(Self::$kind(fields) => map.encode(fields)),*
                });
                written.expect("invariant: writing to a Vec cannot fail");
                encoder.into_writer()
            }

            fn decode(bytes: &[u8]) -> Result<Self, decode::Error> {
                let mut decoder = Decoder::new(bytes);
                // The envelope is not checked here. The record is encoded again and compared with its id.
                decoder.map()?;
                (0..3).try_for_each(|_| decoder.skip())?;
                let kind = decoder.decode()?;
                decoder.skip()?;
                match kind {
                    $(Kind::$kind => decoder.decode().map(Self::$kind),)*
                    _ => Err(decode::Error::message("format 2 has no such kind")),
                }
            }
        }
    };
}

records!(
    Source, View, Service, Load, Seal, Dataset, Run, Model, Evaluation, Promotion, Assertion, Collection,
    Erasure
);

/// A file that was loaded.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Source {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) physical: Hash,
    #[n(2)]
    pub(crate) bytes: u64,
    #[n(3)]
    pub(crate) rows: u64,
    #[n(4)]
    pub(crate) format: Format,
    #[n(5)]
    pub(crate) path: Commitment,
}

/// A bulk load.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Load {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) view: Hash,
    #[n(2)]
    pub(crate) sources: Vec<Hash>,
    #[n(3)]
    pub(crate) number: u64,
    #[n(4)]
    pub(crate) rows: u64,
    #[n(5)]
    pub(crate) tombstones: u64,
    #[n(6)]
    pub(crate) logical: Hash,
    #[n(7)]
    pub(crate) segments: BTreeSet<LoadSegment>,
    #[n(8)]
    pub(crate) commit_time: TimestampUs,
    #[n(9)]
    pub(crate) principal: Commitment,
}

/// A segment that a load wrote.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub(crate) struct LoadSegment {
    #[n(0)]
    pub(crate) shard: u16,
    #[n(1)]
    pub(crate) physical: Hash,
    #[n(2)]
    pub(crate) rows: u64,
}

/// Streamed rows of one shard.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Seal {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) view: Hash,
    #[n(2)]
    pub(crate) shard: u16,
    #[n(3)]
    pub(crate) first_commit: TimestampUs,
    #[n(4)]
    pub(crate) last_commit: TimestampUs,
    #[n(5)]
    pub(crate) rows: u64,
    /// The rows of each writer.
    #[n(6)]
    pub(crate) writers: BTreeMap<u64, u64>,
    #[n(7)]
    pub(crate) logical: Hash,
    #[n(8)]
    pub(crate) physical: Hash,
    #[n(9)]
    pub(crate) earlier_views: Option<BTreeSet<Hash>>,
}

/// A version of a training set.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Dataset {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) name: Name,
    #[n(2)]
    pub(crate) version: u32,
    #[n(3)]
    pub(crate) service: Hash,
    #[n(4)]
    pub(crate) views: BTreeSet<Hash>,
    #[n(5)]
    pub(crate) spine: Spine,
    #[n(6)]
    pub(crate) mode: Option<String>,
    #[n(7)]
    pub(crate) snapshot: TimestampUs,
    #[n(8)]
    pub(crate) contract_version: u32,
    #[n(9)]
    pub(crate) inputs: BTreeSet<Hash>,
    #[n(10)]
    pub(crate) rows: u64,
    #[n(11)]
    pub(crate) columns: Vec<Column>,
    #[n(12)]
    pub(crate) files: Vec<File>,
    #[n(13)]
    pub(crate) principal: Commitment,
}

/// The labels of a training set.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Spine {
    #[n(0)]
    pub(crate) columns: Vec<SpineColumn>,
    #[n(1)]
    pub(crate) physical: Hash,
    #[n(2)]
    pub(crate) rows: u64,
    #[n(3)]
    pub(crate) time_column: String,
}

/// A column of the labels.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SpineColumn {
    #[n(0)]
    pub(crate) name: String,
    #[n(1)]
    pub(crate) logical: Hash,
}

/// A column of a training set.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Column {
    #[n(0)]
    pub(crate) name: String,
    #[n(1)]
    pub(crate) data_type: String,
    #[n(2)]
    pub(crate) logical: Hash,
}

/// A file of a training set.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct File {
    #[n(0)]
    pub(crate) physical: Hash,
    #[n(1)]
    pub(crate) bytes: u64,
    #[n(2)]
    pub(crate) rows: u64,
}

/// The run that made a model. No command set its times, fields 6 and 7.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Run {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) job: Name,
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(crate) run: [u8; 16],
    #[n(3)]
    pub(crate) inputs: BTreeSet<Hash>,
    #[n(4)]
    pub(crate) code: Option<Commitment>,
    /// Ascending by name.
    #[n(5)]
    pub(crate) parameters: Vec<(String, Commitment)>,
    #[n(8)]
    pub(crate) principal: Commitment,
}

/// A version of a model.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Model {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) name: Name,
    #[n(2)]
    pub(crate) version: u32,
    #[n(3)]
    pub(crate) run: Hash,
    #[n(4)]
    pub(crate) artifact: Option<Artifact>,
    #[n(5)]
    pub(crate) principal: Commitment,
}

/// The file of a model.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Artifact {
    #[n(0)]
    pub(crate) physical: Hash,
    #[n(1)]
    pub(crate) bytes: u64,
}

impl Record {
    pub(super) fn id(&self) -> Hash {
        let mut hasher = Hasher::new_derive_key(&format!("lineate 2026 record {} v1", self.kind().as_str()));
        hasher.update(&self.encode());
        Hash::finish(&hasher)
    }

    fn name(&self) -> Option<(&Name, &Name, u32)> {
        match self {
            Self::View(View { project, name, version, .. })
            | Self::Service(Service { project, name, version, .. })
            | Self::Dataset(Dataset { project, name, version, .. })
            | Self::Model(Model { project, name, version, .. }) => Some((project, name, *version)),
            _ => None,
        }
    }

    /// Returns the project and the principal, if this kind has one.
    fn origin(&self) -> (&Name, Option<Commitment>) {
        match self {
            Self::Source(Source { project, .. })
            | Self::View(View { project, .. })
            | Self::Service(Service { project, .. })
            | Self::Seal(Seal { project, .. })
            | Self::Collection(Collection { project, .. }) => (project, None),
            Self::Load(Load { project, principal, .. })
            | Self::Dataset(Dataset { project, principal, .. })
            | Self::Run(Run { project, principal, .. })
            | Self::Model(Model { project, principal, .. })
            | Self::Evaluation(Evaluation { project, principal, .. })
            | Self::Promotion(Promotion { project, principal, .. })
            | Self::Assertion(Assertion { project, principal, .. })
            | Self::Erasure(Erasure { project, principal, .. }) => (project, Some(*principal)),
        }
    }
}

impl Ledger {
    /// Adds a record, unless it exists. Returns its id.
    pub(super) fn append(&mut self, record: Record, commit_time: TimestampUs) -> Hash {
        let (id, kind) = (record.id(), record.kind());
        if self.places.contains_key(&id) {
            return id;
        }
        if let Some((project, name, version)) = record.name() {
            self.versions.entry((kind, project.clone(), name.clone())).or_default().insert(version, id);
        }
        if let Record::Erasure(erasure) = &record {
            self.erased.extend(&erasure.texts);
        }
        if let Record::Promotion(Promotion { alias, model, .. }) = &record
            && let Some(Record::Model(Model { project, name, .. })) = self.record(model)
        {
            self.promotions.insert((project.clone(), name.clone(), alias.clone()), id);
        }
        let entry = Entry::new(self.records.len() as u64, kind, id, commit_time);
        self.tree.append(entry.leaf());
        self.places.insert(id, self.records.len());
        self.records.push((entry, record));
        id
    }

    /// Adds the next stored entry.
    ///
    /// # Errors
    /// The entry is not the next one, or not that of the record.
    pub(super) fn restore(&mut self, entry: &[u8], record: &[u8]) -> Result<()> {
        let entry = Entry::decode(entry)?;
        let what = format!("ledger entry {}", entry.seq);
        self.append(Record::decode(record).map_err(|cause| Error::corrupt(&what, cause))?, entry.commit_time);
        match self.records.last() {
            Some((last, _)) if *last == entry => Ok(()),
            _ => Err(Error::corrupt(what, "its record or its sequence number does not match")),
        }
    }

    pub(crate) fn record(&self, id: &Hash) -> Option<&Record> {
        self.records.get(*self.places.get(id)?).map(|(_, record)| record)
    }

    /// Returns the position of a record in the log.
    pub(crate) fn place(&self, id: &Hash) -> Option<usize> {
        self.places.get(id).copied()
    }

    /// Returns the record of a version of a name.
    pub(crate) fn version(&self, kind: Kind, project: &Name, name: &Name, version: u32) -> Option<Hash> {
        self.versions.get(&(kind, project.clone(), name.clone()))?.get(&version).copied()
    }

    /// Returns the newest version of a name, or 0 if there is none.
    pub(super) fn newest(&self, kind: Kind, project: &Name, name: &Name) -> u32 {
        let versions = self.versions.get(&(kind, project.clone(), name.clone()));
        versions.and_then(BTreeMap::last_key_value).map_or(0, |(version, _)| *version)
    }

    /// Returns the record of the model that an alias points to.
    pub(crate) fn promoted(&self, promotion: &Hash) -> Option<Hash> {
        match self.record(promotion)? {
            Record::Promotion(promotion) => Some(promotion.model),
            _ => None,
        }
    }

    /// Returns the project of a record. For an agent, that of its first record.
    pub(super) fn project_of(&self, node: &Hash) -> Option<Name> {
        let mut records = self.records.iter().map(|(_, record)| record);
        let record =
            self.record(node).or_else(|| records.find(|record| record.origin().1 == Some(Commitment(*node))));
        record.map(|record| record.origin().0.clone())
    }
}
