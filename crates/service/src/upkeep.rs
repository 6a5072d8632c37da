//! The background tasks of a server. Most of it is for a node of a cluster.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_node::Error as NodeError;
use lineate_signin::Providers;
use lineate_sources::Sources;
use lineate_tls::Acceptor;
use lineate_training::{Error as TrainingError, finish_row_erasures};
use lineate_watch::alerts::{Sender, Webhook};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    App, WeakApp,
    admin::comparison,
    checks,
    erasure::sweeps::sweep_and_finish,
    writes::{refreshes::refresh_due_views, withdrawals::follow_withdrawals},
};

/// How often to note how far the log is committed.
const COMMIT_TIMES_PAUSE: Duration = Duration::from_secs(1);
/// How often the leader checks whether an erasure of rows was interrupted.
const ERASURES_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failure, such as a full disk.
const FAILED_ERASURE_PAUSE: Duration = Duration::from_secs(60);
/// How often to check whether lost segments are back, for which an erasure waits.
const LOST_SEGMENTS_PAUSE: Duration = Duration::from_secs(60);
/// How often to check whether the store has a key that signs.
const KEY_PAUSE: Duration = Duration::from_secs(1);
/// How often the leader compares the states of all nodes.
const COMPARISON_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// How often to check whether a comparison is due. So a node that is restarted every day compares, too.
const DUE_PAUSE: Duration = Duration::from_secs(600);
/// How often the leader checks whether a derived view is due.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// How often the leader looks whether a check or an alert is due, and the pause after a result could not be recorded.
const CHECKS_PAUSE: Duration = Duration::from_millis(500);
const FAILED_CHECKS_PAUSE: Duration = Duration::from_secs(10);
/// How often to look at the certificates, and how often the same warning is logged.
const CERTIFICATES_PAUSE: Duration = Duration::from_secs(60);
const WARNING_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// How often to check whether the keys of a provider are due to be read again.
const PROVIDERS_PAUSE: Duration = Duration::from_secs(1);

/// Starts all tasks.
pub fn start(app: &App) {
    spawn_work(app, finish_erasures(app.downgrade(), app.stop().clone()));
    // An embedded store is open for one command, which may only read.
    if !app.is_embedded() {
        spawn_work(app, refresh_on_schedules(app.downgrade(), app.stop().clone()));
        spawn_work(app, finish_withdrawals(app.downgrade(), app.stop().clone()));
        spawn_work(app, check_on_schedules(app.downgrade(), app.stop().clone()));
    }
    if app.network().is_none() {
        return;
    }
    tokio::spawn(note_commit_times(app.downgrade(), app.stop().clone()));
    tokio::spawn(hand_over_when_full(app.downgrade(), app.stop().clone()));
    spawn_work(app, compare_daily(app.downgrade(), app.stop().clone()));
    if app.signer().wanted_key().is_some() {
        spawn_work(app, record_first_key(app.downgrade(), app.stop().clone()));
    }
}

/// Starts a task that reads or changes the store, and so waits for its working level.
fn spawn_work(app: &App, work: impl Future<Output = ()> + Send + 'static) {
    app.node().cluster().working_level().spawn(work, app.stop());
}

/// Follows the sources of views while this node leads. Must be called before the app takes requests. Only the first call counts.
pub fn follow_sources(app: &App, sources: Sources) {
    if app.set_sources(sources.clone()) {
        spawn_work(app, sources.run(app.node().clone(), app.stop().clone()));
    }
}

/// Accepts the tokens of some providers, and keeps their keys current. Must be called before the app takes requests.
pub fn follow_providers(app: &App, providers: Option<Arc<Providers>>) {
    let Some(providers) = providers else { return };
    for console in providers.consoles().iter().filter(|console| console.has_weak_secret()) {
        tracing::warn!(
            provider = console.provider(),
            "a client secret is so short that cookies could be forged"
        );
    }
    app.set_providers(providers.clone());
    let (app, stop) = (app.downgrade(), app.stop().clone());
    tokio::spawn(async move {
        let mut pause = Duration::ZERO;
        while stop.run_until_cancelled(sleep(pause)).await.is_some() {
            pause = PROVIDERS_PAUSE;
            let Some(app) = app.upgrade() else { return };
            // Not awaited, so that a provider that hangs delays no other.
            drop(providers.refresh(app.now()));
        }
    });
}

/// Sends alerts to some addresses while this node leads. A slow one delays no other.
pub fn send_alerts(app: &App, addresses: &[Webhook]) {
    for webhook in addresses {
        let mut sender = Sender::new(webhook.clone(), app.watcher().clone());
        let (weak, stop) = (app.downgrade(), app.stop().clone());
        spawn_work(app, async move {
            while stop.run_until_cancelled(sleep(CHECKS_PAUSE)).await.is_some() {
                let Some(app) = weak.upgrade() else { return };
                stop.run_until_cancelled(sender.send_due(app.node())).await;
            }
        });
    }
}

