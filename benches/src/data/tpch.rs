//! The tables and queries of TPC-H, as its specification prescribes them. Each table also has a time, because views need one.

use std::{
    fs, iter,
    path::{Path, PathBuf},
};

use arrow::{array::RecordBatch, compute::cast, datatypes::DataType, record_batch::RecordBatchReader};
use tpchgen::{
    generators::{
        CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator,
        PartSuppGenerator, RegionGenerator, SupplierGenerator,
    },
    q_and_a::queries::query,
};
use tpchgen_arrow::{
    CustomerArrow, LineItemArrow, NationArrow, OrderArrow, PartArrow, PartSuppArrow, RegionArrow,
    SupplierArrow,
};

use super::{
    Log, file,
    generate::{START_US, times},
};
use crate::{Error, Result};

const EVENT_TIME: &str = "loaded_at";

/// The tables in files, and the definitions of their views.
#[derive(Debug, Clone)]
pub struct Tables {
    /// The definitions, YAML.
    pub definitions: PathBuf,
    /// One file for each table.
    pub logs: Vec<Log>,
}

/// A table.
struct Table {
    name: &'static str,
    keys: &'static [&'static str],
    /// Generates its rows at a scale.
    rows: fn(f64) -> Box<dyn RecordBatchReader>,
}

