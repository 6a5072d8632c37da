//! Records: the nodes of the lineage graph. Each contains the ids of its inputs.
//!
//! A record is a canonical CBOR map `{0: version, 1: kind, 2: fields}`. Its id is the BLAKE3 of these bytes in the
//! domain of its kind (`docs/formats/record.md`). Since inputs are identified by their ids, the id of a record commits
//! to its whole ancestry. Later information, such as an owner, an approval or an evaluation, is a separate record.
//!
//! Deliberately absent: personal data, free text, and plain hashes of data, from which a value could be guessed.
//! Records only contain [`Commitment`]s to them.

mod access;
mod assertion;
mod check;
mod collection;
mod dataset;
mod definition;
mod edge;
mod erasure;
mod foreign;
mod genesis;
mod kind;
mod link;
mod metric;
mod model;
mod rows;
mod signing_key;

pub use access::{Access, AccessAction, ScopedRole, SharedFeatures};
pub use assertion::{Assertion, Review};
pub use collection::Collection;
pub use dataset::{Column, Dataset, File, Parts, Spine, Target};
pub use definition::{Service, View};
pub(crate) use edge::allowed;
pub use edge::{Edge, Role};
pub use erasure::Erasure;
pub use foreign::Foreign;
pub use genesis::{Algorithms, Genesis, PreviousLog};
pub use kind::Kind;
pub use link::{Certainty, ColumnLink, Link};
pub use metric::{MetricValue, ParseMetricError};
pub use model::{Artifact, Evaluation, Input, InputRole, Model, Promotion, Run, RunEvent, RunState};
pub use rows::{Format, Load, Seal, Source, SourceFile};
pub use signing_key::SigningKey;

use lineate_types::{Hash, Name, NodeKind, limits};
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::{
    Commitment, Result,
    canonical::{self, CanonicalForm},
};

/// A record of any kind.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Record {
    Genesis(Genesis),
    Source(Source),
    View(View),
    Service(Service),
    Load(Load),
    Seal(Seal),
    Dataset(Dataset),
    Run(Run),
    RunEvent(RunEvent),
    Model(Model),
    Evaluation(Evaluation),
    Promotion(Promotion),
    Assertion(Assertion),
    Collection(Collection),
    Erasure(Erasure),
    Link(Link),
    SigningKey(SigningKey),
    Access(Access),
}

/// Evaluates an expression with the fields of a record of any kind.
macro_rules! with_fields {
    ($record:expr, $fields:ident => $body:expr) => {
        match $record {
            $crate::record::Record::Genesis($fields) => $body,
            $crate::record::Record::Source($fields) => $body,
            $crate::record::Record::View($fields) => $body,
            $crate::record::Record::Service($fields) => $body,
            $crate::record::Record::Load($fields) => $body,
            $crate::record::Record::Seal($fields) => $body,
            $crate::record::Record::Dataset($fields) => $body,
            $crate::record::Record::Run($fields) => $body,
            $crate::record::Record::RunEvent($fields) => $body,
            $crate::record::Record::Model($fields) => $body,
            $crate::record::Record::Evaluation($fields) => $body,
            $crate::record::Record::Promotion($fields) => $body,
            $crate::record::Record::Assertion($fields) => $body,
            $crate::record::Record::Collection($fields) => $body,
            $crate::record::Record::Erasure($fields) => $body,
            $crate::record::Record::Link($fields) => $body,
            $crate::record::Record::SigningKey($fields) => $body,
            $crate::record::Record::Access($fields) => $body,
        }
    };
}

impl Record {
    /// Encodes the canonical bytes.
    pub fn encode(&self) -> Vec<u8> {
        canonical::to_bytes(self)
    }

