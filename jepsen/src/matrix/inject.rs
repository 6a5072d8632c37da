//! How each fault is injected and healed. While a majority of the nodes is left, it must accept changes.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use lineate_client::Client;
use lineate_harness::{Partition, Signal, Tmpfs};
use tokio::time::timeout;

use super::{
    disk::Disk,
    fault::Fault,
    trial::{PATIENCE, PAUSE, Trial},
};
use crate::{Error, Result, lossyfs::Syncs, nodes, request::ask};

/// The maximum latency between nodes on a slow network. This is less than the time between two heartbeats.
const DELAY_MS: u64 = 80;
/// The maximum packet loss, in percent.
const LOST: u64 = 15;
/// How clocks are set. Those that are wrong by less than five minutes are trusted.
const CLOCKS: [&str; 8] = ["+365d", "-365d", "+2h", "-2h", "+100", "-100", "+0.3", "-0.3"];
/// How long after a vote begins to move the leader is killed, at most. Each step of the change waits for a tick.
const VOTE_MOVES_MS: u64 = 400;
/// How long a server may keep running if its disk cannot sync.
const FAILED_SYNC_DEADLINE: Duration = Duration::from_secs(30);

impl Trial {
    /// Breaks something for a while. Returns what was done.
    pub(super) async fn inject(&mut self, fault: Fault) -> Result<String> {
        let leader = self.leader().await?;
        let mut order = self.shuffled();
        if self.random.percent(50) {
            // The others depend on the leader, so it comes first more often.
            order.retain(|node| *node != leader);
            order.insert(0, leader);
        }
        let (node, others) =
            order.split_first().ok_or_else(|| Error::Harness("there are no nodes".into()))?;
        let node = *node;
        let done = match fault {
            Fault::Kill => self.kill(node).await,
            Fault::Pause => self.pause(node).await,
            Fault::Power => self.lose_power(&order).await,
            Fault::LyingDisk => self.lie(&order).await,
            Fault::Majority => {
                let (some, rest) = order.split_at(order.len() / 2);
                self.cut(Partition::between(some, rest), some).await
            }
            Fault::IsolatedLeader => self.cut(Partition::apart(leader), &[leader]).await,
            Fault::Bridge => {
                let (some, rest) = others.split_at(others.len() / 2);
                self.cut(Partition::between(some, rest), &[]).await
            }
            Fault::Ring => {
                let (partition, lost) = ring(&order);
                self.cut(partition, lost).await
            }
            Fault::OneWay if self.random.percent(50) => {
                self.cut(Partition::one_way(&[node], others), &[node]).await
            }
            Fault::OneWay => self.cut(Partition::one_way(others, &[node]), &[node]).await,
            Fault::Slow => self.slow_down().await,
            Fault::Loss => self.lose_packets().await,
            Fault::Clock => self.move_clock(node).await,
            Fault::FullDisk => self.fill_disk(&order).await,
            Fault::Membership if self.random.percent(33) => self.move_vote(node, others).await,
            Fault::Membership if self.random.percent(50) => {
                let pause = self.pause_between();
                let removed = nodes::remove_and_let_in(&mut self.cluster, node, pause).await;
                removed.map(|()| format!("node {node} was taken out, and let in again"))
            }
            Fault::Membership => {
                let replaced = nodes::replace_disk(&mut self.cluster, node).await;
                replaced.map(|()| format!("node {node} lost its disk, and was replaced"))
            }
            Fault::Restart => {
                nodes::restart_all(&mut self.cluster).await.map(|()| "all nodes in turn".into())
            }
        }?;
        Ok(format!("{done}; node {leader} led"))
    }

