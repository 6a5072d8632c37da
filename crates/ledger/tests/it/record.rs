//! Records: golden bytes, edges and the rules of every kind.

use std::collections::BTreeSet;

use expect_test::{expect, expect_file};
use lineate_ledger::{
    Commitment, Entry, Error, MerkleLog, Record, SealedText,
    document::{ArtifactFile, ArtifactManifest, ContentHashes},
    record::{Access, AccessAction, Artifact, File, Foreign, Kind, MetricValue, Parts, Role, SharedFeatures},
};
use lineate_types::{ErrorKind, HasKind, Hash, TimestampUs, limits};

use crate::samples::{self, story};

pub(crate) fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Checks the published test vectors: every record kind, its entry and leaf, and the roots of their log.
/// `docs/formats/verify_record.py` reads the same file, but shares no code with this crate.
#[test]
fn bytes_ids_and_roots_match_the_published_vectors() {
    let mut text = String::from(
        "# sealed COMMITMENT SEALED-TEXT-BYTES\n# record KIND ID RECORD-BYTES\n\
         # entry SEQ LEAF-HASH ENTRY-BYTES\n# root SIZE ROOT\n",
    );
    let hashes = ContentHashes::new([Hash::of(b"first"), Hash::of(b"second")]);
    let file = |path: &str, byte: u8| ArtifactFile {
        path: path.to_owned(),
        bytes: 300,
        blake3: Hash::from_bytes([byte; 32]),
        sha256: [byte + 1; 32],
    };
    let files = ArtifactManifest::new([file("weights.bin", 3), file("config/model.json", 5)]);
    for content in [b"ada".to_vec(), hashes.encode(), files.encode()] {
        let sealed = SealedText::new([7; 32], content).expect("short");
        text += &format!("sealed {} {}\n", sealed.commitment(), hex(&sealed.encode()));
    }
    let mut log = MerkleLog::new();
    text += &format!("root 0 {}\n", log.root());
    let mut records: Vec<Record> = story().into_iter().map(|(_, record)| record).collect();
    let first = records.iter().find(|record| record.kind() == Kind::Promotion).map(Record::id);
    records.push(samples::promotion(Hash::of(b"another model"), first));
    records.push(edited(samples::run_event(Hash::of(b"a run"), &[]), |record| {
        if let Record::RunEvent(event) = record {
            event.parent = Some(Hash::of(b"its parent"));
            event.code = Some(samples::sealed("1f3c9a"));
            event.environment = Some(samples::sealed("image:3"));
        }
    }));
    let texts = [samples::sealed("columns and files")];
    records.push(edited(samples::erasure(Hash::of(b"a training set"), &texts), |record| {
        if let Record::Erasure(erasure) = record {
            erasure.rows = Some(3);
        }
    }));
    let first_key = records.iter().find(|record| record.kind() == Kind::SigningKey).map(Record::id);
    records.push(samples::signing_key(first_key));
    records.push(edited(samples::genesis(), |record| {
        if let Record::Genesis(genesis) = record {
            genesis.signing_key = Some([0xed; 32].into());
        }
    }));
    records.extend(samples::changes_of_access());
    for (seq, record) in (0_u64..).zip(records) {
        text += &format!("record {} {} {}\n", record.kind(), record.id(), hex(&record.encode()));
        let time = TimestampUs(1_370_088_000_000_020 + i64::try_from(seq).expect("small"));
        let entry = Entry::new(seq, record.kind(), record.id(), time);
        text += &format!("entry {seq} {} {}\n", entry.leaf(), hex(&entry.encode()));
        log.append(&entry.encode());
        text += &format!("root {} {}\n", log.size(), log.root());
    }
    expect_file!["../../../../docs/formats/record-vectors.txt"].assert_eq(&text);
}

