//! Strategies for records of every kind with arbitrary valid fields.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    record::{
        Algorithms, Artifact, Assertion, Certainty, Collection, Column, ColumnLink, Dataset, Erasure,
        Evaluation, File, Foreign, Format, Genesis, Input, InputRole, Link, Load, Model, Parts, PreviousLog,
        Promotion, Role, Run, RunEvent, RunState, Seal, Service, SigningKey, Source, SourceFile, Spine, View,
    },
};
use lineate_types::{Hash, MatchMode, Name, TimestampUs};
use proptest::{collection, option, prelude::*};

fn name() -> impl Strategy<Value = Name> {
    "[a-z][a-z0-9]{0,20}(_[a-z0-9]{1,8})?".prop_map(|text| Name::new(text).expect("follows the rule"))
}

fn hash() -> impl Strategy<Value = Hash> {
    any::<[u8; 32]>().prop_map(Hash::from_bytes)
}

fn hashes(least: usize) -> impl Strategy<Value = BTreeSet<Hash>> {
    collection::btree_set(hash(), least..6)
}

fn sealed() -> impl Strategy<Value = Commitment> {
    hash().prop_map(Commitment)
}

fn time() -> impl Strategy<Value = TimestampUs> {
    any::<i64>().prop_map(TimestampUs)
}

fn version() -> impl Strategy<Value = u32> {
    1..=u32::MAX
}

/// Generates numbers of every length in CBOR.
fn count() -> impl Strategy<Value = u64> {
    (any::<u64>(), 8_u32..64).prop_map(|(number, shift)| number >> shift)
}

fn foreign() -> impl Strategy<Value = Option<Foreign>> {
    let parts = (option::of(time()), option::of(sealed()), option::of(sealed()));
    parts.prop_map(|(claimed_time, name, event)| {
        Some(Foreign { claimed_time, name, event }).filter(|foreign| !foreign.is_empty())
    })
}

fn inputs() -> impl Strategy<Value = BTreeSet<Input>> {
    let input = (hash(), prop::sample::select(&InputRole::ALL[..]));
    collection::btree_set(input.prop_map(|(record, role)| Input { record, role }), 0..5)
}

fn genesis() -> impl Strategy<Value = Record> {
    let previous = option::of((any::<[u8; 16]>(), any::<u64>(), any::<[u8; 32]>()));
    let key = option::of(any::<[u8; 32]>());
    (any::<[u8; 16]>(), sealed(), previous, key).prop_map(|(identity, secret, previous, key)| {
        let previous = previous.map(|(identity, size, root)| PreviousLog { identity, size, root });
        let (algorithms, signing_key) = (Algorithms::Blake3Sha256, key.map(Into::into));
        Record::Genesis(Genesis { identity, algorithms, secret, previous, signing_key })
    })
}

fn source() -> impl Strategy<Value = Record> {
    let format = prop::sample::select(&Format::ALL[..]);
    let file = (sealed(), any::<u64>(), any::<u64>(), format)
        .prop_map(|(hashes, bytes, rows, format)| SourceFile { hashes, bytes, rows, format });
    (name(), sealed(), option::of(file), foreign(), option::of(hash())).prop_map(
        |(project, path, file, foreign, run)| {
            Record::Source(Source { project, path, file, foreign, run, read_as: None })
        },
    )
}

fn view() -> impl Strategy<Value = Record> {
    (name(), name(), version(), hash(), name(), option::of(hash())).prop_map(
        |(project, name, version, definition_hash, entity, previous)| {
            Record::View(View { project, name, version, definition_hash, entity, previous, inputs: None })
        },
    )
}

fn service() -> impl Strategy<Value = Record> {
    (name(), name(), version(), hash(), hashes(1)).prop_map(
        |(project, name, version, definition_hash, views)| {
            Record::Service(Service { project, name, version, definition_hash, views })
        },
    )
}

fn load() -> impl Strategy<Value = Record> {
    (
        (name(), hash(), collection::vec(hash(), 0..5), any::<u64>(), option::of(hash())),
        (sealed(), count(), time(), sealed()),
    )
        .prop_map(|((project, view, sources, load_id, run), (hashes, rows, commit_time, principal))| {
            Record::Load(Load {
                project,
                view,
                sources,
                load_id,
                rows,
                tombstones: rows / 2,
                is_of_source: (rows % 2 == 1).then_some(true),
                hashes,
                commit_time,
                principal,
                run,
            })
        })
}

