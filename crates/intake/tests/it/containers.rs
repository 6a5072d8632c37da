//! Encodings, compression and zip archives.

use std::io::{Cursor, Write};

use lineate_intake::Reading;
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::{
    as_saved::{assert_has, file, intake, options, shown},
    exports::{advised, notices},
};

const TABLE: &str = "origin,at\nKöln,2024-01-01\n";
const ROW: &str = "Köln 2024-01-01";

pub(super) fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
    zip_with(CompressionMethod::Deflated, files)
}

fn zip_with(method: CompressionMethod, files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes) in files {
        archive.start_file(*name, SimpleFileOptions::default().compression_method(method)).expect("memory");
        archive.write_all(bytes).expect("memory");
    }
    archive.finish().expect("memory").into_inner()
}

/// Changes the unpacked size that the directory of an archive declares for its last file.
pub(super) fn declaring(mut archive: Vec<u8>, bytes: u32) -> Vec<u8> {
    let entry = archive.windows(4).rposition(|magic| magic == b"PK\x01\x02").expect("a directory");
    archive[entry + 24..entry + 28].copy_from_slice(&bytes.to_le_bytes());
    archive
}

fn bzip2(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("memory")
}

fn xz(bytes: &[u8]) -> Vec<u8> {
    liblzma::encode_all(bytes, 0).expect("memory")
}

fn encoded(text: &str, label: &str) -> Vec<u8> {
    encoding_rs::Encoding::for_label(label.as_bytes()).expect("known").encode(text).0.into_owned()
}

fn read(bytes: &[u8]) -> String {
    shown(intake(&[]).open(&file("f", bytes)))
}

#[test]
fn western_text_is_read_with_a_notice() {
    let text = "ORCID;origin;at;Größe\n1;\"„Weiß“; Köln\";2024-01-01;1\u{a0}234,50 €\n2;«\u{a0}Été\u{a0}»;2024-01-02;2 €";
    let view = || {
        let columns = [("size".to_owned(), "Größe".to_owned())].into();
        intake(&[("size", "float64")]).with_reading(Reading { columns, is_strict: false })
    };
    let rows = file("f", encoded(text, "windows-1252"));
    assert_eq!(shown(view().open(&rows)), "„Weiß“; Köln 2024-01-01 1234.5; «\u{a0}Été\u{a0}» 2024-01-02 2.0");
    assert_has(&notices(&view(), &rows), "read as Windows-1252");
    assert_has(&notices(&view(), &rows), r#"("encoding", "windows-1252")"#);

    let strict = || intake(&[]).with_reading(Reading { is_strict: true, ..Reading::default() });
    assert_eq!(advised(strict, &file("f", encoded(TABLE, "windows-1252"))), ROW);
}

#[test]
fn other_encodings_are_refused_until_they_are_named() {
    for (label, city) in [("windows-1251", "Москва"), ("windows-1250", "Wrocław"), ("shift_jis", "東京")]
    {
        let text = TABLE.replace("Köln", city);
        assert_has(&read(&encoded(&text, label)), "line 2 is not UTF-8, and does not look like Western text");
        let stated = intake(&[]).with_file_options(options(|of| of.encoding = Some(label.into())));
        // A view with this option also gets files in UTF-8.
        for bytes in [encoded(&text, label), text.into_bytes()] {
            assert_eq!(shown(stated.open(&file("f", bytes))), format!("{city} 2024-01-01"));
        }
    }
    for (name, label, city) in
        [("cp932", "shift_jis", "髙崎"), ("CP936", "gbk", "北京"), ("cp949", "euc-kr", "서울")]
    {
        let stated = intake(&[]).with_file_options(options(|of| of.encoding = Some(name.into())));
        let rows = file("f", encoded(&TABLE.replace("Köln", city), label));
        assert_eq!(shown(stated.open(&rows)), format!("{city} 2024-01-01"));
    }
    assert!(lineate_intake::check_file_options(&options(|of| of.encoding = Some("latin-1".into()))).is_ok());
    assert!(lineate_intake::check_file_options(&options(|of| of.encoding = Some("ansi".into()))).is_err());
}

#[test]
fn a_file_in_two_encodings_is_refused() {
    let (western, row) = (encoded(TABLE, "windows-1252"), "Zürich,2024-01-01\n");
    assert_has(
        &read(&[&western, row.as_bytes()].concat()),
        "line 3 looks like UTF-8, but earlier lines are not",
    );
    assert_has(
        &read(&[TABLE.as_bytes(), &encoded(row, "windows-1252")].concat()),
        "line 3 is not valid UTF-8",
    );
}

#[test]
fn compressed_text_is_read_whole_or_refused() {
    let (table, (start, end)) = (TABLE.as_bytes(), TABLE.as_bytes().split_at(12));
    let json = r#"[{"origin":"Köln","at":"2024-01-01"}]"#.as_bytes();
    let with_others: [(&str, &[u8]); 4] =
        [("README.txt", b"a"), ("data/", b""), ("data/a.csv", table), ("__MACOSX/data/._a.csv", b"\0")];
    for (name, packed) in [
        ("bzip2", [bzip2(start), bzip2(end)].concat()),
        ("xz", [xz(start), xz(end)].concat()),
        ("xz", xz(&encoded(TABLE, "windows-1252"))),
        ("zip", zip(&[("a.json", json)])),
        ("zip", zip(&with_others)),
        ("zip", zip_with(CompressionMethod::Stored, &[("a.csv", table)])),
        ("zip", zip_with(CompressionMethod::Bzip2, &[("a.csv", table)])),
    ] {
        assert_eq!(read(&packed), ROW, "{name}");
        assert_has(&notices(&intake(&[]), &file("f", &packed)), &format!(r#"("compression", "{name}")"#));
        assert_has(&read(&packed[..packed.len() - 7]), "truncated or damaged");
    }
    let mut changed = zip_with(CompressionMethod::Stored, &[("a.csv", table)]);
    let at = changed.windows(4).position(|year| year == b"2024").expect("stored");
    changed[at] = b'1';
    assert_has(&read(&changed), "zip data is truncated or damaged");
    assert_eq!(read(b"BZh1,origin,at\n1,a,2024-01-01"), "a 2024-01-01");
}

#[test]
fn an_archive_needs_exactly_one_table_within_the_limit() {
    let (table, long) = (TABLE.as_bytes(), TABLE.repeat(100));
    for (archive, why) in [
        (
            zip(&[("train.csv", table), ("test.csv", table)]),
            "2 files, such as `train.csv`, `test.csv`; unpack it",
        ),
        (zip(&[]), "no file with data"),
        (zip(&[("a.csv.xz", &xz(table))]), "compressed twice"),
        (zip(&[("META-INF/manifest.xml", b""), ("content.xml", b"")]), "save it as xlsx"),
        (declaring(zip(&[("a.csv", table)]), 1 << 30), "unpacks to more than 256 MiB"),
        (declaring(zip(&[("a.csv", long.as_bytes())]), 100), "larger than its declared"),
    ] {
        assert_has(&read(&archive), why);
    }
}
