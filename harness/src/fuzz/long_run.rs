//! Fuzzes one target for some minutes. It needs the process to itself: it reads its clock, limits its memory, and ends it if an input hangs.

use std::{
    cell::RefCell,
    collections::HashSet,
    env,
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    os::unix::fs::FileExt,
    panic,
    path::{Path, PathBuf},
    process,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::{
    process::{Resource, Rlimit, setrlimit},
    time::{ClockId, clock_gettime},
};
use xtask::fuzz::{DIRECTORY, SEED};

use super::{Corpus, Target, kind_of};

/// An input hangs if it takes more processor time.
const HANG: Duration = Duration::from_secs(10);
/// The address space of the process. An input that asks for more ends it.
const MEMORY_BYTES: u64 = 4 << 30;
/// A run ends after this many failures at different places.
const MOST_FAILURES: usize = 20;
/// How many executions may be spent on shortening an input.
const SHORTENING_STEPS: usize = 1_000;

thread_local! {
    /// Where the last panic was.
    static PLACE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs a target. It goes on after a failure, and saves one input for each place that panics.
pub(super) fn run(target: &Target<'_>, minutes: f64) {
    let name = target.name;
    let seed = env::var(SEED).map(|seed| seed.parse().expect("the seed is a number"));
    let seed = seed.unwrap_or_else(|_| RandomState::new().hash_one(name) >> 32);
    let directory = env::var_os(DIRECTORY).map_or_else(env::temp_dir, PathBuf::from);
    fs::create_dir_all(&directory).expect("the directory for inputs can be made");
    let current = Current::new(directory.join(format!("{name}-{seed}-last")));
    say(&format!("{name}: seed {seed}; if the process dies, {}", replay(name, &current.path)));
    // Not every system has this limit.
    let _ = setrlimit(Resource::As, Rlimit { current: Some(MEMORY_BYTES), maximum: Some(MEMORY_BYTES) });
    watch(name, &current);
    let loud = panic::take_hook();
    panic::set_hook(Box::new(|panic| {
        PLACE.set(panic.location().map(ToString::to_string).unwrap_or_default())
    }));

    let (mut corpus, mut places, mut executions) = (Corpus::new(target, seed), HashSet::new(), 0_u64);
    let start = processor_time();
    let seconds = || (processor_time() - start).as_secs_f64();
    while seconds() < minutes * 60.0 && places.len() < MOST_FAILURES {
        let input = corpus.next_input();
        current.set(&input);
        executions += 1;
        match target.execute(&input) {
            Ok(outcome) => corpus.offer(input, &outcome),
            Err(_) if !places.insert(PLACE.with_borrow(Clone::clone)) => {}
            Err(message) => {
                let (place, path) = (PLACE.take(), directory.join(format!("{name}-{seed}-{executions}")));
                fs::write(&path, shorten(target, input, &message, &|input| current.set(input)))
                    .expect("the input can be saved");
                say(&format!("{name}: FAILED at {place}: {message:.600}\n  {}", replay(name, &path)));
            }
        }
    }
    panic::set_hook(loud);
    let (seconds, outcomes, failures) = (seconds(), corpus.outcomes.len(), places.len());
    say(&format!(
        "{name}: {executions} executions in {seconds:.0} s of processor time, {outcomes} outcomes, {failures} failures"
    ));
    fs::remove_file(&current.path).expect("the last input can be removed");
    assert_eq!(failures, 0, "{name} failed");
}

/// Removes parts of an input while it fails with the same kind of message. Calls `announce` before each execution.
pub(super) fn shorten(
    target: &Target<'_>,
    mut input: Vec<u8>,
    message: &str,
    announce: &dyn Fn(&[u8]),
) -> Vec<u8> {
    let first_line = |message: &str| kind_of(message.lines().next().unwrap_or_default());
    let (mut length, mut at) = (input.len() / 2, 0);
    for _ in 0..SHORTENING_STEPS {
        if at >= input.len() {
            (length, at) = (length / 2, 0);
        }
        if length == 0 {
            break;
        }
        let shorter = [&input[..at], input.get(at + length..).unwrap_or_default()].concat();
        announce(&shorter);
        match target.execute(&shorter).is_err_and(|other| first_line(&other) == first_line(message)) {
            true => input = shorter,
            false => at += length,
        }
    }
    input
}

/// The input that is being executed. It is in a file beforehand, because a process cannot save it when its stack or memory runs out.
struct Current {
    path: PathBuf,
    file: File,
    number: Arc<AtomicU64>,
}

impl Current {
    fn new(path: PathBuf) -> Self {
        Self { file: File::create(&path).expect("the input can be saved"), path, number: Arc::default() }
    }

    fn set(&self, input: &[u8]) {
        let written = self.file.write_all_at(input, 0).and_then(|()| self.file.set_len(input.len() as u64));
        written.expect("the input can be saved");
        self.number.fetch_add(1, Ordering::Relaxed);
    }
}

/// Ends the process if one input takes too long. The thread ends when `current` is dropped.
fn watch(name: &str, current: &Current) {
    let message = format!("{name}: FAILED: an input hangs\n  {}", replay(name, &current.path));
    let number = Arc::downgrade(&current.number);
    thread::spawn(move || {
        let (mut seen, mut since) = (0, processor_time());
        while let Some(now) = number.upgrade().map(|number| number.load(Ordering::Relaxed)) {
            if now != seen {
                (seen, since) = (now, processor_time());
            } else if processor_time() - since > HANG {
                say(&message);
                process::exit(1);
            }
            thread::sleep(Duration::from_secs(1));
        }
    });
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().expect("invariant: a process has no negative time")
}

fn replay(name: &str, input: &Path) -> String {
    format!("replay with `cargo xtask fuzz {name} --input {}`", input.display())
}

/// Prints a line, which the test runner does not capture.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
