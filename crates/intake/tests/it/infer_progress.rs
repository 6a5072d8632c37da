//! Inferring a view reports how far it is.

use std::{cell::RefCell, sync::Arc};

use arrow::array::{ArrayRef, Int64Array};
use bytes::Bytes;
use lineate_intake::{
    ForeignFile,
    infer::{InferProgress, Known, infer},
};
use lineate_types::FileOptions;

use super::{NOON_US, files::parquet, table, times};

const ROWS: u64 = 3_000;

#[test]
fn both_passes_report_rows_and_a_total_in_every_format() {
    let csv: String = (0..ROWS).map(|row| format!("{row},2013-06-01T12:00:00Z\n")).collect();
    let ndjson: String =
        (0..ROWS).map(|row| format!("{{\"id\":{row},\"at\":\"2013-06-01T12:00:00Z\"}}\n")).collect();
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(0..ROWS as i64));
    let typed = parquet(&table(vec![("id", ids), ("at", times(vec![Some(NOON_US); ROWS as usize]))]));
    let known = Known { keys: vec!["id".into()], event_time: Some("at".into()), label: None };
    for bytes in [Bytes::from(format!("id,at\n{csv}")), Bytes::from(ndjson), typed] {
        let files = ["one", "two"].map(|name| ForeignFile::from_bytes(name, bytes.clone()));
        let reports: RefCell<Vec<InferProgress>> = RefCell::default();
        infer(&files, &known, &FileOptions::default(), &|progress| reports.borrow_mut().push(progress))
            .map(|(inferred, _)| inferred)
            .expect("a view");
        for phase in ["finding types", "finding keys"] {
            let reports = reports.borrow();
            let of_phase = reports.iter().filter(|progress| progress.phase == phase);
            let counts: Vec<(u64, u64)> =
                of_phase.map(|progress| (progress.rows, progress.total_rows)).collect();
            assert!(counts.len() > 2, "{phase}: not only at the ends of files: {counts:?}");
            assert!(counts.is_sorted_by_key(|(rows, _)| *rows), "{phase}: {counts:?}");
            assert!(counts.iter().all(|(rows, total)| rows <= total), "{phase}: {counts:?}");
            assert!(counts.contains(&(ROWS, 2 * ROWS)), "{phase}: {counts:?}");
            assert_eq!(counts.last(), Some(&(2 * ROWS, 2 * ROWS)), "{phase}");
        }
    }
}
