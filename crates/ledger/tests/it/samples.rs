//! Sample records: one of every kind, which together are the lineage of one model.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record, SealedText,
    record::{
        Access, AccessAction, Algorithms, Artifact, Assertion, Certainty, Collection, Column, ColumnLink,
        Dataset, Erasure, Evaluation, File, Foreign, Format, Genesis, Input, InputRole, Link, Load, Model,
        PreviousLog, Promotion, Role, Run, RunEvent, RunState, ScopedRole, Seal, Service, SigningKey, Source,
        SourceFile, Spine, View,
    },
};
use lineate_types::{AccessRole, GrantedRole, Hash, MatchMode, Name, TimestampUs};

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

pub(crate) fn sealed(text: &str) -> Commitment {
    SealedText::new([7; 32], text).expect("short").commitment()
}

fn flights() -> Name {
    name("flights")
}

pub(crate) fn genesis() -> Record {
    Record::Genesis(Genesis {
        identity: [0x1d; 16],
        algorithms: Algorithms::Blake3Sha256,
        secret: sealed(""),
        previous: Some(PreviousLog { identity: [0x1c; 16], size: 9, root: [9; 32] }),
        signing_key: None,
    })
}

pub(crate) fn source(path: &str) -> Record {
    Record::Source(Source {
        read_as: None,
        project: flights(),
        path: sealed(path),
        file: Some(SourceFile {
            hashes: sealed(&format!("hash of {path}")),
            bytes: 1_024,
            rows: 100,
            format: Format::Parquet,
        }),
        foreign: None,
        run: None,
    })
}

pub(crate) fn view(title: &str, version: u32, previous: Option<Hash>) -> Record {
    Record::View(View {
        project: flights(),
        name: name(title),
        version,
        definition_hash: Hash::of(format!("{title}@v{version}").as_bytes()),
        entity: name("airport"),
        previous,
        inputs: None,
    })
}

pub(crate) fn service(version: u32, views: &[Hash]) -> Record {
    Record::Service(Service {
        project: flights(),
        name: name("delay_model"),
        version,
        definition_hash: Hash::of(b"service"),
        views: views.iter().copied().collect(),
    })
}

pub(crate) fn load(load_id: u64, view: Hash, sources: &[Hash]) -> Record {
    Record::Load(Load {
        project: flights(),
        view,
        sources: sources.to_vec(),
        load_id,
        rows: 100,
        tombstones: 2,
        is_of_source: None,
        hashes: sealed("rows"),
        commit_time: TimestampUs(1_370_088_000_000_000),
        principal: sealed("ada"),
        run: None,
    })
}

pub(crate) fn seal(view: Hash) -> Record {
    Record::Seal(Seal {
        project: flights(),
        view,
        first_commit: TimestampUs(1_370_088_000_000_001),
        last_commit: TimestampUs(1_370_088_000_000_009),
        rows: 30,
        agents: BTreeMap::from([(sealed("ada"), 10), (sealed("grace"), 20)]),
        hashes: sealed("streamed rows"),
        sources: None,
        earlier_views: BTreeSet::new(),
    })
}

pub(crate) fn dataset(version: u32, service: Hash, views: &[Hash], inputs: &[Hash]) -> Record {
    Record::Dataset(Dataset {
        project: flights(),
        name: name("delays"),
        version,
        service,
        views: views.iter().copied().collect(),
        spine: Spine {
            source: None,
            columns: 2,
            time_column: "event_timestamp".into(),
            split: None,
            targets: None,
            further_sources: None,
        },
        mode: Some(MatchMode::Known),
        snapshot: TimestampUs(1_370_088_000_000_010),
        contract_version: 1,
        inputs: inputs.iter().copied().collect(),
        rows: 336_776,
        columns: [("origin", "string"), ("event_timestamp", "timestamp"), ("weather__temp", "float64")]
            .map(|(name, data_type)| Column { name: name.into(), data_type: data_type.into() })
            .into(),
        files: vec![File { bytes: 4_096, rows: 336_776 }],
        hashes: sealed("columns and files"),
        principal: sealed("ada"),
        run: None,
        parts: None,
    })
}

pub(crate) fn run(uuid: u8, inputs: &[Hash]) -> Record {
    let input = |record: &Hash| Input { record: *record, role: InputRole::Training };
    Record::Run(Run {
        project: flights(),
        job: name("train"),
        run: [uuid; 16],
        parent: None,
        state: RunState::Started,
        inputs: inputs.iter().map(input).collect(),
        code: Some(sealed("1f3c9a")),
        environment: None,
        parameters: BTreeMap::from([
            ("depth".to_owned(), sealed("6")),
            ("a_longer_name".to_owned(), sealed("x")),
        ]),
        principal: sealed("ada"),
        foreign: Some(Foreign {
            claimed_time: Some(TimestampUs(1_370_088_000_000_011)),
            name: Some(sealed("Train (nightly)")),
            event: None,
        }),
    })
}

