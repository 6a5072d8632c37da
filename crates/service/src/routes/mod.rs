//! The table of routes: for each method, page and Flight action, who is admitted and which node answers.
//!
//! Invariant: a request whose path is not in the table reaches no operation.
//!
//! Admission only compares the caller with its route. The operation then checks the role in the project that the request is about, and
//! refuses `serve` and `audit` unless it asks for them itself. So both the table and the operation must open a route to these roles.

mod table;

use lineate_node::read_log::Action;
use lineate_types::AccessRole;

pub use table::{FLIGHT_ACTIONS, LOOKUP, METHODS, PAGES, UNKNOWN};

/// A method, a page or a Flight action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// Its path, or the name of an action. In the path of a page, one `*` stands for any text.
    pub path: &'static str,
    /// What a caller needs.
    pub rule: Rule,
    /// Whether the role `serve` is admitted too.
    pub admits_serve: bool,
    /// Whether the role `audit` is admitted too. It always is if the rule asks for `read`.
    pub admits_audit: bool,
    /// Which node of a cluster answers.
    pub answered_by: AnsweredBy,
    /// As what a refusal is recorded in a governed project. `None` if the route returns no rows or files.
    pub action: Option<Action>,
    /// Whether a caller is admitted while the store is below the level at which a node works (`docs/design/cluster.md#levels`).
    pub is_for_any_level: bool,
}

/// What a caller needs for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Nothing, not even authentication.
    Open,
    /// This role in the project that the request is about. A request about no project needs it in any, and a list leaves out what the
    /// caller may not see.
    Project(AccessRole),
    /// Likewise, the role `audit`.
    Audit,
    /// This role in all projects.
    Store(AccessRole),
    /// The role `backup`, or `operate` in all projects.
    Backup,
    /// The role `metrics`, or `read` in any project.
    Metrics,
    /// No caller is admitted. One with valid credentials learns that the route does not exist.
    Denied,
}

/// Which node of a cluster answers a request. A node that is far behind passes it on to the leader, unless it is [`Self::Asked`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The node that was asked, in any state.
    Asked,
    /// The node that was asked. The operation obtains its own read point, which lookups may allow to be old.
    AtReadPoint,
    /// The node that was asked, when it has everything that was acknowledged.
    UpToDate,
    /// The leader, or the node that was asked if the request allows an old answer.
    LeaderUnlessStale,
    /// The leader.
    Leader,
}

impl Route {
    /// Its label in the metrics and in traces: its path, up to a `*`.
    pub fn label(&self) -> &'static str {
        self.path.split_once('*').map_or(self.path, |(directory, _)| directory)
    }

    fn matches(&self, path: &str) -> bool {
        match self.path.split_once('*') {
            Some((start, end)) => path.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            None => self.path == path,
        }
    }
}

/// The route of a request that is answered as a method of gRPC, or else as a page.
pub fn of(path: &str, is_method: bool) -> &'static Route {
    let found = if is_method { method(path) } else { page(path) };
    found.unwrap_or(&UNKNOWN)
}

/// The route with a path, whatever its protocol.
pub fn at(path: &str) -> &'static Route {
    method(path).or_else(|| page(path)).unwrap_or(&UNKNOWN)
}

/// The first route with a [label](Route::label).
pub(crate) fn labelled(label: &str) -> &'static Route {
    let other = || FLIGHT_ACTIONS.iter().chain(PAGES).find(|route| route.label() == label);
    method(label).or_else(other).unwrap_or(&UNKNOWN)
}

fn method(path: &str) -> Option<&'static Route> {
    METHODS.get(METHODS.binary_search_by(|route| route.path.cmp(path)).ok()?)
}

fn page(path: &str) -> Option<&'static Route> {
    PAGES.iter().find(|route| route.matches(path))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    /// The paths of the services in the files that define them.
    fn defined() -> BTreeSet<String> {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/lineate/v1");
        let mut defined = BTreeSet::new();
        for file in fs::read_dir(directory).expect("there are definitions") {
            let text = fs::read_to_string(file.expect("a file").path()).expect("is read");
            let mut service = "";
            for line in text.lines() {
                let mut words = line.split([' ', '(']).filter(|word| !word.is_empty());
                match (words.next(), words.next()) {
                    (Some("service"), Some(name)) => service = name,
                    (Some("rpc"), Some(method)) => {
                        defined.insert(format!("/lineate.v1.{service}/{method}"));
                    }
                    _ => {}
                }
            }
        }
        defined
    }

    /// Adds the paths of all pages that the files of a directory serve.
    fn add_served(directory: &Path, pages: &mut BTreeSet<String>) {
        for entry in fs::read_dir(directory).expect("is a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                add_served(&path, pages);
                continue;
            }
            let text = fs::read_to_string(&path).expect("is read");
            let routes = text.split(".route(").filter_map(|rest| rest.trim_start().strip_prefix("\"/"));
            pages.extend(routes.filter_map(|rest| rest.split('"').next()).map(|rest| format!("/{rest}")));
        }
    }

    #[test]
    fn the_table_has_every_page_and_no_other() {
        let mut pages = BTreeSet::new();
        for name in ["compat", "console", "server"] {
            add_served(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &mut pages);
        }
        let missing: Vec<_> = pages.iter().filter(|page| *of(page, false) == UNKNOWN).collect();
        assert!(missing.is_empty(), "add them to `PAGES`: {missing:?}");
        let served: BTreeSet<&str> = pages.iter().map(|page| of(page, false).path).collect();
        assert_eq!(served, PAGES.iter().map(|route| route.path).collect::<BTreeSet<_>>());
    }

    #[test]
    fn the_table_has_every_method_and_no_other() {
        let ours = METHODS.iter().filter(|method| method.path.starts_with("/lineate.v1."));
        assert_eq!(ours.map(|method| method.path.to_owned()).collect::<BTreeSet<_>>(), defined());
        for part in [METHODS, PAGES, FLIGHT_ACTIONS] {
            assert!(part.is_sorted_by(|one, next| one.path < next.path));
        }
    }

    #[test]
    fn below_the_working_level_only_status_members_and_the_clock_are_admitted() {
        let routes = METHODS.iter().chain(PAGES).chain(FLIGHT_ACTIONS);
        for route in routes.filter(|route| route.is_for_any_level) {
            let is_about_nodes = route.path.starts_with("/lineate.v1.Admin/") || route.path == "/metrics";
            assert!(is_about_nodes && route.action.is_none(), "{}", route.path);
        }
    }

    #[test]
    fn a_path_is_only_known_in_its_protocol() {
        assert_eq!(*of("/lineate.v1.Online/GetFeatures", true), LOOKUP);
        assert_eq!(of("/feast/shop/push", false).rule, Rule::Project(AccessRole::Write));
        assert_eq!(at("/v1/push/get-online-features").answered_by, AnsweredBy::Leader);
        for (path, is_method) in [
            ("/lineate.v1.Online/GetFeatures", false),
            ("/lineate.v1.Online/Made", true),
            ("/health", true),
            ("/feast/shop/other", false),
            ("create_dataset", true),
            ("", true),
        ] {
            assert_eq!(of(path, is_method).rule, Rule::Denied, "{path}");
        }
        assert_eq!(labelled("drop_everything").rule, Rule::Denied);
    }
}