fn seal() -> impl Strategy<Value = Record> {
    let agents = collection::btree_map(sealed(), count(), 0..5);
    (name(), hash(), time(), time(), agents, sealed(), hashes(0)).prop_map(
        |(project, view, one, other, agents, hashes, earlier_views)| {
            Record::Seal(Seal {
                project,
                view,
                first_commit: one.min(other),
                last_commit: one.max(other),
                rows: agents.values().sum(),
                agents,
                sources: None,
                hashes,
                earlier_views,
            })
        },
    )
}

fn dataset() -> impl Strategy<Value = Record> {
    let columns = collection::vec(("\\PC{0,12}", "[a-z0-9<>(),]{1,12}"), 1..6);
    let mode = option::of(prop::sample::select(vec![MatchMode::Event, MatchMode::Known, MatchMode::Served]));
    let files = collection::vec((any::<u64>(), count()), 1..4);
    (
        (name(), name(), version(), hash(), hashes(0), hashes(0)),
        (option::of(hash()), option::of(hash()), mode, time(), any::<u32>()),
        (columns, files, sealed(), sealed(), option::of((sealed(), sealed()))),
    )
        .prop_map(|(identity, pins, (columns, files, hashes, principal, outside))| {
            let (project, name, version, service, views, inputs) = identity;
            let (source, run, mode, snapshot, contract_version) = pins;
            let files: Vec<File> = files.into_iter().map(|(bytes, rows)| File { bytes, rows }).collect();
            let columns: Vec<Column> =
                columns.into_iter().map(|(name, data_type)| Column { name, data_type }).collect();
            let time_column = columns[0].name.clone();
            let rows: u64 = files.iter().map(|file| file.rows).sum();
            let parts = outside.map(|(location, hashes)| Parts { location, hashes, files: files.clone() });
            // Beside parts, they are those of a sample.
            let files = if parts.is_some() { vec![File { bytes: 1, rows: rows.min(1) }] } else { files };
            Record::Dataset(Dataset {
                project,
                name,
                version,
                service,
                views,
                spine: Spine {
                    source,
                    columns: 1,
                    time_column,
                    split: None,
                    further_sources: None,
                    targets: None,
                },
                mode,
                snapshot,
                contract_version,
                inputs,
                rows,
                columns,
                files,
                hashes,
                principal,
                run,
                parts,
            })
        })
}

fn run() -> impl Strategy<Value = Record> {
    let parameters = collection::btree_map("\\PC{0,30}", sealed(), 0..5);
    let state = prop::sample::select(&RunState::ALL[..]);
    (
        (name(), name(), any::<[u8; 16]>(), option::of(hash()), state),
        (inputs(), option::of(sealed()), option::of(sealed()), parameters, sealed(), foreign()),
    )
        .prop_map(|((project, job, run, parent, state), told)| {
            let (inputs, code, environment, parameters, principal, foreign) = told;
            Record::Run(Run {
                project,
                job,
                run,
                parent,
                state,
                inputs,
                code,
                environment,
                parameters,
                principal,
                foreign,
            })
        })
}

fn run_event() -> impl Strategy<Value = Record> {
    let parameters = collection::btree_map("\\PC{0,30}", sealed(), 0..5);
    let metrics: BoxedStrategy<BTreeMap<_, _>> =
        collection::btree_map("\\PC{0,30}", any::<f64>().prop_map(Into::into), 0..5).boxed();
    let state = option::of(prop::sample::select(&RunState::ALL[..]));
    (
        (name(), hash(), option::of(hash()), state),
        (inputs(), hashes(0), parameters, metrics, sealed(), foreign()),
        (option::of(hash()), option::of(sealed()), option::of(sealed())),
    )
        .prop_map(|((project, run, previous, state), reported, (parent, code, environment))| {
            let (inputs, outputs, parameters, metrics, principal, foreign) = reported;
            Record::RunEvent(RunEvent {
                project,
                run,
                previous,
                state,
                inputs,
                outputs,
                parameters,
                metrics,
                principal,
                foreign,
                parent,
                code,
                environment,
            })
        })
}