    /// Waits for a leader, and returns its number.
    async fn leader(&self) -> Result<usize> {
        let since = Instant::now();
        loop {
            for node in self.cluster.numbers() {
                if nodes::leads(&self.cluster, node).await {
                    return Ok(node);
                }
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::violation(format!("all nodes run, and none leads after {PATIENCE:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The nodes in any order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut order: Vec<usize> = self.cluster.numbers().collect();
        order.sort_by_cached_key(|_| self.random.number());
        order
    }

    /// How long something lasts.
    fn pause_between(&mut self) -> Duration {
        let (least, most) = self.plan.lasts_ms;
        self.random.pause_ms(least, most)
    }

    /// Lets a fault last for a while. If less than half of the nodes are affected, the others must accept changes meanwhile.
    async fn endure(&mut self, lost: &[usize]) -> Result<()> {
        let (since, lasts) = (Instant::now(), self.pause_between());
        if lost.len() * 2 < self.plan.nodes {
            self.expect_changes(lost).await?;
            self.summary.longest_outage = self.summary.longest_outage.max(since.elapsed());
        } else {
            self.took_majority = true;
        }
        tokio::time::sleep(lasts.saturating_sub(since.elapsed())).await;
        Ok(())
    }

    async fn expect_changes(&self, lost: &[usize]) -> Result<()> {
        let left = self.cluster.numbers().filter(|node| !lost.contains(node));
        let addresses: Vec<&str> = left.map(|node| self.cluster.address(node)).collect();
        let addresses = addresses.join(",");
        let since = Instant::now();
        loop {
            // A session is opened by an entry of the log.
            let changed = match Client::connect(&addresses).await {
                Ok(client) => client.open_session(None).await,
                Err(error) => Err(error),
            };
            match changed {
                Ok(_) => return Ok(()),
                Err(error) if since.elapsed() > PATIENCE => {
                    return Err(Error::violation(format!(
                        "without nodes {lost:?}, the others accept no change for {PATIENCE:?}: {error}"
                    )));
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    async fn cut(&mut self, partition: Partition, lost: &[usize]) -> Result<String> {
        let done = format!("{partition:?}");
        self.cluster.partition(partition)?;
        self.endure(lost).await?;
        self.cluster.partition(Partition::None)?;
        Ok(done)
    }

    async fn pause(&mut self, node: usize) -> Result<String> {
        nodes::signal(&mut self.cluster, node, Signal::STOP)?;
        self.endure(&[node]).await?;
        nodes::signal(&mut self.cluster, node, Signal::CONT)?;
        Ok(format!("node {node}"))
    }

    async fn slow_down(&mut self) -> Result<String> {
        let delay = self.random.pause_ms(5, DELAY_MS);
        self.cluster.delay(delay)?;
        self.endure(&[]).await?;
        self.cluster.delay(Duration::ZERO)?;
        Ok(format!("everything takes {delay:?}"))
    }

    async fn lose_packets(&mut self) -> Result<String> {
        let percent = self.random.between(1, LOST) as u8;
        self.cluster.lose(percent)?;
        self.endure(&[]).await?;
        self.cluster.lose(0)?;
        Ok(format!("{percent} packets of a hundred"))
    }

    async fn move_clock(&mut self, node: usize) -> Result<String> {
        let chosen = self.random.below(CLOCKS.len() as u64) as usize;
        let offset = CLOCKS.get(chosen).copied().unwrap_or_default();
        self.set_clock(node, offset)?;
        self.endure(&[node]).await?;
        self.set_clock(node, "+0")?;
        Ok(format!("that of node {node} by {offset}"))
    }

    /// Kills one node, or sometimes all of them.
    async fn kill(&mut self, node: usize) -> Result<String> {
        let killed: Vec<usize> =
            if self.random.percent(20) { self.cluster.numbers().collect() } else { vec![node] };
        for node in &killed {
            self.cluster.kill(*node)?;
        }
        self.endure(&killed).await?;
        for node in &killed {
            self.cluster.start(*node)?;
        }
        Ok(format!("nodes {killed:?}"))
    }

    /// Moves the vote of a node to another one, and meanwhile ends the request and kills the leader. In the end all nodes vote again.
    async fn move_vote(&mut self, giver: usize, others: &[usize]) -> Result<String> {
        let taker = *others.first().ok_or_else(|| Error::Harness("there is only one node".into()))?;
        let (from, to) = (nodes::number(giver)?, nodes::number(taker)?);
        let client = nodes::client(&self.cluster).await?;
        ask("taking a vote away", client.replace_node(to, false)).await?;
        let leader = self.leader().await?;
        // It is repeated below, so its outcome does not matter.
        drop(timeout(self.random.pause_ms(1, VOTE_MOVES_MS), client.replace_voter(to, from)).await);
        self.cluster.kill(leader)?;
        // One node has no vote. Of three nodes only two vote, and one of them is no majority.
        self.took_majority = self.plan.nodes <= 3;
        tokio::time::sleep(self.pause_between()).await;
        self.cluster.start(leader)?;
        nodes::wait_until_ready(&mut self.cluster, leader).await?;
        ask("moving a vote", client.replace_voter(to, from)).await?;
        nodes::wait_for_votes(&client, &[from]).await?;
        nodes::let_in(&mut self.cluster, giver).await?;
        nodes::wait_for_votes(&client, &[]).await?;
        Ok(format!("node {taker} took the vote of node {giver}, while node {leader} was killed"))
    }

    /// Cuts the power of the first node whose disk can lose something, or sometimes of all such nodes.
    async fn lose_power(&mut self, order: &[usize]) -> Result<String> {
        let mut lost = self.with_lossy_disks(order);
        let all = self.random.percent(30);
        if !all {
            lost.truncate(1);
        }
        let syncs_fail = !all && self.random.percent(30);
        for node in &lost {
            if syncs_fail {
                self.fail_syncs(*node)?;
            }
            self.cluster.kill(*node)?;
        }
        for node in &lost {
            if let Some(disk) = self.disks.get_mut(node - 1) {
                disk.lose_power(&mut self.random)?;
            }
        }
        self.endure(&lost).await?;
        for node in &lost {
            self.cluster.start(*node)?;
        }
        Ok(format!("nodes {lost:?}{}", if syncs_fail { ", whose syncs had failed" } else { "" }))
    }

    /// Lets a disk say that it syncs while it does not, and then cuts its power. The node comes back without what it had acknowledged,
    /// and cannot notice that by itself. The others have everything, and do not let it decide anything. Then it is replaced.
    async fn lie(&mut self, order: &[usize]) -> Result<String> {
        let harmless = || Error::Harness("no node has a disk that can lose anything".into());
        let node = self.with_lossy_disks(order).first().copied().ok_or_else(harmless)?;
        let disk = self.disks.get(node - 1).ok_or_else(harmless)?;
        disk.set_syncs(Syncs::Lie);
        tokio::time::sleep(self.pause_between()).await;
        self.cluster.kill(node)?;
        let disk = self.disks.get_mut(node - 1).ok_or_else(harmless)?;
        disk.lose_everything_unsynced()?;
        self.endure(&[node]).await?;
        self.cluster.start(node)?;
        tokio::time::sleep(self.pause_between()).await;
        nodes::replace_disk(&mut self.cluster, node).await?;
        Ok(format!("that of node {node}"))
    }

    /// Those of some nodes whose disks can lose what was not synced.
    fn with_lossy_disks(&self, nodes: &[usize]) -> Vec<usize> {
        let is_lossy = |node: &usize| self.disks.get(node - 1).is_some_and(Disk::is_lossy);
        nodes.iter().copied().filter(is_lossy).collect()
    }

    /// Makes every sync of a node fail. Then it must end by itself.
    fn fail_syncs(&mut self, node: usize) -> Result<()> {
        let (Some(disk), Some(server)) = (self.disks.get(node - 1), self.cluster.server(node)) else {
            return Err(Error::Harness(format!("node {node} is down")));
        };
        disk.set_syncs(Syncs::Fail);
        match server.process.wait(FAILED_SYNC_DEADLINE)? {
            Some(_) => Ok(()),
            None => Err(server.process.error("still runs, although its disk does not sync").into()),
        }
    }

    /// Fills the first disk that is small.
    async fn fill_disk(&mut self, order: &[usize]) -> Result<String> {
        let node = order.iter().copied().find(|node| self.small_disk(*node).is_ok()).unwrap_or_default();
        self.small_disk(node)?.fill().map_err(|cause| Error::io("fill", "a small disk", cause))?;
        self.endure(&[node]).await?;
        self.small_disk(node)?.free().map_err(|cause| Error::io("empty", "a small disk", cause))?;
        Ok(format!("that of node {node}"))
    }

    fn small_disk(&self, node: usize) -> Result<&Tmpfs> {
        let disk = node.checked_sub(1).and_then(|place| self.disks.get(place)?.small());
        disk.ok_or_else(|| Error::Harness("no node has a small disk".into()))
    }
}

/// Each node hears only the next one and the one before. Of three nodes, that would be all, so each hears only the next one. Also returns
/// the nodes that can do nothing then.
fn ring(order: &[usize]) -> (Partition, &[usize]) {
    if order.len() <= 3 {
        return (Partition::Ring(order.len()), order);
    }
    let next = order.iter().cycle().skip(1);
    let neighbours: BTreeSet<(usize, usize)> =
        order.iter().zip(next).flat_map(|(one, other)| [(*one, *other), (*other, *one)]).collect();
    let ways = order.iter().flat_map(|from| order.iter().map(move |to| (*from, *to)));
    let cut = ways.filter(|(from, to)| from != to && !neighbours.contains(&(*from, *to)));
    (Partition::Ways(cut.collect()), &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_of_five_each_node_hears_two_others() {
        let order = [3, 1, 4, 5, 2];
        let (partition, lost) = ring(&order);
        assert!(lost.is_empty());
        let hears = |to: usize| -> Vec<usize> {
            (1..=5).filter(|from| *from != to && partition.passes(*from, to)).collect()
        };
        let expected: [Vec<usize>; 5] = [vec![3, 4], vec![3, 5], vec![1, 2], vec![1, 5], vec![2, 4]];
        assert_eq!([1, 2, 3, 4, 5].map(hears), expected);
        assert_eq!(ring(&[2, 1, 3]), (Partition::Ring(3), &[2, 1, 3][..]));
    }
}
