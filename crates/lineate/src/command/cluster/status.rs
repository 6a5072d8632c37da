//! `lineate cluster status`: first whether the cluster is fine, then its nodes, then the store of the answering server.

use std::time::Duration;

use console::style;
use lineate_client::v1::{
    StatusReply,
    status_reply::{Clock, Disk, Log, Member},
};
use lineate_server::Level;
use serde_json::{Value, json};

use super::condition::{Condition, State};
use crate::output::{
    Page, Report, number, plain,
    table::{Side, Table},
};

impl Report for StatusReply {
    fn text(&self, page: &mut Page) {
        if let Some(condition) = condition(self) {
            page.styled(&headline(&condition));
            page.table(&nodes(&self.members));
            for warning in warnings(self.level, &self.members) {
                page.styled(&format!("  {} {}", style("!").yellow(), plain(&warning)));
            }
            page.gap();
        } else {
            let memory = Some(&self.memory_warning).filter(|warning| !warning.is_empty());
            for warning in self.certificate_warnings.iter().chain(memory) {
                page.styled(&format!("{} this server: {}", style("!").yellow(), plain(warning)));
            }
        }
        page.title(&format!("lineate {}", self.version), &self.data_dir);
        page.facts([
            ("store", self.store_id.clone()),
            ("since", number::time(self.started_us)),
            (
                "rows",
                format!("{} sealed, {} open", number::count(self.sealed_rows), number::count(self.open_rows)),
            ),
            ("segments", format!("{} · {}", number::count(self.segments), number::bytes(self.segment_bytes))),
            ("ledger", number::counted(self.ledger_entries, "record")),
            ("disk", self.disk.as_ref().map_or_else(String::new, disk)),
            ("moved", moved(self)),
            ("backup", self.last_backup_us.map_or_else(String::new, last_backup)),
            ("log", self.log.as_ref().map_or_else(String::new, log)),
            ("clock", self.clock.as_ref().map_or_else(String::new, clock)),
            ("level", self.level.to_string()),
        ]);
    }

    fn json(&self) -> Value {
        let condition = condition(self).map(|Condition { state, reason, outlook }| {
            json!({"state": state.as_str(), "reason": reason, "outlook": number::text_or_null(&outlook)})
        });
        let (version, build) = number_and_build(&self.version);
        json!({
            "cluster": condition,
            "version": version,
            "build": build,
            "store_id": self.store_id,
            "data_dir": self.data_dir,
            "started": number::time(self.started_us),
            "open_rows": self.open_rows,
            "sealed_rows": self.sealed_rows,
            "segments": self.segments,
            "segment_bytes": self.segment_bytes,
            "moved_files": self.moved_files,
            "moved_bytes": self.moved_bytes,
            "ledger_entries": self.ledger_entries,
            "level": self.level,
            "last_backup": self.last_backup_us.filter(|time| *time != 0).map(number::time),
            "certificate_warnings": self.certificate_warnings,
            "memory_warning": number::text_or_null(&self.memory_warning),
            "disk": self.disk.as_ref().map(|disk| json!({
                "available_bytes": disk.available_bytes,
                "log_bytes": disk.log_bytes,
                "kv_bytes": disk.kv_bytes,
                "blob_bytes": disk.blob_bytes,
                "tmp_bytes": disk.tmp_bytes,
                "quarantine_bytes": disk.quarantine_bytes,
            })),
            "log": self.log.as_ref().map(|log| json!({
                "leads": log.leads,
                "term": log.term,
                "committed_index": log.committed_index,
                "applied_index": log.applied_index,
            })),
            "members": self.members.iter().map(node_json).collect::<Vec<_>>(),
            "clock": self.clock.as_ref().map(|clock| json!({
                "now": number::time(clock.now_us),
                "system": number::time(clock.system_us),
                "fault": clock.fault,
            })),
        })
    }
}

/// The condition of the cluster; none if the store is not one.
fn condition(status: &StatusReply) -> Option<Condition> {
    let condition = Condition::of(&status.members)?;
    // For a node that is behind, the level may have risen long ago.
    let is_current = status.members.iter().any(|member| member.is_here && member.entries_behind == 0);
    let (level, needed) = (Level(status.level), Level::LOWEST_WORKING);
    if condition.state == State::Stopped || level >= needed || !is_current {
        return Some(condition);
    }
    Some(Condition {
        state: State::Stopped,
        reason: format!("its store has level {level}, and needs level {needed}"),
        outlook: "the level rises when all members answer and are upgraded".to_owned(),
    })
}

/// Splits a version such as `0.7.0+86c990c0.sql`, since scripts compare its number.
fn number_and_build(version: &str) -> (&str, Option<&str>) {
    version.split_once('+').map_or((version, None), |(number, build)| (number, Some(build)))
}

