//! Ctrl-C: a command ends with one line that says how far it got, what effects it had, and what to do next.
//!
//! [`Unfinished::of`] has no wildcard arm, so a new command does not compile until it says what an interrupt leaves behind.

use std::pin::Pin;

use tokio::sync::oneshot;

use super::{
    Command, OPENING, PLANNING, access, backup, cluster, confirm, dataset, ledger, model, run, signals,
    source,
};
use crate::{
    error::Error,
    output::{number, progress},
    remote,
};

/// The exit code of an interrupted command: 128 plus the signal number, as in shells.
pub(crate) const INTERRUPTED: u8 = 130;

const UNCHANGED: &str = "nothing was changed";

/// Catches the interrupts of one command.
pub(super) struct Interrupts {
    first: Pin<Box<dyn Future<Output = ()> + Send>>,
    unfinished: Unfinished,
}

/// What to tell the user about the effects of a command that ends early.
#[derive(Debug, Clone, Copy)]
struct Unfinished {
    outcome: &'static str,
    /// If the command was already being recorded, it may have taken effect.
    if_recording: &'static str,
}

impl Interrupts {
    /// Catches interrupts from now on.
    pub(super) fn catch(command: &Command) -> Self {
        Self { first: Box::pin(interrupted()), unfinished: Unfinished::of(command) }
    }

    /// Runs a part of the command. An interrupt is only noticed while `work` waits, so long blocking calls belong on another thread.
    ///
    /// # Errors
    /// The work fails or is interrupted. No other part may be run after that.
    pub(super) async fn run<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            // A request to an object store blocks, and fails after an interrupt.
            ended = work => ended.map_err(|error| if remote::is_stopped() { self.unfinished.error() } else { error }),
            () = self.first.as_mut() => Err(self.unfinished.error()),
        }
    }

    /// Waits for an interrupt, for a command that makes its own report.
    pub(super) async fn wait(self) {
        self.first.await;
    }
}