    /// Decodes canonical bytes and checks the record (see [`Record::check`]).
    ///
    /// # Errors
    /// The bytes are not canonical, the version or kind is unknown, or the record is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let record: Self = canonical::from_bytes(bytes)?;
        record.check()?;
        Ok(record)
    }

    /// Returns the id: the BLAKE3 of the canonical bytes in the domain of the kind.
    pub fn id(&self) -> Hash {
        Self::id_of(self.kind(), &self.encode())
    }

    /// Returns the id of a record from its kind and canonical bytes.
    pub fn id_of(kind: Kind, bytes: &[u8]) -> Hash {
        Hash::in_domain(kind.domain(), bytes)
    }

    /// Returns the kind.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Genesis(_) => Kind::Genesis,
            Self::Source(_) => Kind::Source,
            Self::View(_) => Kind::View,
            Self::Service(_) => Kind::Service,
            Self::Load(_) => Kind::Load,
            Self::Seal(_) => Kind::Seal,
            Self::Dataset(_) => Kind::Dataset,
            Self::Run(_) => Kind::Run,
            Self::RunEvent(_) => Kind::RunEvent,
            Self::Model(_) => Kind::Model,
            Self::Evaluation(_) => Kind::Evaluation,
            Self::Promotion(_) => Kind::Promotion,
            Self::Assertion(_) => Kind::Assertion,
            Self::Collection(_) => Kind::Collection,
            Self::Erasure(_) => Kind::Erasure,
            Self::Link(_) => Kind::Link,
            Self::SigningKey(_) => Kind::SigningKey,
            Self::Access(_) => Kind::Access,
        }
    }

    /// Returns the kind that users write in names; `None` if the record can only be found by id.
    pub const fn node_kind(&self) -> Option<NodeKind> {
        self.kind().node_kind()
    }

    /// Returns the project, which determines permissions and quota. Records about the whole log and about access have none.
    pub const fn project(&self) -> Option<&Name> {
        match self {
            Self::Access(_) | Self::Genesis(_) | Self::SigningKey(_) => None,
            Self::Source(Source { project, .. })
            | Self::View(View { project, .. })
            | Self::Service(Service { project, .. })
            | Self::Load(Load { project, .. })
            | Self::Seal(Seal { project, .. })
            | Self::Dataset(Dataset { project, .. })
            | Self::Run(Run { project, .. })
            | Self::RunEvent(RunEvent { project, .. })
            | Self::Model(Model { project, .. })
            | Self::Evaluation(Evaluation { project, .. })
            | Self::Promotion(Promotion { project, .. })
            | Self::Assertion(Assertion { project, .. })
            | Self::Collection(Collection { project, .. })
            | Self::Erasure(Erasure { project, .. })
            | Self::Link(Link { project, .. }) => Some(project),
        }
    }

    /// Returns project, name and version of a view, service, training set or model.
    pub const fn name(&self) -> Option<(&Name, &Name, u32)> {
        match self {
            Self::View(View { project, name, version, .. })
            | Self::Service(Service { project, name, version, .. })
            | Self::Dataset(Dataset { project, name, version, .. })
            | Self::Model(Model { project, name, version, .. }) => Some((project, name, *version)),
            _ => None,
        }
    }

    /// Returns the principal who caused the record, if this kind has one.
    pub const fn principal(&self) -> Option<Commitment> {
        match self {
            Self::Load(Load { principal, .. })
            | Self::Dataset(Dataset { principal, .. })
            | Self::Run(Run { principal, .. })
            | Self::RunEvent(RunEvent { principal, .. })
            | Self::Model(Model { principal, .. })
            | Self::Evaluation(Evaluation { principal, .. })
            | Self::Promotion(Promotion { principal, .. })
            | Self::Assertion(Assertion { principal, .. })
            | Self::Erasure(Erasure { principal, .. })
            | Self::Link(Link { principal, .. })
            | Self::Access(Access { principal, .. })
            | Self::SigningKey(SigningKey { principal, .. }) => Some(*principal),
            Self::Genesis(_)
            | Self::Source(_)
            | Self::View(_)
            | Self::Service(_)
            | Self::Seal(_)
            | Self::Collection(_) => None,
        }
    }

    /// Returns the metadata of another system, if the record was imported.
    pub const fn foreign(&self) -> Option<&Foreign> {
        match self {
            Self::Source(Source { foreign, .. })
            | Self::Run(Run { foreign, .. })
            | Self::RunEvent(RunEvent { foreign, .. })
            | Self::Model(Model { foreign, .. })
            | Self::Evaluation(Evaluation { foreign, .. })
            | Self::Promotion(Promotion { foreign, .. })
            | Self::Assertion(Assertion { foreign, .. })
            | Self::Link(Link { foreign, .. }) => foreign.as_ref(),
            Self::Genesis(_)
            | Self::View(_)
            | Self::Service(_)
            | Self::Load(_)
            | Self::Seal(_)
            | Self::Dataset(_)
            | Self::Collection(_)
            | Self::Erasure(_)
            | Self::Access(_)
            | Self::SigningKey(_) => None,
        }
    }

    /// Returns the commitment to the hashes of its data, if it has one.
    pub const fn hashes(&self) -> Option<Commitment> {
        match self {
            Self::Source(Source { file: Some(SourceFile { hashes, .. }), .. })
            | Self::Load(Load { hashes, .. })
            | Self::Seal(Seal { hashes, .. })
            | Self::Dataset(Dataset { hashes, .. }) => Some(*hashes),
            _ => None,
        }
    }

    /// Returns all commitments in the record. Those to the names of agents come last.
    pub fn commitments(&self) -> Vec<Commitment> {
        let mut sealed: Vec<Commitment> = match self {
            Self::Genesis(Genesis { secret, .. }) => vec![*secret],
            Self::Source(Source { path, .. }) => vec![*path],
            Self::Dataset(Dataset { parts, .. }) => parts.iter().flat_map(Parts::commitments).collect(),
            Self::Run(Run { code, environment, parameters, .. })
            | Self::RunEvent(RunEvent { code, environment, parameters, .. }) => {
                code.iter().chain(environment).chain(parameters.values()).copied().collect()
            }
            Self::Model(Model { artifact, .. }) => {
                artifact.iter().map(|artifact| artifact.manifest).collect()
            }
            Self::Assertion(Assertion { value, .. }) => value.iter().copied().collect(),
            // The erased texts belong to other records.
            Self::Erasure(Erasure { order, .. }) => order.iter().copied().collect(),
            Self::Access(Access { caller, .. }) => caller.iter().copied().collect(),
            Self::View(_)
            | Self::Service(_)
            | Self::Load(_)
            | Self::Seal(_)
            | Self::Evaluation(_)
            | Self::Promotion(_)
            | Self::Collection(_)
            | Self::Link(_)
            | Self::SigningKey(_) => Vec::new(),
        };
        sealed.extend(self.hashes());
        sealed.extend(self.foreign().into_iter().flat_map(Foreign::commitments));
        if let Self::Assertion(Assertion { review: Some(review), principal, .. }) = self {
            sealed.extend(review.approvers.iter().filter(|approver| *approver != principal));
        }
        sealed.extend(self.principal());
        if let Self::Seal(Seal { agents, .. }) = self {
            sealed.extend(agents.keys());
        }
        sealed
    }

    /// Returns the number of rows, if the record has rows.
    pub const fn rows(&self) -> Option<u64> {
        match self {
            Self::Source(Source { file: Some(SourceFile { rows, .. }), .. })
            | Self::Load(Load { rows, .. })
            | Self::Seal(Seal { rows, .. })
            | Self::Dataset(Dataset { rows, .. }) => Some(*rows),
            _ => None,
        }
    }

    /// Returns the distinct edges to the inputs in the order of the fields. The edge to the agent comes last.
    pub fn edges(&self) -> Vec<Edge> {
        edge::of(self)
    }

    /// Checks limits and rules that the types do not enforce.
    ///
    /// # Errors
    /// [`Error::TooLarge`](crate::Error::TooLarge) or [`Error::InvalidRecord`](crate::Error::InvalidRecord).
    pub fn check(&self) -> Result<()> {
        check::record(self)
    }
}