#[test]
fn samples_of_every_kind_survive_a_round_trip() {
    let mut records: Vec<Record> = story().into_iter().map(|(_, record)| record).collect();
    records.extend(samples::changes_of_access());
    let kinds: BTreeSet<Kind> = records.iter().map(Record::kind).collect();
    assert_eq!(kinds, BTreeSet::from(Kind::ALL));
    for record in records {
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
}

#[test]
fn the_bytes_of_a_share_are_pinned() {
    let [project, view, with, feature] = ["p", "v", "q", "x"].map(samples::name);
    let shared = Some(SharedFeatures { project, view, with, features: vec![feature] });
    let grace = "d173a903430c36284bdd84918442572c2384907c2020001f98e15c7db5ca1884";
    for (action, word) in [(AccessAction::Share, "657368617265"), (AccessAction::Unshare, "67756e7368617265")]
    {
        let plain = Access::new(action, TimestampUs(1_000), samples::sealed("grace"));
        let record = Record::Access(Access { shared: shared.clone(), ..plain });
        assert_eq!(
            hex(&record.encode()),
            format!(
                "a30002016661636365737302a500{word}011903e8025820{grace}048009a400617001617602617103816178"
            )
        );
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
}

#[test]
fn the_domain_of_a_kind_contains_its_name() {
    for kind in Kind::ALL {
        assert_eq!(kind.domain(), format!("lineate 2026 record {kind} v2"));
        assert_eq!(Kind::from_name(kind.as_str()), Some(kind));
    }
}

#[test]
fn the_insertion_order_of_a_set_does_not_change_the_id() {
    let (one, other) = (Hash::of(b"1"), Hash::of(b"2"));
    assert_eq!(samples::service(1, &[one, other]).id(), samples::service(1, &[other, one]).id());
    assert_eq!(samples::service(1, &[one, one]).id(), samples::service(1, &[one]).id());
}

#[test]
fn the_order_of_the_files_of_a_load_changes_its_id() {
    let (view, one, other) = (Hash::of(b"v"), Hash::of(b"1"), Hash::of(b"2"));
    assert_ne!(samples::load(1, view, &[one, other]).id(), samples::load(1, view, &[other, one]).id());
}

#[test]
fn a_changed_input_changes_the_ids_of_all_descendants() {
    let chain = |path: &str| {
        let source = samples::source(path);
        let view = samples::view("weather", 1, None);
        let service = samples::service(1, &[view.id()]);
        let load = samples::load(1, view.id(), &[source.id()]);
        let dataset = samples::dataset(1, service.id(), &[view.id()], &[load.id()]);
        let run = samples::run(1, &[dataset.id()]);
        samples::model(1, run.id()).id()
    };
    assert_eq!(chain("a.parquet"), chain("a.parquet"));
    assert_ne!(chain("a.parquet"), chain("b.parquet"));
}

#[test]
fn edges_follow_the_order_of_fields_with_the_agent_last() {
    let words: std::collections::BTreeMap<Hash, &str> =
        story().iter().map(|(word, record)| (record.id(), *word)).collect();
    let mut text = String::new();
    for (word, record) in story() {
        for edge in record.edges() {
            let target = words.get(&edge.target).copied().unwrap_or("an agent");
            text += &format!("{word} {} {target}\n", edge.role);
        }
    }
    expect![[r#"
        service had_member view
        load specialization_of view
        load was_derived_from source
        load was_attributed_to an agent
        seal specialization_of view
        seal was_attributed_to an agent
        seal was_attributed_to an agent
        dataset had_plan service
        dataset had_plan view
        dataset was_derived_from load
        dataset was_derived_from seal
        dataset was_attributed_to an agent
        run used dataset
        run was_associated_with an agent
        run_event about run
        run_event generated dataset
        run_event was_associated_with an agent
        model was_generated_by run_event
        model was_attributed_to an agent
        evaluation used model
        evaluation used dataset
        evaluation was_associated_with an agent
        promotion used model
        promotion was_associated_with an agent
        assertion about view
        assertion was_attributed_to an agent
        collection had_member load
        collection had_member seal
        erasure about view
        erasure was_associated_with an agent
        link about dataset
        link about source
        link was_attributed_to an agent
        signing_key was_attributed_to an agent
    "#]]
    .assert_eq(&text);
}

#[test]
fn a_file_loaded_twice_has_one_edge() {
    let source = Hash::of(b"source");
    let load = samples::load(1, Hash::of(b"view"), &[source, source]);
    let edges = load.edges();
    assert_eq!(edges.iter().filter(|edge| edge.role == Role::WasDerivedFrom).count(), 1);
}

#[test]
fn contradictory_records_are_rejected() {
    let id = Hash::of(b"x");
    let broken: Vec<(&str, Record)> = vec![
        ("version 0", samples::view("weather", 0, None)),
        ("a service without views", samples::service(1, &[])),
        ("a collection of nothing", samples::collection(&[])),
        (
            "tombstones beyond the rows",
            edited(samples::load(1, id, &[]), |record| {
                if let Record::Load(load) = record {
                    load.tombstones = 101;
                }
            }),
        ),
        (
            "more tombstones than rows",
            edited(samples::load(1, id, &[]), |record| {
                if let Record::Load(load) = record {
                    load.tombstones = load.rows + 1;
                }
            }),
        ),
        (
            "commit times that run back",
            edited(samples::seal(id), |record| {
                if let Record::Seal(seal) = record {
                    seal.last_commit = TimestampUs(0);
                }
            }),
        ),
        (
            "an earlier view that is its own",
            edited(samples::seal(id), |record| {
                if let Record::Seal(seal) = record {
                    seal.earlier_views = [seal.view].into();
                }
            }),
        ),
        (
            "rows that no agent wrote",
            edited(samples::seal(id), |record| {
                if let Record::Seal(seal) = record {
                    seal.rows += 1;
                }
            }),
        ),
        (
            "a spine of more columns than there are",
            edited(samples::dataset(1, id, &[], &[]), |record| {
                if let Record::Dataset(dataset) = record {
                    dataset.spine.columns = 4;
                }
            }),
        ),
        (
            "a time column that is not there",
            edited(samples::dataset(1, id, &[], &[]), |record| {
                if let Record::Dataset(dataset) = record {
                    dataset.spine.time_column = "when".to_owned();
                }
            }),
        ),
        (
            "files of other rows",
            edited(samples::dataset(1, id, &[], &[]), |record| {
                if let Record::Dataset(dataset) = record {
                    dataset.rows += 1;
                }
            }),
        ),
        (
            "a model of no files",
            edited(samples::model(1, id), |record| {
                if let Record::Model(model) = record {
                    model.artifact = model.artifact.map(|artifact| Artifact { files: 0, ..artifact });
                }
            }),
        ),
        (
            "another system that says nothing",
            edited(samples::run(1, &[]), |record| {
                if let Record::Run(run) = record {
                    run.foreign = Some(Foreign { claimed_time: None, name: None, event: None });
                }
            }),
        ),
        (
            "a run that is its own parent",
            edited(samples::run_event(id, &[]), |record| {
                if let Record::RunEvent(event) = record {
                    event.parent = Some(event.run);
                }
            }),
        ),
        (
            "no metrics",
            edited(samples::evaluation(id, None), |record| {
                if let Record::Evaluation(evaluation) = record {
                    evaluation.metrics.clear();
                }
            }),
        ),
        (
            "a signature of no key",
            edited(samples::signing_key(None), |record| {
                if let Record::SigningKey(key) = record {
                    key.signature = Some([1; 64].into());
                }
            }),
        ),
        (
            "nothing said",
            edited(samples::assertion(id, "owner", "x"), |record| {
                if let Record::Assertion(assertion) = record {
                    assertion.value = None;
                }
            }),
        ),
    ];
    for (why, record) in broken {
        let error = Record::decode(&record.encode()).expect_err(why);
        assert!(matches!(error, Error::InvalidRecord { .. }), "{why}: {error}");
        assert_eq!(error.kind(), ErrorKind::Invalid, "{why}");
    }
    let long = edited(samples::run(1, &[]), |record| {
        if let Record::Run(run) = record {
            run.parameters.insert("k".repeat(1_025), Commitment(id));
        }
    });
    assert!(matches!(long.check(), Err(Error::TooLarge { limit: 1_024, .. })));
}

/// A record that could not be decoded again must not be written.
#[test]
fn the_rows_of_a_training_set_in_parts_are_those_of_its_parts() {
    let [location, hashes] = [b"location", b"of parts"].map(|text| Commitment(Hash::of(text)));
    let in_parts = |rows: &[u64]| {
        let files: Vec<File> = rows.iter().map(|rows| File { bytes: 9, rows: *rows }).collect();
        edited(samples::dataset(1, Hash::of(b"service"), &[Hash::of(b"view")], &[]), |record| {
            let Record::Dataset(dataset) = record else { unreachable!("it is a training set") };
            (dataset.rows, dataset.parts) = (10, Some(Parts { location, hashes, files }));
        })
    };
    let record = in_parts(&[4, 0, 6]);
    record.check().expect("its sample does not count");
    assert!([location, hashes].iter().all(|text| record.commitments().contains(text)));
    for (rows, why) in
        [(&[][..], "is empty"), (&[4, 5][..], "do not add up"), (&[u64::MAX, 11][..], "do not add up")]
    {
        let error = in_parts(rows).check().expect_err("is refused").to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_record_too_large_to_decode_is_rejected() {
    let large = edited(samples::evaluation(Hash::of(b"model"), None), |record| {
        if let Record::Evaluation(evaluation) = record {
            let metric = |number| (format!("{number:01024}"), "1".parse().expect("decimal"));
            evaluation.metrics = (0..limits::RECORD_BYTES / 1_024).map(metric).collect();
        }
    });
    assert!(matches!(large.check(), Err(Error::TooLarge { limit: limits::RECORD_BYTES, .. })));
}

fn edited(mut record: Record, edit: impl FnOnce(&mut Record)) -> Record {
    edit(&mut record);
    record
}

#[test]
fn metrics_keep_their_decimal_text() {
    for good in ["0", "-0.0", "007", "0.93", "1e-5", "1.5E+10", "NaN", "Infinity", "-Infinity"] {
        assert_eq!(good.parse::<MetricValue>().map(|value| value.to_string()), Ok(good.to_owned()));
    }
    for bad in ["", "-", ".5", "5.", "1e", "1e+", "+1", "0x1", "nan", "inf", " 1", "1 ", "1,5", "١"] {
        assert!(bad.parse::<MetricValue>().is_err(), "{bad}");
    }
    let floats =
        [(0.1, "0.1"), (1.0, "1.0"), (1e300, "1e300"), (f64::NAN, "NaN"), (f64::NEG_INFINITY, "-Infinity")];
    for (float, text) in floats {
        assert_eq!(MetricValue::from(float).as_str(), text);
    }
}

#[test]
fn a_commitment_needs_text_and_salt_and_reveals_neither() {
    let text = SealedText::new([7; 32], "ada").expect("short");
    assert_eq!(text.verify(text.commitment()), Ok(()));
    for other in [SealedText::new([8; 32], "ada"), SealedText::new([7; 32], "adb")] {
        assert!(other.expect("short").verify(text.commitment()).is_err());
    }
    assert_eq!(SealedText::decode(&text.encode()), Ok(text.clone()));
    assert!(!format!("{text:?}").contains("ada"));
    assert!(SealedText::new([7; 32], vec![0; limits::SEALED_TEXT_BYTES]).is_ok());
    assert!(SealedText::new([7; 32], vec![0; limits::SEALED_TEXT_BYTES + 1]).is_err());
}

#[test]
fn the_longest_sealed_text_decodes() {
    let text = SealedText::new([7; 32], vec![0xff; limits::SEALED_TEXT_BYTES]).expect("at the bound");
    assert_eq!(SealedText::decode(&text.encode()), Ok(text));
}
