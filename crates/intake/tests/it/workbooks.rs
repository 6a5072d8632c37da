//! Sheets of xlsx workbooks.

use lineate_intake::{SpineIntake, infer};
use lineate_types::{DecimalMark, FileOptions};

use super::{
    as_saved::{assert_has, file, intake, options, shown},
    containers::{declaring, zip},
    exports::{advised, notices, roles},
    *,
};

const RELATIONS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
/// The formats 1 to 4 are a date, a date with a time, a time of day and a duration.
const STYLES: &str = r#"<styleSheet><cellXfs><xf numFmtId="0"/><xf numFmtId="14"/><xf numFmtId="22"/><xf numFmtId="20"/>
    <xf numFmtId="46"/></cellXfs></styleSheet>"#;

/// Rows as lines with bars between cells. A cell is a number, a number with `@` and its format, XML, or else a shared text.
fn sheet(rows: &str, texts: &mut Vec<String>) -> String {
    let mut xml = String::new();
    for (row, line) in (1..).zip(rows.split('\n')) {
        xml += &format!(r#"<row r="{row}">"#);
        for (column, cell) in ('A'..).zip(line.split('|')).filter(|(_, cell)| !cell.is_empty()) {
            let (number, format) = cell.split_once('@').unwrap_or((cell, "0"));
            let rest = match cell.strip_prefix('=') {
                Some(xml) => xml.to_owned(),
                None if number.parse::<f64>().is_ok() => format!(r#"s="{format}"><v>{number}</v>"#),
                None => {
                    texts.push(format!("<si><t>{}</t></si>", cell.trim_start_matches('\'')));
                    format!(r#"t="s"><v>{}</v>"#, texts.len() - 1)
                }
            };
            xml += &format!(r#"<c r="{column}{row}" {rest}</c>"#);
        }
        xml += "</row>";
    }
    format!("<worksheet><sheetData>{xml}</sheetData></worksheet>")
}

/// A workbook with some properties. A sheet whose name begins with `_` is hidden.
fn workbook_with(properties: &str, sheets: &[(&str, &str)]) -> Vec<u8> {
    let link = |id: &str, kind: &str, to: &str| {
        format!(r#"<Relationship Id="{id}" Type="{RELATIONS}/{kind}" Target="{to}"/>"#)
    };
    let (mut parts, mut texts, mut listed, mut links) =
        (Vec::new(), Vec::new(), String::new(), String::new());
    for (at, (name, rows)) in sheets.iter().enumerate() {
        let state = if name.starts_with('_') { "hidden" } else { "visible" };
        listed += &format!(r#"<sheet name="{name}" sheetId="{at}" state="{state}" r:id="r{at}"/>"#);
        links += &link(&format!("r{at}"), "worksheet", &format!("worksheets/sheet{at}.xml"));
        parts.push((format!("xl/worksheets/sheet{at}.xml"), sheet(rows, &mut texts)));
    }
    let root = link("r", "officeDocument", "xl/workbook.xml");
    let others = [
        ("_rels/.rels", format!("<Relationships>{root}</Relationships>")),
        ("xl/_rels/workbook.xml.rels", format!("<Relationships>{links}</Relationships>")),
        (
            "xl/workbook.xml",
            format!(
                r#"<workbook xmlns:r="{RELATIONS}"><workbookPr {properties}/><sheets>{listed}</sheets></workbook>"#
            ),
        ),
        ("xl/styles.xml", STYLES.to_owned()),
        ("xl/sharedStrings.xml", format!("<sst>{}</sst>", texts.concat())),
    ];
    parts.extend(others.map(|(name, xml)| (name.to_owned(), xml)));
    zip(&parts.iter().map(|(name, xml)| (name.as_str(), xml.as_bytes())).collect::<Vec<_>>())
}

fn workbook(rows: &str) -> ForeignFile {
    file(
        "f",
        workbook_with(
            "",
            &[("Notes", "Made by\nthe till"), ("Sales", rows), ("Empty", ""), ("_lists", "a|b")],
        ),
    )
}

#[test]
fn cells_keep_their_values_whatever_their_format() {
    for (data_type, cell, expected) in [
        ("float64", "1.234", "1.234"),
        ("float64", "'1.234,5", "1234.5"),
        ("float64", r#"=t="e"><v>#N/A</v>"#, "-"),
        ("float64", "=><f>1+1</f><v>2</v>", "2.0"),
        ("decimal(9,2)", "0.30000000000000004", "0.30"),
        ("int64", "123456789012345", "123456789012345"),
        ("bool", r#"=t="b"><v>1</v>"#, "true"),
        ("string", "1.234", "1.234"),
        ("string", "'007", "007"),
        ("string", "a, \"b\\\"&#13;&#10;c", "a, \"b\\\"\r\nc"),
        ("string", "", "-"),
        ("date", "45063@1", "2023-05-17"),
        ("date", "59@1", "1900-02-28"),
        ("timestamp", "45063.547222222223@2", "2023-05-17T13:08:00Z"),
        ("duration", "0.5@3", "PT43200S"),
        ("duration", "1.5@4", "PT129600S"),
    ] {
        // The decimal mark is about texts. Numbers have none.
        let view = intake(&[("x", data_type)])
            .with_file_options(options(|of| of.decimal_mark = Some(DecimalMark::Comma)));
        let rows = workbook(&format!("origin|at|x\na|45292@1|{cell}"));
        assert_eq!(shown(view.open(&rows)), format!("a 2024-01-01 {expected}"), "{cell}");
    }
    let from_1904 = workbook_with(r#"date1904="1""#, &[("a", "origin|at\na|43830@1")]);
    assert_eq!(shown(intake(&[]).open(&file("f", &from_1904))), "a 2024-01-01");
    assert_eq!(shown(intake(&[]).open(&file("f", zip(&[("a.xlsx", &from_1904)])))), "a 2024-01-01");
}

#[test]
fn errors_name_the_row_of_the_sheet() {
    for (cell, why) in [
        ("1.5", "line 6, column `x`: expected int64"),
        ("1.23456789012346E+18", "may have been rounded"),
        ("=><f>1+1</f><v></v>", "a formula in row 6 was never calculated"),
    ] {
        let rows =
            workbook(&format!("Sales&#10;of 2024\n\n|origin|at|x\n|a&#10;b|45292@1|1\n\n|b|45292@1|{cell}"));
        assert_has(&shown(intake(&[("x", "int64")]).open(&rows)), why);
    }
}

#[test]
fn a_zero_in_place_of_the_result_of_a_formula_is_refused_if_it_is_used() {
    let of_xlsxwriter = r#"/><calcPr calcId="124519" fullCalcOnLoad="1""#;
    for (properties, second, expected) in [
        (of_xlsxwriter, 0, "line 2, column `x`: its formula was never calculated"),
        (of_xlsxwriter, 2, "a 2024-01-01 0; b 2024-01-01 2"),
        ("", 0, "a 2024-01-01 0; b 2024-01-01 0"),
    ] {
        let rows =
            format!("origin|at|x\na|45292@1|=><f>D2</f><v>0</v>\nb|45292@1|=><f>D3</f><v>{second}</v>");
        let book = file("f", workbook_with(properties, &[("a", &rows)]));
        assert_has(&shown(intake(&[("x", "int64")]).open(&book)), expected);
        assert_eq!(shown(intake(&[]).open(&book)), "a 2024-01-01; b 2024-01-01");
    }
}

#[test]
fn totals_serial_dates_and_several_sheets_get_an_option_that_works() {
    let view = || intake(&[("x", "int64")]);
    assert_eq!(
        advised(view, &workbook("origin|at|x\na|45292@1|1\n\nTotal||1\nSource: the till")),
        "a 2024-01-01 1"
    );
    assert_eq!(advised(view, &workbook("origin|at|x\na|45292|1")), "a 2024-01-01 1");

    let two = file(
        "f",
        workbook_with("", &[("May 1", "origin|at|x\na|45292@1|1"), ("June", "origin|at|x\nb|45292@1|2")]),
    );
    assert_eq!(advised(view, &two), "a 2024-01-01 1");
    let with = |sheet: &str| view().with_file_options(options(|of| of.sheet = Some(sheet.into())));
    assert_eq!(shown(with("june").open(&two)), "b 2024-01-01 2");
    assert_has(&notices(&with("june"), &two), r#"[("container", "xlsx"), ("sheet", "June")]"#);
    assert_has(
        &shown(with("July").open(&two)),
        "sheet `July` with values; say `--sheet 'May 1'` or `--sheet 'June'`",
    );
    // A load tells the sheets of one workbook apart by this.
    assert_eq!(with("june").sheet_used(&two).expect("valid").as_deref(), Some("June"));
    assert_eq!(with("Sales").sheet_used(&workbook("origin|at|x")).expect("valid"), None);
}

#[test]
fn infer_and_labels_take_a_sheet() {
    let rows =
        workbook("Sales\nuser_id|Date|Time|price|note\n1|45292@1|0.5@3|1.234|'1,5\n1|45293@1|0.75@3|2|'2,5");
    let files = std::slice::from_ref(&rows);
    let (inferred, found) =
        infer::infer(files, &infer::Known::default(), &FileOptions::default(), &|_| {}).expect("valid");
    assert_eq!(roles(&inferred), "Key(Int64) EventTime - Feature(Float64) Feature(Float64)");
    let labels = SpineIntake::new("Date", [], true).expect("valid").with_file_options(found.options);
    assert_eq!(
        shown(labels.open(&rows)),
        "1 2024-01-01T12:00:00Z 12:00:00 1.234 1.5; 1 2024-01-02T18:00:00Z 18:00:00 2.0 2.5"
    );
}

#[test]
fn a_damaged_or_oversized_workbook_is_refused() {
    let whole = workbook_with("", &[("a", "origin|at\na|45292@1")]);
    let read = |bytes: &[u8]| shown(intake(&[]).open(&file("f", bytes)));
    assert_has(&read(&whole[..whole.len() / 2]), "truncated or damaged");
    assert_has(
        &read(&declaring(whole, 1 << 30)),
        "`sharedstrings.xml` of the workbook has more than 256 MiB",
    );
    for cell in ["A1", "A4000000000"] {
        let rows = format!("origin|at\na|=s=\"1\"><v>45292</v></c><c r=\"{cell}\"><v>1</v>");
        assert_has(&read(&workbook_with("", &[("a", &rows)])), "the workbook is damaged");
    }
}