impl CanonicalForm for Record {
    const WHAT: &'static str = "record";
    const VERSION: u8 = 2;
    const MAX_BYTES: usize = limits::RECORD_BYTES;
}

impl<C> Encode<C> for Record {
    fn encode<W: encode::Write>(
        &self,
        e: &mut Encoder<W>,
        ctx: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        e.map(3)?.u8(0)?.u8(Self::VERSION)?.u8(1)?.encode_with(self.kind(), ctx)?.u8(2)?;
        with_fields!(self, fields => e.encode_with(fields, ctx)?.ok())
    }
}

impl<'b, C> Decode<'b, C> for Record {
    fn decode(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Self, decode::Error> {
        if d.map()? != Some(3) {
            return Err(decode::Error::message("expected a map of version, kind and fields"));
        }
        canonical::expect_key(d, 0)?;
        d.decode_with::<C, canonical::Version<2>>(ctx)?;
        canonical::expect_key(d, 1)?;
        let kind = d.decode_with(ctx)?;
        canonical::expect_key(d, 2)?;
        Ok(match kind {
            Kind::Genesis => Self::Genesis(d.decode_with(ctx)?),
            Kind::Source => Self::Source(d.decode_with(ctx)?),
            Kind::View => Self::View(d.decode_with(ctx)?),
            Kind::Service => Self::Service(d.decode_with(ctx)?),
            Kind::Load => Self::Load(d.decode_with(ctx)?),
            Kind::Seal => Self::Seal(d.decode_with(ctx)?),
            Kind::Dataset => Self::Dataset(d.decode_with(ctx)?),
            Kind::Run => Self::Run(d.decode_with(ctx)?),
            Kind::RunEvent => Self::RunEvent(d.decode_with(ctx)?),
            Kind::Model => Self::Model(d.decode_with(ctx)?),
            Kind::Evaluation => Self::Evaluation(d.decode_with(ctx)?),
            Kind::Promotion => Self::Promotion(d.decode_with(ctx)?),
            Kind::Assertion => Self::Assertion(d.decode_with(ctx)?),
            Kind::Collection => Self::Collection(d.decode_with(ctx)?),
            Kind::Erasure => Self::Erasure(d.decode_with(ctx)?),
            Kind::Link => Self::Link(d.decode_with(ctx)?),
            Kind::SigningKey => Self::SigningKey(d.decode_with(ctx)?),
            Kind::Access => Self::Access(d.decode_with(ctx)?),
        })
    }
}