fn node_json(member: &Member) -> Value {
    let (version, build) = number_and_build(&member.version);
    json!({
        "node": member.node,
        "address": member.address,
        "is_here": member.is_here,
        "is_member": member.is_member,
        "votes": member.votes,
        "gains_vote": member.gains_vote,
        "loses_vote": member.loses_vote,
        "problem": member.problem,
        "leads": member.leads,
        "applied_index": member.applied_index,
        "entries_behind": member.entries_behind,
        "behind_us": member.behind_us,
        "held_files": member.held_files,
        "held_bytes": member.held_bytes,
        "missing_files": member.missing_files,
        "copied_index": member.copied_index,
        "cached_keys": member.cached_keys,
        "cached_bytes": member.cached_bytes,
        "faults": member.faults,
        "certificate_warnings": member.certificate_warnings,
        "memory_warning": number::text_or_null(&member.memory_warning),
        "has_other_disk": member.has_other_disk,
        "hashed_index": member.hashed_index,
        "state_hash": number::text_or_null(&member.state_hash),
        "version": version,
        "build": build,
        "supported_level": member.supported_level,
        "available_bytes": member.available_bytes,
    })
}

fn headline(Condition { state, reason, outlook }: &Condition) -> String {
    let mark = match state {
        State::Fine => style("✓").green().bold(),
        State::Degraded => style("!").yellow().bold(),
        State::Stopped => style("✗").red().bold(),
    };
    let what = style(format!("the cluster is {}", state.as_str())).bold();
    let outlook = if outlook.is_empty() { String::new() } else { format!("; {}", plain(outlook)) };
    format!("{mark} {what}: {}{outlook}", plain(reason))
}

fn nodes(members: &[Member]) -> Table {
    let mut table = Table::new([
        ("NODE", Side::Right),
        ("DOES", Side::Left),
        ("BEHIND", Side::Left),
        ("HOLDS", Side::Right),
        ("TO COPY", Side::Left),
        ("CACHED", Side::Right),
        ("FREE DISK", Side::Right),
        ("VERSION", Side::Left),
        ("ADDRESS FOR NODES", Side::Left),
    ]);
    for member in members {
        let Member { node, address, is_here, .. } = member;
        let does = match member {
            Member { has_other_disk: true, .. } => "lacks its disk",
            Member { problem: Some(_), is_member: false, .. } => "is not a member",
            Member { problem: Some(_), .. } => "not reached",
            Member { leads: true, .. } => "leads",
            Member { votes: true, .. } => "follows",
            Member { is_member: true, .. } => "follows, no vote",
            _ => "is taken out",
        };
        let here = if *is_here { " (this one)" } else { "" };
        let of_reached = |text: String| if member.problem.is_some() { String::new() } else { text };
        let files = match member.missing_files {
            0 => "nothing".to_owned(),
            files => number::counted(files, "file"),
        };
        table.row([
            node.to_string(),
            does.to_owned(),
            of_reached(behind(member)),
            of_reached(number::bytes(member.held_bytes)),
            of_reached(files),
            of_reached(number::count(member.cached_keys)),
            of_reached(member.available_bytes.map_or_else(String::new, number::bytes)),
            member.version.clone(),
            format!("{address}{here}"),
        ]);
    }
    table
}

fn behind(Member { entries_behind, behind_us, .. }: &Member) -> String {
    let entries = match entries_behind {
        0 => return "nothing".to_owned(),
        1 => "1 entry".to_owned(),
        entries => format!("{} entries", number::count(*entries)),
    };
    match behind_us {
        // The node that answers does not know since when.
        0 => entries,
        _ => format!("{entries}, {}", number::duration(Duration::from_micros(*behind_us))),
    }
}

/// What is wrong with single nodes, and how they differ.
fn warnings(level: u32, members: &[Member]) -> Vec<String> {
    let problems = members.iter().flat_map(|member| {
        let said = member.problem.iter().chain(&member.faults).chain(&member.certificate_warnings);
        let memory = Some(&member.memory_warning).filter(|warning| !warning.is_empty());
        said.chain(memory).map(move |problem| format!("node {}: {problem}", member.node))
    });
    let mut warnings: Vec<String> = problems.collect();
    warnings.extend(change(members));
    let mut versions: Vec<&str> = members.iter().map(|member| member.version.as_str()).collect();
    versions.retain(|version| !version.is_empty());
    versions.sort_unstable();
    versions.dedup();
    if versions.len() > 1 {
        warnings.push(format!(
            "the nodes have different versions ({}); upgrade the others soon, one at a time",
            versions.join(", ")
        ));
    }
    if members.iter().any(|member| member.supported_level > level) {
        warnings.push(
            "what the later version adds begins when all nodes run it; until then, the earlier one can be installed again"
                .to_owned(),
        );
    }
    let differs = |one: &Member, other: &Member| {
        one.hashed_index == other.hashed_index && one.state_hash != other.state_hash
    };
    for (place, one) in members.iter().enumerate().filter(|(_, one)| one.hashed_index > 0) {
        if let Some(other) = members.iter().skip(place + 1).find(|other| differs(one, other)) {
            warnings.push(format!(
                "nodes {} and {} have different data; run `lineate cluster compare`",
                one.node, other.node
            ));
        }
    }
    warnings
}