pub(crate) fn run_event(run: Hash, outputs: &[Hash]) -> Record {
    Record::RunEvent(RunEvent {
        project: flights(),
        run,
        previous: None,
        state: Some(RunState::Completed),
        inputs: BTreeSet::new(),
        outputs: outputs.iter().copied().collect(),
        parameters: BTreeMap::new(),
        metrics: BTreeMap::from([("epochs".to_owned(), "12".parse().expect("decimal"))]),
        principal: sealed("ada"),
        foreign: None,
        parent: None,
        code: None,
        environment: None,
    })
}

pub(crate) fn model(version: u32, run: Hash) -> Record {
    Record::Model(Model {
        project: flights(),
        name: name("delay_model"),
        version,
        run,
        artifact: Some(Artifact { manifest: sealed("weights"), files: 1, bytes: 77 }),
        principal: sealed("ada"),
        foreign: None,
    })
}

pub(crate) fn evaluation(model: Hash, dataset: Option<Hash>) -> Record {
    Record::Evaluation(Evaluation {
        project: flights(),
        model,
        metrics: BTreeMap::from([
            ("auc".to_owned(), "0.93".parse().expect("decimal")),
            ("loss".to_owned(), f64::NAN.into()),
        ]),
        dataset,
        principal: sealed("grace"),
        foreign: None,
    })
}

pub(crate) fn promotion(model: Hash, previous: Option<Hash>) -> Record {
    Record::Promotion(Promotion {
        project: flights(),
        alias: name("production"),
        model,
        previous,
        principal: sealed("grace"),
        foreign: None,
    })
}

pub(crate) fn assertion(about: Hash, predicate: &str, value: &str) -> Record {
    Record::Assertion(Assertion {
        project: flights(),
        about,
        predicate: name(predicate),
        value: Some(sealed(value)),
        replaces: None,
        principal: sealed("grace"),
        foreign: None,
        review: None,
    })
}

pub(crate) fn collection(members: &[Hash]) -> Record {
    Record::Collection(Collection { project: flights(), members: members.iter().copied().collect() })
}

pub(crate) fn erasure(about: Hash, texts: &[Commitment]) -> Record {
    let texts = texts.iter().copied().collect();
    Record::Erasure(Erasure {
        project: flights(),
        about,
        texts,
        principal: sealed("grace"),
        order: Some(sealed("request 17")),
        rows: None,
    })
}

pub(crate) fn link(from: Hash, to: Hash) -> Record {
    Record::Link(Link {
        project: flights(),
        from,
        role: Role::WasDerivedFrom,
        to,
        columns: [ColumnLink { column: "weather__temp".into(), source: "temp".into() }].into(),
        certainty: Certainty::Claimed,
        principal: sealed("grace"),
        foreign: None,
    })
}

pub(crate) fn signing_key(previous: Option<Hash>) -> Record {
    Record::SigningKey(SigningKey {
        key: [0xed; 32],
        previous,
        signature: previous.map(|_| [0x5e; 64].into()),
        principal: sealed("grace"),
    })
}

/// Returns a grant by grace to linus, and a governed project. They are no part of the story.
pub(crate) fn changes_of_access() -> [Record; 2] {
    let new = |action| Access::new(action, TimestampUs(1_000), sealed("grace"));
    let roles = vec![
        ScopedRole { role: GrantedRole::Ordered(AccessRole::Read), project: None, services: Vec::new() },
        ScopedRole { role: GrantedRole::Serve, project: Some(flights()), services: vec![name("delays")] },
    ];
    let (caller, expires) = (Some(sealed("linus")), Some(TimestampUs(2_000)));
    [
        Record::Access(Access { caller, roles, expires, ..new(AccessAction::Grant) }),
        Record::Access(Access { governed: Some(flights()), keep_us: Some(500), ..new(AccessAction::Govern) }),
    ]
}

/// Returns a record of every kind of lineage with its name, in an order in which they can be added.
pub(crate) fn story() -> Vec<(&'static str, Record)> {
    let source = source("s3://bucket/weather.parquet");
    let view = view("weather", 1, None);
    let service = service(1, &[view.id()]);
    let load = load(17, view.id(), &[source.id()]);
    let seal = seal(view.id());
    let dataset = dataset(3, service.id(), &[view.id()], &[load.id(), seal.id()]);
    let run = run(0xab, &[dataset.id()]);
    let event = run_event(run.id(), &[dataset.id()]);
    let model = model(2, event.id());
    let evaluation = evaluation(model.id(), Some(dataset.id()));
    let promotion = promotion(model.id(), None);
    let assertion = assertion(view.id(), "owner", "ops@example.com");
    let collection = collection(&[load.id(), seal.id()]);
    let erasure = erasure(view.id(), &assertion.commitments());
    let link = link(dataset.id(), source.id());
    let records = [
        genesis(),
        source,
        view,
        service,
        load,
        seal,
        dataset,
        run,
        event,
        model,
        evaluation,
        promotion,
        assertion,
        collection,
        erasure,
        link,
        signing_key(None),
    ];
    records.into_iter().map(|record| (record.kind().as_str(), record)).collect()
}
