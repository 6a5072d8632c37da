//! Tests of progress reports: each has a phase, the numbers never decrease within a phase, and a phase with a known
//! total reaches it.

use std::sync::{Arc, Mutex};

use lineate_node::api::{LoadFile, LoadRequest, OnProgress, Progress};
use lineate_training::Corrections;
use lineate_types::TimestampUs;

use crate::store::{definitions, ingest, open, request, tester, upload};

pub(crate) fn recorder() -> (OnProgress, Arc<Mutex<Vec<Progress>>>) {
    let steps: Arc<Mutex<Vec<Progress>>> = Arc::default();
    let kept = steps.clone();
    (Arc::new(move |step| kept.lock().expect("not poisoned").push(step)), steps)
}

/// Returns the phases in order. Fails if a phase occurs again after it ended.
fn phases(steps: &Mutex<Vec<Progress>>) -> Vec<&'static str> {
    let mut phases: Vec<Vec<Progress>> = Vec::new();
    for step in steps.lock().expect("not poisoned").iter() {
        match phases.last_mut().filter(|phase| phase[0].phase == step.phase) {
            Some(phase) => phase.push(*step),
            None => phases.push(vec![*step]),
        }
    }
    for phase in &phases {
        assert!(phase.is_sorted_by_key(|step| step.done), "{phase:?}");
        assert!(phase.iter().all(|step| (step.total, step.unit) == (phase[0].total, phase[0].unit)));
        if let Some(total) = phase[0].total {
            assert_eq!(phase[phase.len() - 1].done, total, "{phase:?}");
        }
    }
    phases.iter().map(|phase| phase[0].phase).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_training_sets_and_recalls_report_progress() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let line = |airport: usize, minute: usize| {
        format!(
            "A{airport},2013-06-01T09:{:02}:00Z,,{minute}.5,{}\n",
            minute % 60,
            if minute == 7 { "" } else { "3" }
        )
    };
    let header = "origin,event_timestamp,created_timestamp,temp,wind_dir\n";
    let mut files = Vec::new();
    for rows in [20_000, 3] {
        let rows: String = (0..rows).map(|row| line(row % 90, row % 50)).collect();
        let upload = upload(&node, format!("{header}{rows}")).await;
        files.push(LoadFile { path: "rows.csv".into(), upload, hash: None });
    }
    let view = "weather".parse().expect("a name");
    let (progress, steps) = recorder();
    let reading = Default::default();
    let load = LoadRequest { project: None, view, files, again: false, run: None, reading };
    node.writes().ingest(&tester(), load, progress).await.expect("loads");
    assert_eq!(phases(&steps), ["reading", "sorting and storing", "comparing", "committing"]);

    let spine: String = (0..70_000).map(|row| format!("A{},JFK,2013-06-01T10:00:00Z\n", row % 100)).collect();
    let spine = format!("origin,dest,event_timestamp\n{spine}");
    let mut wanted = request(&node, "delays", "delay_model", &spine).await;
    wanted.window_rows = 1;
    let (progress, steps) = recorder();
    let made = lineate_training::create(&node, &tester(), wanted, Default::default(), progress)
        .await
        .expect("makes");
    assert_eq!(
        phases(&steps),
        ["taking a snapshot", "storing the spine", "joining and storing", "recording"]
    );

    let (progress, steps) = recorder();
    let name = format!("delays@v{}", made.versioned.version).parse().expect("a name");
    lineate_training::verify(&node, None, &name, progress).await.expect("verifies");
    assert_eq!(phases(&steps), ["repeating the join"]);

    let row = r#"{"origin":"A1","event_timestamp":"2013-06-01T09:59:00Z","created_timestamp":null,"temp":1.5,"wind_dir":3}"#;
    let late = ingest(&node, "weather", row).await.expect("loads");
    let datasets: Vec<_> = node.meta().read().datasets().cloned().collect();
    let corrections = Corrections {
        project: datasets[0].draft.project.clone(),
        view: "weather".parse().expect("a name"),
        after: TimestampUs::MIN,
        up_to: late.commit_time,
    };
    let (progress, steps) = recorder();
    lineate_training::recall(&node, corrections, datasets, progress).await.expect("compares");
    assert_eq!(
        phases(&steps),
        ["finding late rows", "finding rows of the same keys", "reading values", "comparing labels"]
    );
    assert_eq!(steps.lock().expect("not poisoned").last().map(|step| step.done), Some(70_000));
    node.shutdown().await.expect("stops");
}