/// The change of the votes that is under way, if there is one.
fn change(members: &[Member]) -> Option<String> {
    let gains = members.iter().filter(|member| member.gains_vote);
    let gains = gains.map(|member| format!("node {} gets a vote when it has caught up", member.node));
    let losses = members.iter().filter(|member| member.loses_vote);
    let losses = losses.map(|member| format!("node {} loses its vote", member.node));
    let parts: Vec<String> = gains.chain(losses).collect();
    (!parts.is_empty())
        .then(|| format!("a change is under way: {}; the leader finishes it", parts.join(", and ")))
}

fn disk(disk: &Disk) -> String {
    let always =
        [("log", disk.log_bytes), ("kv", disk.kv_bytes), ("blobs", disk.blob_bytes), ("tmp", disk.tmp_bytes)];
    // Only shown if there are quarantined files.
    let aside = [("moved aside", disk.quarantine_bytes)].into_iter().filter(|(_, bytes)| *bytes > 0);
    let parts = always.into_iter().chain(aside);
    let parts: Vec<String> = parts.map(|(part, bytes)| format!("{part} {}", number::bytes(bytes))).collect();
    format!("{} · {} free", parts.join(", "), number::bytes(disk.available_bytes))
}

/// The files in an object store; nothing if there are none.
fn moved(status: &StatusReply) -> String {
    match status.moved_files {
        0 => String::new(),
        files => format!("{} · {}", number::counted(files, "file"), number::bytes(status.moved_bytes)),
    }
}

fn last_backup(time_us: i64) -> String {
    if time_us == 0 { "none is known".to_owned() } else { number::time(time_us) }
}

fn clock(clock: &Clock) -> String {
    match &clock.fault {
        None => number::time(clock.now_us),
        Some(fault) => format!("in doubt · {fault}"),
    }
}

fn log(log: &Log) -> String {
    let role = if log.leads { "leads" } else { "does not lead" };
    let [term, committed, applied] = [log.term, log.committed_index, log.applied_index].map(number::count);
    format!("{role} · term {term}, committed {committed}, applied {applied}")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn an_upgrade_can_be_undone_until_all_nodes_have_it() {
        let member = |supported_level| Member { supported_level, ..Member::default() };
        for (level, supported, expected) in [(1, [1, 1], 0), (1, [2, 1], 1), (2, [2, 2], 0)] {
            let found = warnings(level, &supported.map(member));
            assert_eq!(found.len(), expected, "{found:?}");
        }
    }

    #[test]
    fn a_change_that_is_under_way_is_shown() {
        let members = [
            Member { node: 3, loses_vote: true, ..Member::default() },
            Member { node: 4, gains_vote: true, ..Member::default() },
        ];
        expect!["a change is under way: node 4 gets a vote when it has caught up, and node 3 loses its vote; the leader finishes it"]
            .assert_eq(&warnings(1, &members).concat());
    }

    #[test]
    fn a_tired_operator_reads_what_is_wrong_first() {
        let member = |node: u32| Member {
            node,
            address: format!("10.0.0.{node}:7402"),
            is_member: true,
            votes: true,
            leads: node == 1,
            is_here: node == 2,
            version: "0.2.0".into(),
            available_bytes: Some(80 << 30),
            held_bytes: 3 << 30,
            cached_keys: 90_000,
            ..Member::default()
        };
        let late = Member {
            entries_behind: 12_000,
            behind_us: 95_000_000,
            missing_files: 3,
            version: "0.1.0".into(),
            ..member(2)
        };
        let lost = Member {
            node: 3,
            address: "10.0.0.3:7402".into(),
            is_member: true,
            votes: true,
            problem: Some("connection refused".into()),
            ..Member::default()
        };
        let status = StatusReply {
            members: vec![member(1), late, lost],
            version: "0.1.0".into(),
            ..StatusReply::default()
        };
        let mut page = Page::default();
        status.text(&mut page);
        let (nodes, _) = page.as_str().split_once("\n\n").expect("nodes, then the store");
        expect![[r#"
            ! the cluster is degraded: node 2 is copying 3 files; node 3 cannot be reached; it stops if node 1 or node 2 fails as well
              NODE   DOES          BEHIND                         HOLDS   TO COPY   CACHED   FREE DISK   VERSION   ADDRESS FOR NODES
                 1   leads         nothing                      3.0 GiB   nothing   90,000    80.0 GiB   0.2.0     10.0.0.1:7402
                 2   follows       12,000 entries, 1 min 35 s   3.0 GiB   3 files   90,000    80.0 GiB   0.1.0     10.0.0.2:7402 (this one)
                 3   not reached                                                                                   10.0.0.3:7402
              ! node 3: connection refused
              ! the nodes have different versions (0.1.0, 0.2.0); upgrade the others soon, one at a time"#]]
        .assert_eq(nodes);
    }
}