impl Unfinished {
    /// The effects of a command if it is interrupted.
    fn of(command: &Command) -> Self {
        let always = |outcome: &'static str| Self { outcome, if_recording: outcome };
        match command {
            Command::Apply(_) => Self {
                outcome: "nothing was applied",
                if_recording: "it may have been applied; run it again, which applies only what is missing",
            },
            Command::Ingest(_) => Self {
                outcome: "nothing was loaded",
                if_recording: "the files may have been loaded; run the command again, which skips what is there",
            },
            Command::Fill(_) => Self {
                outcome: "nothing was filled",
                if_recording: "it may have been filled; run it again, which leaves out what is there",
            },
            Command::Backdate(_) => always("the rows may have been backdated; it is safe to run it again"),
            Command::Withdraw(_) => always("the rows may have been withdrawn; it is safe to run it again"),
            Command::Refresh(_) => {
                always("the refreshes that were complete stay; run it again for the others")
            }
            Command::Dataset(dataset::Command::Create(_)) => Self {
                outcome: "no training set was created",
                if_recording: "the training set may have been created; see `lineate dataset list`",
            },
            Command::Cluster(cluster::Command::Recover(_)) => Self {
                outcome: UNCHANGED,
                if_recording: "the recovery may be incomplete; run it again before you start the node",
            },
            Command::Cluster(cluster::Command::Grow(_)) => {
                always("it may be a node of a cluster now; it is safe to run it again")
            }
            Command::Demo(_) => always("the store keeps what was done; it is safe to run the demo again"),
            Command::Init(_) => always(
                "the store may be incomplete; run it again, which completes it and keeps existing data",
            ),
            Command::Infer(_) => always("no definition was printed, and nothing was changed"),
            Command::Export(arguments) => always(arguments.if_interrupted()),
            Command::Explain(arguments) if arguments.has_output() => {
                always("no file was written, but the ledger may have a record of the explanation")
            }
            Command::Evidence(_)
            | Command::Report(_)
            | Command::Transfer(_)
            | Command::Dataset(dataset::Command::Certify(_))
            | Command::Model(model::Command::Pull(_)) => always("no file was written"),
            Command::Verify(_) | Command::Dataset(dataset::Command::Verify(_)) => {
                always("the check is not complete")
            }
            Command::Source(source::Command::Status(_)) => always(UNCHANGED),
            Command::Source(source::Command::Wait(_)) => always("the source goes on"),
            Command::Source(source::Command::Pause(_) | source::Command::Resume(_)) => {
                always("it may have taken effect; see `lineate source status`")
            }
            Command::Source(source::Command::Replay(_)) => {
                always("the rows may have been replayed; it is safe to run it again")
            }
            Command::Source(source::Command::Retry(_)) => {
                always("the messages that were repaired stay so; run it again for the others")
            }
            Command::Check(_) => always("not all checks were run"),
            Command::Model(model::Command::Evaluate(_)) => {
                always("it may have been recorded; running it again is no further use of the test set")
            }
            Command::Backup(arguments) => always(arguments.if_interrupted()),
            Command::Restore(_) => always("no store was restored; run it again"),
            Command::Upgrade(_) => always("nothing is lost; run it again, which completes the upgrade"),
            Command::Rehash(_) => always("some hashes may have been recorded; it is safe to run it again"),
            Command::Erase(_) => always("it may have taken effect; run it again to see what is left"),
            // The store completes a removal even if its caller disconnects.
            Command::Remove(_) | Command::Retire(_) => {
                always("it may have taken effect, or still take effect; see `lineate show`")
            }
            Command::Cluster(
                cluster::Command::Found
                | cluster::Command::Replace(_)
                | cluster::Command::Remove(_)
                | cluster::Command::Lead(_),
            ) => always("it may have taken effect; see `lineate cluster status`"),
            Command::Access(
                access::Command::Grant(_) | access::Command::Revoke(_) | access::Command::Govern(_),
            ) => always("it may have taken effect; see `lineate access list`"),
            Command::Access(
                access::Command::Share(_)
                | access::Command::Unshare(super::shares::Unshare { plan: false, .. }),
            ) => always("it may have taken effect; see `lineate access shares`"),
            Command::Model(
                model::Command::Register(_) | model::Command::Promote(_) | model::Command::RemoveAlias(_),
            ) => always("it may have taken effect; see `lineate model list`"),
            Command::Run(run::Command::Start(_) | run::Command::Event(_) | run::Command::Finish(_)) => {
                always("it may have taken effect; see `lineate run list`")
            }
            Command::Ledger(ledger::Command::ReplaceKey(_)) => {
                always("it may have taken effect; see `lineate ledger checkpoint`")
            }
            Command::DefaultProject(_) | Command::Link(_) | Command::Approve(_) | Command::AcceptClock(_) => {
                always("it may have taken effect; see `lineate show`")
            }
            Command::Dataset(
                dataset::Command::List(_)
                | dataset::Command::Show(_)
                | dataset::Command::Pull(_)
                | dataset::Command::Leaks(_),
            )
            | Command::Access(
                access::Command::List | access::Command::Shares | access::Command::Unshare(_),
            )
            | Command::Model(model::Command::List(_))
            | Command::Run(run::Command::List(_))
            | Command::Ledger(ledger::Command::Checkpoint | ledger::Command::Prove(_))
            | Command::Cluster(cluster::Command::Compare | cluster::Command::Status)
            | Command::Show(_)
            | Command::Search(_)
            | Command::Preview(_)
            | Command::Get(_)
            | Command::Sql(_)
            | Command::Trace(_)
            | Command::Diff(_)
            | Command::Explain(_)
            | Command::Recall(_) => always(UNCHANGED),
            // Once these have begun, they handle interrupts themselves, or finish without waiting for anything.
            Command::Push(_)
            | Command::Serve(_)
            | Command::Ui(_)
            | Command::Tutorial(_)
            | Command::Cluster(cluster::Command::Up(_) | cluster::Command::Certificates(_))
            | Command::Health(_)
            | Command::Schema(_)
            | Command::Completions(_)
            | Command::Ledger(ledger::Command::NewKey(_)) => always(UNCHANGED),
        }
    }

