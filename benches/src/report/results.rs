//! The results of workloads, one file each. All of them take hours, so the page shows the last result of each, with the conditions under
//! which it was measured.

use std::{
    fs,
    path::{Path, PathBuf},
};

use lineate_types::Hash;
use serde::{Deserialize, Serialize};

use super::Section;
use crate::{Error, Result};

/// What one workload measured, and when.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Part {
    /// Identifies the program that was measured ([`identify`]).
    pub program: String,
    /// Facts of the machine, the checkout and the peers, as names and values.
    pub conditions: Vec<(String, String)>,
    /// The day.
    pub date: String,
    /// How long it took; zero if that is not known.
    pub minutes: f64,
    /// Share of the processor time that went to other machines meanwhile; none if the system does not tell.
    pub steal: Option<f64>,
    /// What the page says about it.
    pub section: Section,
}

/// The results at one scale.
#[derive(Debug)]
pub struct Results {
    directory: PathBuf,
}

impl Results {
    /// Opens the results in a directory.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn open(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
        Ok(Self { directory })
    }

    /// What a workload measured; none if it did not run yet, or if its file is from a benchmark that kept other figures.
    pub fn load(&self, workload: &str) -> Option<Part> {
        serde_json::from_slice(&fs::read(self.file(workload)).ok()?).ok()
    }

    /// Keeps what a workload measured.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, workload: &str, part: &Part) -> Result<()> {
        let path = self.file(workload);
        let text = serde_json::to_string(part).map_err(|cause| Error::program(workload, cause))? + "\n";
        let unfinished = path.with_extension("unfinished");
        fs::write(&unfinished, text).map_err(Error::file(&unfinished))?;
        fs::rename(&unfinished, &path).map_err(Error::file(&path))
    }

    fn file(&self, workload: &str) -> PathBuf {
        self.directory.join(format!("{workload}.json"))
    }
}

/// A short hash of a program.
///
/// # Errors
/// It cannot be read.
pub fn identify(program: &Path) -> Result<String> {
    Ok(Hash::of(&fs::read(program).map_err(Error::file(program))?).short())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::ValueEnum;

    use super::{
        super::{chart, readme, render},
        *,
    };
    use crate::workload::Workload;

    #[test]
    fn the_page_the_chart_and_the_readme_are_what_the_results_give() {
        let benches = xtask::tree::root().join("benches");
        let results = Results::open(benches.join("results")).expect("opens");
        let load = |workload: &Workload| Some((*workload, results.load(&workload.name())?));
        let parts: BTreeMap<Workload, Part> = Workload::value_variants().iter().filter_map(load).collect();
        let workloads = Workload::with_parts(&parts);
        expect_test::expect_file![benches.join("REPORT.md")].assert_eq(&render("REPORT.svg", &workloads));
        expect_test::expect_file![benches.join("REPORT.svg")].assert_eq(&chart(&workloads));
        let path = xtask::tree::root().join("README.md");
        let text = readme(&fs::read_to_string(&path).expect("reads"), &workloads).expect("has markers");
        assert!(!text.contains(": not measured") && !text.contains("| not measured"), "{text}");
        expect_test::expect_file![path].assert_eq(&text);
    }

    #[test]
    fn a_result_is_kept() {
        let directory = tempfile::tempdir().expect("a directory");
        let open = || Results::open(directory.path().join("results")).expect("opens");
        assert!(open().load("w1").is_none());
        let part = Part {
            program: "12ab".into(),
            conditions: vec![("processor".into(), "A Chip".into())],
            date: "2026-01-02".into(),
            minutes: 1.5,
            steal: None,
            section: Section { title: "W1".into(), ..Section::default() },
        };
        open().save("w1", &part).expect("saves");
        assert_eq!(format!("{:?}", open().load("w1")), format!("{:?}", Some(part)));
    }
}
