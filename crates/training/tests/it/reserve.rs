//! Tests of training sets on a disk that becomes full at any step.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_harness::Deadline;
use lineate_node::{DiskSpace, api::Unfinished};
use lineate_types::{ErrorKind, HasKind};

use crate::{
    cut_off::{recorded, stored},
    store::{create, definitions, ingest, open_on, tester},
};

/// More checks of the free space than one training set makes.
const LOOKS: u64 = 50;

/// A disk that is full after this number of checks.
#[derive(Debug, Clone, Default)]
struct Looks(Arc<AtomicU64>);

impl DiskSpace for Looks {
    fn available_bytes(&self, _: &Path) -> lineate_storage::Result<u64> {
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |looks| looks.checked_sub(1));
        Ok(left.map_or(0, |_| u64::MAX))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn training_set_may_not_use_the_disk_reserve() {
    let directory = tempfile::tempdir().expect("a directory");
    let disk = Looks::default();
    disk.0.store(u64::MAX, Ordering::SeqCst);
    let node = open_on(directory.path(), Arc::new(disk.clone())).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let row = r#"{"origin":"JFK","event_timestamp":"2013-06-01T09:00:00Z","created_timestamp":null,"temp":1.5,"wind_dir":3}"#;
    ingest(&node, "weather", row).await.expect("loads");
    let before = stored(&node);
    let mut refusals = 0;
    for looks in 0..LOOKS {
        let spine = format!("origin,dest,event_timestamp,number\nJFK,JFK,2013-06-01T10:00:00Z,{looks}\n");
        disk.0.store(u64::MAX, Ordering::SeqCst);
        let request = crate::store::request(&node, "delays", "delay_model", &spine).await;
        disk.0.store(looks, Ordering::SeqCst);
        let made =
            lineate_training::create(&node, &tester(), request, Default::default(), crate::store::quiet())
                .await;
        disk.0.store(u64::MAX, Ordering::SeqCst);
        let Err(refused) = made else { break };
        assert_eq!(refused.kind(), ErrorKind::ResourceExhausted, "after {looks} looks: {refused}");
        refusals += 1;
        let deadline = Deadline::start();
        while node.tasks().unfinished() != Unfinished::default() || stored(&node) != before {
            deadline.pause_async(format!("after {looks} looks: {:?}", node.tasks().unfinished())).await;
        }
    }
    // The checks are made for the spine, for the output, and for recording.
    assert!((3..LOOKS).contains(&refusals), "{refusals} refusals");
    assert_eq!(recorded(&node).difference(&stored(&node)).count(), 0);
    let spine = "origin,dest,event_timestamp,number\nJFK,JFK,2013-06-01T10:00:00Z,7\n";
    create(&node, spine, None, None).await.expect("there is room again");
    node.shutdown().await.expect("stops");
}