    /// The effects of the command if it ends in this phase.
    fn within(self, phase: &str) -> &'static str {
        match phase {
            OPENING | PLANNING => UNCHANGED,
            backup::CHECKING_FOR_GAP => "the backup was made; see `lineate backup list`",
            // A training set is written to a file after it was recorded.
            "committing" | "recording" | "recovering" | "writing" | "uploading" => self.if_recording,
            _ => self.outcome,
        }
    }

    /// The error of the interrupted command: how far it got, and what effects it had.
    fn error(self) -> Error {
        if confirm::is_asking() {
            return Error::Abandoned { at: String::new(), outcome: UNCHANGED };
        }
        let Some(latest) = progress::latest() else {
            return Error::Abandoned { at: String::new(), outcome: self.outcome };
        };
        let share = latest.total.filter(|total| *total > 0).map(|total| latest.done.min(total) * 100 / total);
        let share = share.map_or(String::new(), |share| format!(", at {share} %"));
        let rows = match latest.rows {
            0 => String::new(),
            rows => format!(", after {}", number::counted(rows, "row")),
        };
        let outcome = self.within(&latest.phase);
        Error::Abandoned { at: format!(" while {}{share}{rows}", latest.phase), outcome }
    }
}

/// Waits for an interrupt from the terminal. The command is then dropped, which looks to a node like a caller that
/// disconnected, and an embedded store is closed cleanly. A second interrupt kills the process.
///
/// Interrupts are caught from this call on, not only while the future is polled. If it is dropped before the first one, they
/// are ignored.
pub(super) fn interrupted() -> impl Future<Output = ()> {
    let listening = signals::interrupts();
    let (first, noticed) = oneshot::channel();
    // A task of its own also notices the second one while the command is blocked, such as on a full pipe.
    tokio::spawn(async move {
        let Ok(mut interrupts) = listening else { return };
        interrupts.recv().await;
        if first.send(()).is_ok() {
            remote::stop();
            interrupts.recv().await;
            std::process::exit(INTERRUPTED.into());
        }
    });
    async move {
        // Without a handler the first interrupt ends the process, as it does any other.
        if noticed.await.is_err() {
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    fn effects(line: &str, phase: &str) -> &'static str {
        let cli = Cli::try_parse_from(["lineate"].into_iter().chain(line.split(' '))).expect(line);
        Unfinished::of(&cli.command).within(phase)
    }

    #[test]
    fn an_interrupted_command_says_what_is_there() {
        for (line, phase, expected) in [
            ("fill weather", "reading", "nothing was filled"),
            ("fill weather", "committing", "it may have been filled"),
            ("export weather --output weather.csv", "writing", "no file was written"),
            (
                "backup target",
                "copying the log",
                "there is no new backup; run it again, which continues with what was copied",
            ),
            ("backup target", backup::CHECKING_FOR_GAP, "the backup was made; see `lineate backup list`"),
            ("diff model:a model:b", "comparing", UNCHANGED),
            ("cluster replace 3", OPENING, UNCHANGED),
            (
                "cluster replace 3",
                "adding the node",
                "it may have taken effect; see `lineate cluster status`",
            ),
            ("cluster recover", "reading the store", UNCHANGED),
            ("cluster recover", "recovering", "the recovery may be incomplete"),
            ("restore b --no-later-erasures", "", "no store was restored; run it again"),
            ("infer sales.csv", "reading", "no definition was printed"),
            ("apply a.yaml", PLANNING, UNCHANGED),
            ("apply a.yaml", "committing", "it may have been applied"),
            ("remove view:v", PLANNING, UNCHANGED),
            ("remove view:v", "marking files", "it may have taken effect"),
            ("model list", "", UNCHANGED),
        ] {
            let said = effects(line, phase);
            assert!(said.starts_with(expected), "{line}, while {phase}: {said}");
        }
    }

    #[test]
    fn a_training_set_is_not_denied_while_it_is_written_to_a_file() {
        let line = "dataset create d --spine l.csv --service s --output d.parquet";
        assert_eq!(effects(line, "joining"), "no training set was created");
        assert!(effects(line, "writing").contains("may have been created"));
    }
}
