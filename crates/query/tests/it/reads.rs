//! What queries leave in `system.reads`, and who may see it.

use std::sync::Arc;

use lineate_node::sql::{Query, QueryCaller};
use lineate_types::{ErrorKind, HasKind, Name, Principal, Requester};

use crate::store::{Store, name, query};

/// A caller, and the project that it audits.
struct Caller(Principal, Option<Name>);

impl QueryCaller for Caller {
    fn principal(&self) -> &Principal {
        &self.0
    }

    fn audits(&self, project: Option<&Name>) -> bool {
        project.is_some() && project == self.1.as_ref()
    }

    fn check_auditor(&self) -> Result<(), String> {
        self.1.as_ref().map(|_| ()).ok_or_else(|| "no auditor".to_owned())
    }
}

fn of(caller: &str, audited: Option<&str>, statement: &str) -> Query {
    Query { caller: Some(Arc::new(Caller(Principal(caller.into()), audited.map(name)))), ..query(statement) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_counts_once_for_each_table_and_only_auditors_see_it() {
    let store = Store::with_rows().await;
    store.train().await;
    let operator = Requester::from(&Principal("operator".into()));
    store.node.access().govern(operator, name("flights"), Some(86_400_000_000)).await.expect("governs");
    for (caller, statement) in [
        ("direct", "SELECT temp FROM flights.weather WHERE origin = 'JFK'"),
        ("planned", "SELECT max(temp) FROM flights.weather__history WHERE origin = 'JFK'"),
        (
            "scan",
            "SELECT count(*) FROM flights.weather AS a, flights.weather__history AS b WHERE a.temp < b.temp",
        ),
        ("set", "SELECT * FROM flights.late__dataset"),
        ("other", "SELECT * FROM hotels.prices"),
    ] {
        store.ask(of(caller, None, statement)).await.expect(statement);
    }
    store.engine.plan(of("unread", None, "SELECT * FROM flights.weather")).await.expect("plans");
    let refused = Query {
        may_read: Arc::new(|_| Err("no role".into())),
        ..of("eve", None, "SELECT * FROM flights.weather")
    };
    store.ask(refused).await.expect_err("is refused");

    let reads = "SELECT caller, action, project, object, outcome, requests FROM system.reads ORDER BY caller";
    let expected = "caller,action,project,object,outcome,requests
direct,query,flights,view:flights/weather@v1,allowed,1
eve,query,flights,project:flights,refused,1
planned,query,flights,view:flights/weather@v1,allowed,1
scan,query,flights,view:flights/weather@v1,allowed,1
set,query,flights,dataset:flights/late@v1,allowed,1
";
    assert_eq!(store.ask(of("ann", Some("flights"), reads)).await.expect("may"), expected);
    let count = "SELECT count(*) AS n FROM system.reads";
    assert_eq!(store.ask(of("bob", Some("hotels"), count)).await.expect("may"), "n\n0\n");
    for query in [of("eve", None, count), query(count)] {
        assert_eq!(store.ask(query).await.expect_err("is refused").kind(), ErrorKind::PermissionDenied);
    }
}