const TABLES: [Table; 8] = [
    Table {
        name: "customer",
        keys: &["c_custkey"],
        rows: |scale| Box::new(CustomerArrow::new(CustomerGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "lineitem",
        keys: &["l_orderkey", "l_linenumber"],
        rows: |scale| Box::new(LineItemArrow::new(LineItemGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "nation",
        keys: &["n_nationkey"],
        rows: |scale| Box::new(NationArrow::new(NationGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "orders",
        keys: &["o_orderkey"],
        rows: |scale| Box::new(OrderArrow::new(OrderGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "part",
        keys: &["p_partkey"],
        rows: |scale| Box::new(PartArrow::new(PartGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "partsupp",
        keys: &["ps_partkey", "ps_suppkey"],
        rows: |scale| Box::new(PartSuppArrow::new(PartSuppGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "region",
        keys: &["r_regionkey"],
        rows: |scale| Box::new(RegionArrow::new(RegionGenerator::new(scale, 1, 1))),
    },
    Table {
        name: "supplier",
        keys: &["s_suppkey"],
        rows: |scale| Box::new(SupplierArrow::new(SupplierGenerator::new(scale, 1, 1))),
    },
];

/// The values with which the specification checks each query.
const VALUES: [&[&str]; 22] = [
    &["90"],
    &["15", "BRASS", "EUROPE"],
    &["BUILDING", "1995-03-15"],
    &["1993-07-01"],
    &["ASIA", "1994-01-01"],
    &["1994-01-01", "0.06", "24"],
    &["FRANCE", "GERMANY"],
    &["BRAZIL", "AMERICA", "ECONOMY ANODIZED STEEL"],
    &["green"],
    &["1993-10-01"],
    &["GERMANY"],
    &["MAIL", "SHIP", "1994-01-01"],
    &["special", "requests"],
    &["1995-09-01"],
    &["1996-01-01"],
    &["Brand#45", "MEDIUM POLISHED", "49", "14", "23", "45", "19", "3", "36", "9"],
    &["Brand#23", "MED BOX"],
    &["300"],
    &["Brand#12", "Brand#23", "Brand#34", "1", "10", "20"],
    &["forest", "1994-01-01", "CANADA"],
    &["SAUDI ARABIA"],
    &["13", "31", "23", "29", "30", "18", "17"],
];

/// The queries of which the specification only wants the first rows, and how many. Their texts do not say so.
const FIRST_ROWS: [(i32, usize); 5] = [(2, 100), (3, 10), (10, 20), (18, 100), (21, 100)];

/// The query that the specification writes with a view, which a query cannot create.
const TOP_SUPPLIER: i32 = 15;
const TOP_SUPPLIER_QUERY: &str = "\
select s_suppkey, s_name, s_address, s_phone, total_revenue
from supplier, (REVENUE) as revenue
where s_suppkey = supplier_no and total_revenue = (select max(total_revenue) from (REVENUE) as revenues)
order by s_suppkey";
const REVENUE: &str = "\
select l_suppkey as supplier_no, sum(l_extendedprice * (1 - l_discount)) as total_revenue
from lineitem
where l_shipdate >= date ':1' and l_shipdate < date ':1' + interval '3' month
group by l_suppkey";

impl Tables {
    /// Writes the tables and the definitions into a directory. Tables that are there already are used again.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(scale: f64, directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory).map_err(Error::file(directory))?;
        let (mut logs, mut entities, mut views) = (Vec::new(), String::new(), String::new());
        for Table { name, keys, rows } in TABLES {
            let (path, rows) = (directory.join(format!("tpch-{scale}-{name}.parquet")), rows(scale));
            let schema = rows.schema();
            let types = schema.fields().iter();
            let types = types.map(|field| (field.name().clone(), type_text(field.data_type())));
            let (of_keys, features): (Vec<_>, Vec<_>) =
                types.partition(|(column, _)| keys.contains(&column.as_str()));
            let list = |columns: &[(String, String)]| {
                let columns =
                    columns.iter().map(|(name, data_type)| format!("{{name: {name}, type: {data_type}}}"));
                columns.collect::<Vec<_>>().join(", ")
            };
            entities += &format!("  - {{name: {name}_key, keys: [{}]}}\n", list(&of_keys));
            views += &format!(
                "  - {{name: {name}, entity: {name}_key, event_time: {EVENT_TIME}, features: [{}]}}\n",
                list(&features)
            );
            if !path.exists() {
                let unfinished = path.with_extension("unfinished");
                file::write(&unfinished, rows.map(|batch| with_time(&batch?)))?;
                fs::rename(&unfinished, &path).map_err(Error::file(&path))?;
            }
            logs.push(Log { view: name.to_owned(), path });
        }
        let definitions = directory.join("tpch.yaml");
        let text = format!("project: tpch\nentities:\n{entities}views:\n{views}");
        fs::write(&definitions, text).map_err(Error::file(&definitions))?;
        Ok(Self { definitions, logs })
    }
}

/// The type of a key or feature, as it is written in definitions. Keys are integers of any size.
fn type_text(data_type: &DataType) -> String {
    match data_type {
        DataType::Date32 => "date".to_owned(),
        DataType::Decimal128(precision, scale) => format!("\"decimal({precision},{scale})\""),
        DataType::Int32 | DataType::Int64 => "int64".to_owned(),
        _ => "string".to_owned(),
    }
}

/// Adds the time, and writes text as most tools do.
fn with_time(batch: &RecordBatch) -> Result<RecordBatch> {
    let schema = batch.schema();
    let mut columns = Vec::with_capacity(batch.num_columns() + 1);
    for (field, column) in schema.fields().iter().zip(batch.columns()) {
        let column = match field.data_type() {
            DataType::Utf8View => cast(column, &DataType::Utf8)?,
            _ => column.clone(),
        };
        columns.push((field.name().as_str(), column, false));
    }
    columns.push((EVENT_TIME, times(iter::repeat_n(START_US, batch.num_rows())), false));
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

/// The queries in their order, for tables of this scale.
pub fn statements(scale: f64) -> Vec<String> {
    let statement = |(number, values): (i32, &[&str])| {
        let mut text = match number {
            TOP_SUPPLIER => TOP_SUPPLIER_QUERY.replace("REVENUE", REVENUE),
            // The share of the stock from which on it is important is smaller in larger tables.
            11 => query(number).unwrap_or_default().replace(":2", &format!("{:.7}", 0.0001 / scale)),
            _ => query(number).unwrap_or_default().to_owned(),
        };
        // The last one first: `:1` is also a part of `:10`.
        for (before, value) in values.iter().enumerate().rev() {
            text = text.replace(&format!(":{}", before + 1), value);
        }
        if let Some((_, rows)) = FIRST_ROWS.into_iter().find(|(limited, _)| *limited == number) {
            text = format!("{} limit {rows}", text.trim_end_matches(';'));
        }
        // Some parsers do not know the precision of an interval.
        text.replace(" day (3)", " day")
    };
    (1..).zip(VALUES).map(statement).collect()
}

/// The same query about all versions of the rows, and not only about the latest ones. Each row has one version.
pub fn of_histories(statement: &str) -> String {
    let tables = TABLES.map(|Table { name, .. }| format!("{name} as (select * from {name}__history)"));
    format!("with {} {statement}", tables.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_query_has_its_values() {
        let statements = statements(1.0);
        assert_eq!(statements.len(), 22);
        for statement in &statements {
            assert!(statement.contains("select") && !statement.contains(':'), "{statement}");
        }
        assert!(statements[2].ends_with("o_orderdate limit 10"), "{}", statements[2]);
        assert!(statements[10].contains("* 0.0001"), "{}", statements[10]);
        assert!(statements[15].contains("in (49, 14, 23, 45, 19, 3, 36, 9)"), "{}", statements[15]);
        assert!(
            of_histories("select 1")
                .starts_with("with customer as (select * from customer__history), lineitem")
        );
    }
}
