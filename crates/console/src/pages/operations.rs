//! The server and its cluster: is it healthy, and who has access?

use lineate_node::RunningWork;
use lineate_proto::v1::{Caller, CallerRole, StatusReply, status_reply::Member};
use lineate_service::{
    App,
    admin::{self, grants},
};
use lineate_types::TimestampUs;

use crate::{
    failure::Result,
    html::{Block, Cell, Facts, Form, Notice, Page, Section, Table, Tone, words},
    visit::{Reply, Visit},
};

pub(crate) async fn page(Visit { app, .. }: Visit) -> Result<Reply> {
    let (status, health) = (admin::status(&app).await?, admin::health(&app, Default::default()).await?);
    let tone = if health.reads && health.writes { Tone::Good } else { Tone::Bad };
    let disk = status.disk.as_ref();
    let verify = Section::new("Proofs", Block::quiet("Hashes every record and file that this node has."));
    let page = Page::new("Operations")
        .place("operations")
        .badges(Cell::badge(&health.state.replace('_', " "), tone))
        .notices(health.reasons.iter().map(|reason| Notice::bad(Cell::message(reason))))
        .figure(
            "Rows",
            Cell::number(status.sealed_rows + status.open_rows)
                .below(&format!("{} not sealed", words::grouped(status.open_rows))),
        )
        .figure("Segments", Cell::number(status.segments).below(&words::bytes(status.segment_bytes)))
        .figure("Records", Cell::number(status.ledger_entries))
        .figure(
            "Free disk",
            Cell::from(disk.map(|disk| words::bytes(disk.available_bytes).into())).or("unknown"),
        )
        .figure("Started", Cell::age(TimestampUs(status.started_us), app.now()))
        .main(nodes(&status))
        .main(work(&app))
        .main(access(&app).await?)
        .side(Section::new("This node", facts(&status)))
        .side(app.check_everywhere().is_ok().then(|| verify.and(Form::post("verify", "Verify the store"))))
        .elsewhere(Section::commands(
            "lineate cluster status\nlineate access list",
            if app.has_sql() { "store.sql(\"SELECT * FROM system.nodes\").to_pandas()" } else { "" },
        ));
    Ok(Reply::Page(page))
}

fn nodes(status: &StatusReply) -> Section {
    let row = |member: &Member| {
        let role = match member {
            Member { leads: true, .. } => Cell::badge("leader", Tone::Accent),
            Member { is_member: false, .. } => Cell::quiet("not a member"),
            Member { votes: true, .. } => "follower".into(),
            _ => "without a vote".into(),
        };
        let state = match (&member.problem, member.faults.is_empty()) {
            (Some(problem), _) => Cell::badge("unreachable", Tone::Bad).below(problem),
            (None, false) => Cell::badge("has faults", Tone::Bad).below(&member.faults.join("; ")),
            (None, true) if !member.certificate_warnings.is_empty() => {
                Cell::badge("needs a certificate", Tone::Warning)
                    .below(&member.certificate_warnings.join("; "))
            }
            (None, true) if member.missing_files > 0 => {
                Cell::badge(&format!("lacks {}", words::counted(member.missing_files, "file")), Tone::Warning)
            }
            (None, true) if !member.memory_warning.is_empty() => {
                Cell::badge("needs memory", Tone::Warning).below(&member.memory_warning)
            }
            (None, true) => Cell::badge("well", Tone::Good),
        };
        let known = |cell: Cell| if member.problem.is_none() { cell } else { Cell::default() };
        vec![
            Cell::from(format!("Node {}", member.node))
                .and(member.is_here.then(|| Cell::quiet("(this one)")))
                .below(&member.address),
            role,
            state,
            known(Cell::number(member.entries_behind)),
            member.available_bytes.map(|bytes| words::bytes(bytes).into()).into(),
            member.version.as_str().into(),
        ]
    };
    let table =
        Table::new(&["Node", "Role", "State", "Entries behind", "Free disk", "Release"]).numbers([3, 4]);
    Section::new(
        "Nodes",
        table.or("this store is a single node, without replicas").rows(status.members.iter().map(row)),
    )
}

fn work(app: &App) -> Section {
    let row = |work: RunningWork| {
        let progress = &work.progress;
        let done = match progress.total {
            Some(total) => words::percent(progress.done, total),
            None => format!("{} {}", words::grouped(progress.done), progress.unit),
        };
        let name = words::cut(&work.name, 200);
        vec![
            words::label(work.kind).into(),
            name.into(),
            progress.phase.into(),
            done.into(),
            Cell::age(work.begun, app.now()),
        ]
    };
    let table = Table::new(&["Work", "Of", "Phase", "Done", "Begun"]).numbers([3]);
    let table = table.or("this node runs no load, training set, query or verification now");
    Section::new("Work in progress", table.rows(admin::running_work(app).into_iter().map(row)))
}

async fn access(app: &App) -> Result<Section> {
    let Ok(operator) = app.for_action("/lineate.v1.Access/List") else {
        return Ok(Section::new(
            "Access",
            Block::quiet("Only operators of the whole store see who has access."),
        ));
    };
    let row = |caller: &Caller| {
        let roles = caller.roles.iter().map(|CallerRole { role, project, services }| {
            let place = if project.is_empty() { "all projects" } else { project.as_str() };
            match services.is_empty() {
                true => format!("{role} in {place}"),
                false => format!("{role} {} in {place}", services.join(" and ")),
            }
        });
        let known_by = match (caller.signed_in, caller.has_token) {
            (true, _) => "sign-in",
            (false, true) => "token",
            (false, false) => "certificate",
        };
        let ends = caller.expires_us.map(|at| match TimestampUs(at) {
            at if at <= app.now() => Cell::badge("expired", Tone::Warning).hint(&at.to_string()),
            at => Cell::time(at),
        });
        vec![
            Cell::from(caller.name.as_str()).or("(erased)"),
            roles.collect::<Vec<_>>().join(", ").into(),
            known_by.into(),
            ends.into(),
            Cell::time(TimestampUs(caller.granted_at_us)).below(&format!("by {}", caller.granted_by)),
        ]
    };
    let open = "no access was granted yet, so every caller that the server admits may do everything; `lineate access grant` ends that";
    let table = Table::new(&["Caller", "Roles", "With", "Ends", "Granted"]).or(open);
    Ok(Section::new("Access", table.rows(grants::list(operator).await?.callers.iter().map(row))))
}

fn facts(status: &StatusReply) -> Facts {
    let log = status
        .log
        .as_ref()
        .map(|log| Cell::from(format!("entry {}, term {}", words::grouped(log.applied_index), log.term)));
    let moved =
        format!("{}, {}", words::counted(status.moved_files, "file"), words::bytes(status.moved_bytes));
    let disk = status
        .disk
        .iter()
        .flat_map(|disk| [("Files", disk.blob_bytes), ("Log", disk.log_bytes), ("State", disk.kv_bytes)]);
    Facts::default()
        .add("Release", format!("{}, level {}", status.version, status.level))
        .add("Directory", Cell::code(&status.data_dir))
        .add("Store", Cell::code(&status.store_id))
        .add("Applied", log)
        .add_all(disk.map(|(name, bytes)| (name, words::bytes(bytes).into())))
        .add("Object store", (status.moved_files > 0).then(|| Cell::from(moved)))
}
