//! A seeded fuzzer for parsers (`docs/testing.md#fuzzing`). A test named `fuzz_TARGET` describes a [`Target`] and runs it.
//!
//! Inputs are mutations of a corpus. It begins with valid inputs, and gains each input with a new *outcome*, such as another error. This
//! stands in for coverage, which would need a build of its own.
//!
//! Invariants: a seed decides all inputs; a short run has a fixed seed and length; a long run counts processor time, and leaves every input
//! that fails, hangs or ends the process in a file.

mod long_run;
mod mutation;

use std::{
    collections::HashSet,
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use mutation::Mutator;
use xtask::fuzz::{INPUT, MINUTES};

/// The most inputs in a corpus.
const CORPUS_INPUTS: usize = 4_096;
/// How much of an outcome tells it from others.
const OUTCOME_CHARS: usize = 160;

/// A parser, and what is true of it for any bytes.
pub struct Target<'a> {
    /// The name of its test, without `fuzz_`.
    pub name: &'a str,
    /// Valid inputs; at least one.
    pub seeds: Vec<Vec<u8>>,
    /// Pieces that mean something to the parser.
    pub dictionary: &'a [&'a [u8]],
    /// The number of inputs in a short run.
    pub short_run: u32,
    /// Parses an input, panics if the result is wrong, and returns the outcome. Numbers and text in backticks are ignored in it.
    pub check: &'a dyn Fn(&[u8]) -> String,
}

impl Target<'_> {
    /// Does a short run, unless `cargo xtask fuzz` asks for a long one or for one input.
    ///
    /// # Panics
    /// An input fails.
    pub fn run(&self) {
        if let Some(path) = env::var_os(INPUT) {
            let input = fs::read(Path::new(&path)).expect("the input to replay is a file");
            eprintln!("{}: {}", self.name, (self.check)(&input));
        } else if let Ok(minutes) = env::var(MINUTES) {
            long_run::run(self, minutes.parse().expect("the minutes are a number"));
        } else {
            self.run_briefly();
        }
    }

    fn run_briefly(&self) {
        let mut corpus = Corpus::new(self, 1);
        for _ in 0..self.short_run {
            let input = corpus.next_input();
            let outcome = self.execute(&input);
            assert!(outcome.is_ok(), "{} fails for b\"{}\"", self.name, input.escape_ascii());
            corpus.offer(input, &outcome.unwrap_or_default());
        }
        assert!(corpus.outcomes.len() > 1, "all inputs of {} have the same outcome", self.name);
    }

    /// Returns the outcome of an input, or the message of its panic.
    fn execute(&self, input: &[u8]) -> Result<String, String> {
        catch_unwind(AssertUnwindSafe(|| (self.check)(input))).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default().to_owned()
        })
    }
}

/// The inputs that are worth changing.
struct Corpus<'a> {
    seeds: &'a [Vec<u8>],
    /// The seeds that were not tried yet.
    untried: std::slice::Iter<'a, Vec<u8>>,
    found: Vec<Vec<u8>>,
    outcomes: HashSet<String>,
    mutator: Mutator<'a>,
}

impl<'a> Corpus<'a> {
    fn new(target: &'a Target<'a>, seed: u64) -> Self {
        let (seeds, mutator) = (&target.seeds, Mutator::new(seed, target.dictionary));
        Self { seeds, untried: seeds.iter(), found: Vec::new(), outcomes: HashSet::new(), mutator }
    }

    fn next_input(&mut self) -> Vec<u8> {
        if let Some(seed) = self.untried.next() {
            return seed.clone();
        }
        // Most of what was found is refused early, so the seeds keep a share.
        let from_seeds = self.found.is_empty() || self.mutator.below(3) == 0;
        let parents = if from_seeds { self.seeds } else { &self.found };
        let (parent, other) = (self.mutator.below(parents.len()), self.mutator.below(parents.len()));
        self.mutator.mutate(&parents[parent], &parents[other])
    }

    /// Keeps an input if its outcome is new.
    fn offer(&mut self, input: Vec<u8>, outcome: &str) {
        if self.found.len() < CORPUS_INPUTS && self.outcomes.insert(kind_of(outcome)) {
            self.found.push(input);
        }
    }
}

/// The start of a message, without numbers and without what it quotes.
fn kind_of(message: &str) -> String {
    let words = message.split('`').step_by(2).flat_map(|text| text.split(' '));
    let words = words.filter(|word| !word.contains(|character: char| character.is_ascii_digit()));
    words.flat_map(str::chars).take(OUTCOME_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails only for three words in order, each of which has its own outcome.
    fn steps(input: &[u8]) -> String {
        assert!(!input.starts_with(b"onetwosix"), "found");
        let passed = [&b"one"[..], b"onetwo"].iter().filter(|start| input.starts_with(start)).count();
        "x".repeat(passed)
    }

    fn target() -> Target<'static> {
        let dictionary: &[&[u8]] = &[b"one", b"two", b"six"];
        Target { name: "steps", seeds: vec![b"-".to_vec()], dictionary, short_run: 20_000, check: &steps }
    }

    #[test]
    #[should_panic(expected = "steps fails for b\"onetwosix")]
    fn new_outcomes_lead_to_a_fault_that_is_named_with_its_input() {
        target().run_briefly();
    }

    #[test]
    fn a_seed_decides_the_inputs() {
        let target = target();
        let inputs = |seed| {
            let mut corpus = Corpus::new(&target, seed);
            (0..50).map(|_| corpus.next_input()).collect::<Vec<_>>()
        };
        assert_eq!(inputs(7), inputs(7));
        assert_ne!(inputs(7), inputs(8));
    }

    #[test]
    fn a_failing_input_is_shortened() {
        assert_eq!(
            long_run::shorten(&target(), b"onetwosix and more".to_vec(), "found", &|_| ()),
            b"onetwosix"
        );
    }

    #[test]
    fn numbers_and_quotes_make_no_new_outcome() {
        assert_eq!(kind_of("line 7: `a` is wrong"), kind_of("line 12: `b c` is wrong"));
        assert_ne!(kind_of("line 7: `a` is wrong"), kind_of("line 7: `a` is long"));
    }
}