/// Lets status, probes, metrics and the log watch the certificates of the server. Only the first call counts.
pub fn watch_certificates(app: &App, tls: Acceptor) {
    if app.set_tls(tls) {
        tokio::spawn(warn_of_expiry(app.downgrade(), app.stop().clone()));
    }
}

/// Logs the certificates that are due for renewal.
async fn warn_of_expiry(app: WeakApp, stop: CancellationToken) {
    let (mut pause, mut logged, mut since) = (Duration::ZERO, Vec::new(), Instant::now());
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        pause = CERTIFICATES_PAUSE;
        let Some(app) = app.upgrade() else { return };
        let Ok(warnings) = app.certificate_warnings().await else { continue };
        if warnings != logged || since.elapsed() >= WARNING_PAUSE {
            warnings.iter().for_each(|warning| tracing::warn!(warning, "a certificate needs renewal"));
            (logged, since) = (warnings, Instant::now());
        }
    }
}

/// Runs the checks that are due, while this node leads.
async fn check_on_schedules(app: WeakApp, stop: CancellationToken) {
    let mut pause = CHECKS_PAUSE;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        let is_done = stop.run_until_cancelled(checks::run_due(&app)).await == Some(true);
        pause = if is_done { CHECKS_PAUSE } else { FAILED_CHECKS_PAUSE };
    }
}

/// Completes erasures of rows that another process or leader began, and runs the sweeps that are due.
async fn finish_erasures(app: WeakApp, stop: CancellationToken) {
    let mut pause = ERASURES_PAUSE;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        pause = ERASURES_PAUSE;
        let Some(app) = app.upgrade() else { return };
        let node = app.node();
        // An embedded store would be closed in the middle of the sweep.
        let is_sweep_due = !app.is_embedded() && node.erasures().is_sweep_due();
        let has_work = is_sweep_due || !node.erasures().row_eraser().unfinished().is_empty();
        if !node.health().log().leads || !has_work {
            continue;
        }
        // If a request is doing it, this waits for the request.
        let finishing = async {
            if is_sweep_due { sweep_and_finish(node).await } else { finish_row_erasures(node).await }
        };
        match stop.run_until_cancelled(finishing).await {
            None | Some(Ok(())) | Some(Err(TrainingError::Node(NodeError::Cancelled))) => {
                // What is left waits for lost segments.
                if !node.erasures().row_eraser().unfinished().is_empty() {
                    pause = LOST_SEGMENTS_PAUSE;
                }
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "failed to complete an erasure of rows, will retry");
                pause = FAILED_ERASURE_PAUSE;
            }
        }
    }
}

/// Refreshes the derived views that are due, while this node leads.
async fn refresh_on_schedules(app: WeakApp, stop: CancellationToken) {
    let mut pause = REFRESH_PAUSE;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        let may_have_more = stop.run_until_cancelled(refresh_due_views(&app)).await == Some(true);
        pause = if may_have_more { Duration::ZERO } else { REFRESH_PAUSE };
    }
}

/// Computes again what was made from withdrawn rows, if a request or an earlier leader has not got to it.
async fn finish_withdrawals(app: WeakApp, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(REFRESH_PAUSE)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        stop.run_until_cancelled(follow_withdrawals(&app)).await;
    }
}

async fn note_commit_times(app: WeakApp, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(COMMIT_TIMES_PAUSE)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        app.commit_times().note(app.node().health().log().commit, Instant::now());
    }
}

/// Transfers leadership when this node has no space for new data.
async fn hand_over_when_full(app: WeakApp, stop: CancellationToken) {
    let mut pause = Duration::ZERO;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        let Some(network) = app.network() else { return };
        let Some(next) = stop.run_until_cancelled(network.hand_over_if_full(app.node())).await else {
            return;
        };
        pause = next;
    }
}

/// Records the key that signs checkpoints once this node leads, so that followers can sign before the leader is asked to.
async fn record_first_key(app: WeakApp, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(KEY_PAUSE)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        if let Some(Err(error)) = stop.run_until_cancelled(app.choose_first_key()).await {
            tracing::debug!(%error, "failed to record the key that signs, will retry");
        }
        if app.has_signing_key() {
            return;
        }
    }
}

/// Compares the states of all nodes while this one leads.
async fn compare_daily(app: WeakApp, stop: CancellationToken) {
    let mut compared: Option<Instant> = None;
    while stop.run_until_cancelled(sleep(DUE_PAUSE)).await.is_some() {
        let Some(app) = app.upgrade() else { return };
        let is_due = compared.is_none_or(|last| last.elapsed() >= COMPARISON_PAUSE);
        if !is_due || !app.node().health().log().leads {
            continue;
        }
        match stop.run_until_cancelled(comparison::compare(&app)).await {
            Some(Err(error)) => {
                tracing::warn!(%error, "failed to compare the states of the nodes, will retry")
            }
            _ => compared = Some(Instant::now()),
        }
    }
}