fn model() -> impl Strategy<Value = Record> {
    let artifact = (sealed(), 1..u64::MAX, any::<u64>()).prop_map(|(manifest, files, bytes)| Artifact {
        manifest,
        files,
        bytes,
    });
    (name(), name(), version(), hash(), option::of(artifact), sealed(), foreign()).prop_map(
        |(project, name, version, run, artifact, principal, foreign)| {
            Record::Model(Model { project, name, version, run, artifact, principal, foreign })
        },
    )
}

fn evaluation() -> impl Strategy<Value = Record> {
    let metrics: BoxedStrategy<BTreeMap<_, _>> =
        collection::btree_map("\\PC{0,30}", any::<f64>().prop_map(Into::into), 1..5).boxed();
    (name(), hash(), metrics, option::of(hash()), sealed(), foreign()).prop_map(
        |(project, model, metrics, dataset, principal, foreign)| {
            Record::Evaluation(Evaluation { project, model, metrics, dataset, principal, foreign })
        },
    )
}

fn promotion() -> impl Strategy<Value = Record> {
    (name(), name(), hash(), option::of(hash()), sealed(), foreign()).prop_map(
        |(project, alias, model, previous, principal, foreign)| {
            Record::Promotion(Promotion { project, alias, model, previous, principal, foreign })
        },
    )
}

fn assertion() -> impl Strategy<Value = Record> {
    let said =
        prop_oneof![(sealed().prop_map(Some), option::of(hash())), (Just(None), hash().prop_map(Some)),];
    let review = (name(), proptest::collection::btree_set(sealed(), 0..3))
        .prop_map(|(alias, approvers)| lineate_ledger::record::Review { alias, approvers });
    (name(), hash(), name(), said, sealed(), foreign(), option::of(review)).prop_map(
        |(project, about, predicate, (value, replaces), principal, foreign, review)| {
            Record::Assertion(Assertion {
                project,
                about,
                predicate,
                value,
                replaces,
                principal,
                foreign,
                review,
            })
        },
    )
}

fn collected() -> impl Strategy<Value = Record> {
    (name(), hashes(1)).prop_map(|(project, members)| Record::Collection(Collection { project, members }))
}

fn erasure() -> impl Strategy<Value = Record> {
    let erased = prop_oneof![
        (collection::btree_set(sealed(), 1..5), Just(None)),
        (collection::btree_set(sealed(), 0..5), count().prop_map(Some)),
    ];
    (name(), hash(), erased, sealed(), option::of(sealed())).prop_map(
        |(project, about, (texts, rows), principal, order)| {
            Record::Erasure(Erasure { project, about, texts, principal, order, rows })
        },
    )
}

fn link() -> impl Strategy<Value = Record> {
    let columns = ("\\PC{0,12}", "\\PC{0,12}").prop_map(|(column, source)| ColumnLink { column, source });
    let role = prop::sample::select(&Role::ALL[..]);
    let certainty = prop::sample::select(&Certainty::ALL[..]);
    (name(), hash(), role, hash(), collection::btree_set(columns, 0..4), certainty, sealed(), foreign())
        .prop_map(|(project, from, role, to, columns, certainty, principal, foreign)| {
            Record::Link(Link { project, from, role, to, columns, certainty, principal, foreign })
        })
}

fn signing_key() -> impl Strategy<Value = Record> {
    // Arrays of 64 bytes have no strategy of their own.
    let signature = (any::<[u8; 32]>(), any::<[u8; 32]>())
        .prop_map(|halves| <[u8; 64]>::try_from([halves.0, halves.1].concat()).expect("64 bytes"));
    (any::<[u8; 32]>(), option::of((hash(), option::of(signature))), sealed()).prop_map(
        |(key, previous, principal)| {
            let signature = previous.and_then(|(_, signature)| signature).map(Into::into);
            let previous = previous.map(|(previous, _)| previous);
            Record::SigningKey(SigningKey { key, previous, signature, principal })
        },
    )
}

/// Generates any valid record.
pub(crate) fn record() -> impl Strategy<Value = Record> {
    prop_oneof![
        genesis(),
        source(),
        view(),
        service(),
        load(),
        seal(),
        dataset(),
        run(),
        run_event(),
        model(),
        evaluation(),
        promotion(),
        assertion(),
        collected(),
        erasure(),
        link(),
        signing_key(),
    ]
}
